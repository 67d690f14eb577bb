"""The scorer of a run follows from its configuration alone."""

import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import metrics_of, scorer_of
from p2pgan.config.training import ScoreConfig


@pytest.mark.parametrize(
    ("dataset", "named", "scorer"),
    [
        ("digits", None, "digits"),
        ("folder:mnist", None, "random"),
        ("own", None, "random"),
        ("mnist", "resnet18", "resnet18"),
    ],
)
def test_configuration_and_log_say_the_same(dataset, named, scorer):
    config = RunConfig(dataset=dataset, score=ScoreConfig(scorer=named))
    assert config.scorer == scorer
    assert scorer_of({"dataset": dataset, "score": {"scorer": named}}) == scorer


@pytest.mark.parametrize("settings", [{}, {"dataset": 3}, {"score": [], "dataset": None}])
def test_a_log_may_not_say_it(settings):
    assert scorer_of(settings) == ""


@pytest.mark.parametrize(
    ("scorer", "titles"),
    [
        ("digits", {"fid": "FID", "ms": "MS"}),
        ("inception", {"fid": "FID", "ms": "MS"}),
        ("random", {"fid": "FID"}),
        ("resnet18", {"fid": "FID"}),
        ("dinov2", {"fid": "FID"}),
        ("efficientnet", {"fid": "FID"}),
        ("distance", {"fid": "FID"}),
        ("loss", {"fid": "loss"}),
        ("loss and accuracy", {"fid": "loss", "ms": "accuracy"}),
    ],
)
def test_only_a_scorer_that_classifies_has_a_second_metric(scorer, titles):
    assert {key: metric.title for key, metric in metrics_of(scorer).items()} == titles
