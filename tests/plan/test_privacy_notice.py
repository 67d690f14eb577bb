"""The warnings and the outlook that a private run shows before it begins."""

from types import SimpleNamespace

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.guarantee import Guarantee
from p2pgan.plan.promise import notice


def told(sizes, node=None, delta=1e-5, **settings):
    """The notice for sites with so many images, two of each patient, at a noise of 2."""
    usual = {"model": "mixture-8-gray-x1", "privacy.noise": 2.0}
    plan = SimpleNamespace(
        config=with_settings(RunConfig(), usual | settings),
        shards={name: np.arange(size) for name, size in sizes.items()},
        model=SimpleNamespace(classes=0),
        dataset=SimpleNamespace(patients_of=lambda shard: shard // 2),
    )
    return "\n".join(notice(plan, node, Guarantee(epsilon=3, delta=delta, unit="patient")))


@pytest.mark.parametrize(
    ("patients", "outlook"),
    [(159, "noise"), (160, "little more"), (500, "recognizable"), (2000, "varied")],
)
def test_the_outlook_follows_from_the_patients_divided_by_the_noise(patients, outlook):
    assert f"{patients:,} patients of a class at a site, expect {outlook}" in told(
        {"a": 2 * patients}
    )


def test_a_small_class_is_a_warning_only_where_its_site_is_covered():
    sizes, warning = {"a": 98, "b": 100}, "a class with under 50 patients"
    assert [warning in told(sizes, node) for node in (None, "a", "b")] == [True, True, False]


def test_a_large_delta_and_earlier_weights_are_warnings():
    assert "warning" not in told({"a": 100}, delta=1e-3)
    assert "warning: δ = 0.002" in told({"a": 100}, delta=2e-3)
    assert "on which `--from` was trained" in told({"a": 100}, start_from="earlier")


def test_a_gan_is_told_to_expect_poor_images():
    assert "expect poor images" in told({"a": 4000}, model="mlp-digits")
