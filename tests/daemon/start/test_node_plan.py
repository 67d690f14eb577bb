"""What `node start` makes of a node with images of its own, up to the point where it would run."""

from pathlib import Path

import msgspec
import numpy as np
import pytest

from p2pgan.cli.terminal import say
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import joining
from p2pgan.daemon.start import node_plan
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.data.benchmarks.read import MissingDataError
from p2pgan.errors import ConfigError
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.generate import generate
from p2pgan.protocol.links.charter import Charter
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.results.best_node import taken
from p2pgan.results.saved import Run
from p2pgan.types import Role
from tests.sites import write_sites

PLACES = {"0": "tcp://127.0.0.1:1", "1": "tcp://127.0.0.1:2"}
"""Nobody is called there."""

OPTIONS = NodeOptions(
    None, Role.auto, "tcp://127.0.0.1:*", None, None, Path("run"), False, None, False
)


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """It has `scans` and `two.json`, and a member tells it of a run."""
    monkeypatch.chdir(write_sites(tmp_path, {"scans": (0, 1)}))
    overlay = generate("complete", 2, np.random.default_rng(0)).with_addresses(PLACES)
    text = nodelink.render(overlay).decode()
    Path("two.json").write_text(text)
    config = RunConfig(dataset="own", model="mlp-digits", score=ScoreConfig(scorer="digits"))
    charter = Charter(run="run", config=to_toml(config), overlay=text, members=())
    monkeypatch.setattr(joining, "ask", lambda *_, **__: charter)


def planned(*settings, joins=True, **wishes):
    """The plan of a node, which leaves a log."""
    sources, options = Sources({}, None, list(settings), {}), OPTIONS._replace(**wishes)
    plan, _ = plan_node(sources, options, PLACES["0"] if joins else None, say)
    log = RunDirectory(plan.directory).node_events(plan.node)
    log.parent.mkdir(parents=True, exist_ok=True)
    log.write_text("{}\n")
    return plan


@pytest.mark.slow
def test_a_newcomer_takes_its_generator_home():
    directory = RunDirectory(planned(id="d", data="scans").directory)
    directory.node_events("d").unlink()
    directory.checkpoint("d").touch()
    assert taken(Run.open(directory.path), None).node == "d"


@pytest.mark.slow
def test_a_newcomer_takes_the_scorer_of_the_run():
    assert planned(data="scans").config.scorer == "digits"


@pytest.mark.slow
def test_a_newcomer_goes_on_with_what_it_had_for_itself():
    first = planned("privacy.epsilon=8", "score.shared=false", "site.test_share=0.2", data="scans")
    again = planned(resume=True)
    assert (again.node, again.config) == (first.node, first.config)
    with pytest.raises(ConfigError, match=r"`site\.\w+`"):
        planned("site.test_share=0.1", resume=True)


@pytest.mark.slow
def test_the_only_node_of_a_directory_goes_on_without_its_id():
    planned("overlay=two.json", "model=mlp-digits", joins=False, id="1", data="scans")
    assert planned(joins=False, resume=True).node == "1"


@pytest.mark.slow
def test_a_node_starts_without_a_cache_folder(monkeypatch, capsys):
    monkeypatch.setattr("p2pgan.paths.user_cache_path", lambda *_, **__: Path("two.json"))
    planned(data="scans")
    assert "will need `--data`" in capsys.readouterr().err


@pytest.mark.slow
def test_scores_without_images_say_where_there_are_some():
    RunDirectory(planned(id="d", data="scans").directory).checkpoint("d").touch()
    with pytest.raises(ConfigError, match="logs summary"):
        Run.open(Path("run").rename("elsewhere")).scores(Path("nowhere"))


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("resumes", [False, True])
def test_a_node_without_the_models_weights_stops_before_it_joins(monkeypatch, resumes):
    config = RunConfig(dataset="own", model="joint-17-gray", score=ScoreConfig(scorer="random"))
    charter = msgspec.structs.replace(joining.ask(), config=to_toml(config))
    monkeypatch.setattr(joining, "ask", lambda *_, **__: charter)
    if resumes:
        planned(data="scans")
    monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", "nowhere")
    with pytest.raises(ConfigError, match="cannot get the pretrained weights"):
        planned(data="scans", resume=resumes)


def test_a_newcomers_copy_of_the_runs_code_is_no_other_setting():
    said, theirs = [], {"model": "own-theirs-0123abcd"}
    node_plan._warn_of_own_settings({"model": "own-mine-0123abcd"}, said.append)
    assert said == []
    node_plan._check_same_code({"model": "own-mine-0123abcd"}, theirs)
    with pytest.raises(ConfigError, match=r"own-theirs-ffffffff.*at --join, model"):
        node_plan._check_same_code({"model": "own-theirs-ffffffff"}, theirs)


def test_a_newcomer_is_told_how_to_name_its_own_folder(monkeypatch):
    config = RunConfig(dataset="folder:/their/scans", model="mlp-digits")
    charter = msgspec.structs.replace(joining.ask(), config=to_toml(config))
    monkeypatch.setattr(joining, "ask", lambda *_, **__: charter)
    with pytest.raises(MissingDataError, match="`--dataset folder:PATH`"):
        planned()


def test_a_missing_id_is_reported_before_any_image_is_read():
    with pytest.raises(ConfigError) as caught:
        plan_node(Sources({}), OPTIONS._replace(data="no-such-folder"), None, say)
    assert caught.value.at == "--id"


@pytest.mark.parametrize("name", ["", "..", "a/b", "a\\b"])
def test_a_run_name_is_no_path(name):
    with pytest.raises(ConfigError, match="a run name"):
        planned(run=name)


@pytest.mark.parametrize("wish", [{"run": "mine"}, {"role": Role.worker}])
def test_a_newcomer_chooses_neither_the_run_nor_its_role(wish):
    with pytest.raises(ConfigError, match="cannot be used with `--join`"):
        planned(**wish)


@pytest.mark.parametrize(
    ("algorithm", "wishes", "told"),
    [
        ("gossip", {"id": "7"}, "a node of the overlay"),
        ("gossip", {"role": Role.coordinator}, "an algorithm with a coordinator"),
        ("fl-gan", {"id": "0", "role": Role.coordinator}, "the id of a coordinator"),
        ("fl-gan", {"id": "coordinator", "role": Role.worker}, "the id of a worker"),
    ],
)
def test_id_and_role_must_fit_the_run(algorithm, wishes, told):
    with pytest.raises(ConfigError, match=told):
        planned(
            "overlay=two.json", "defaults=plain", f"algorithm={algorithm}", joins=False, **wishes
        )
    assert not Path("run").exists()
