"""Daemons read their images in one form, whether they meet, come late or join."""

from contextlib import contextmanager
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.toml import told_settings
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.generate import generate
from p2pgan.protocol import events as ev
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.meeting import READING, Meeting
from p2pgan.request.sources import Sources
from p2pgan.types import Role

pytestmark = pytest.mark.usefixtures("no_forecasts")

PLACES = {"0": "tcp://127.0.0.1:1", "1": "tcp://127.0.0.1:2"}
"""Nobody is called there."""


class Daemons:
    """Plans two daemons, whose meeting needs no sockets."""

    def __init__(self):
        self.charter, self.said, self.starts = None, [], 0
        self.words = {}

    @contextmanager
    def attendance(self, meeting, *_):
        self.meeting = meeting
        yield self

    def compare(self, images, classes, units, masks):
        meeting, own = self.meeting, Meeting(self.node, PLACES, READING, ())
        own.tell(images, classes, units, masks)
        (call,) = own.handle(ev.LinkUp(peer="other"))
        self.words[self.node] = ev.Received(route=b"other", message=call.message)
        for word in self.words.values():
            meeting.handle(word)
        meeting.running = ["0"] if self.charter else []

    def start(self, node, *settings, joins=False):
        self.node, self.starts = node, self.starts + 1
        out = Path(f"run-{self.starts}")
        options = NodeOptions(node, Role.auto, PLACES[node], None, None, out, False, None, False)
        usual = [f"data={node}.npy", "score.scorer=random", "overlay=two.json"]
        sources = Sources({}, None, [*usual, *settings], {})
        return plan_node(sources, options, PLACES["0"] if joins else None, self.said.append)[1]

    def begin(self, *settings):
        config, overlay = self.start("0", *settings).config, Path("two.json").read_text()
        self.charter = Charter(run="run", config=told_settings(config), overlay=overlay, members=())
        return config.site


@pytest.fixture
def daemons(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    rng, daemons = np.random.default_rng(0), Daemons()
    np.save("0.npy", rng.integers(4000, size=(90, 8, 12), dtype="u2"))
    np.save("1.npy", rng.integers(1000, size=(50, 8, 16), dtype="u2"))
    Path("two.json").write_bytes(
        nodelink.render(generate("complete", 2, rng).with_addresses(PLACES))
    )
    monkeypatch.setattr("p2pgan.daemon.start.other_sites.Attendance", daemons.attendance)
    monkeypatch.setattr("p2pgan.daemon.joining.ask", lambda *_, **__: daemons.charter)
    return daemons


@pytest.mark.slow
@pytest.mark.parametrize("joins", [False, True])
@pytest.mark.parametrize(
    ("fit", "window", "white"),
    [("crop", "auto", 4095), ("stretch", "0..2000", 2000), ("pad", "auto", 4095)],
)
def test_a_newcomer_reads_its_images_as_the_run_does(daemons, joins, fit, window, white):
    run = daemons.begin(f"site.fit={fit}", f"site.window={window}")
    late = daemons.start("1", joins=joins)
    assert late.config.site == run
    assert np.median(late.dataset.images[:, :, 3:5]) / 255 * white == pytest.approx(500, abs=50)
    assert not any("override" in line or "site.units" in line for line in daemons.said)


@pytest.mark.slow
@pytest.mark.parametrize("joins", [False, True])
def test_a_newcomer_is_warned_of_exactly_the_values_that_differ(daemons, joins):
    daemons.begin("site.fit=crop")
    daemons.start("1", "site.fit=pad", "site.window=0..900", "site.aspect=1:1", joins=joins)
    assert any("of `site.fit`, `site.window` override" in line for line in daemons.said)


@pytest.mark.slow
@pytest.mark.parametrize(("cropping", "aspect"), [("0", "1:1"), ("1", "3:2"), ("01", "1:1")])
def test_daemons_agree_on_the_proportions_whichever_of_them_crop(daemons, cropping, aspect):
    _, *met = (daemons.start(node, *["site.fit=crop"] * (node in cropping)) for node in "010")
    assert {plan.config.site.aspect for plan in met} == {aspect}
    assert any("`site.fit=crop` crops to" in line for line in daemons.said) == (aspect != "1:1")


@pytest.mark.slow
@pytest.mark.parametrize("joins", [False, True])
def test_a_slow_daemon_scores_less_often_unless_told_otherwise(daemons, monkeypatch, joins):
    daemons.begin("minutes=1")
    usual = daemons.start("1", "minutes=1", joins=joins).config.score
    monkeypatch.setattr("p2pgan.results.scoring_time.sample_s", lambda _: 0.1)
    slow = daemons.start("1", "minutes=1", joins=joins).config.score
    assert usual.times > slow.times == 1
    assert slow.samples == usual.samples
    assert daemons.start("1", "minutes=1", "score.times=3", joins=joins).timed_scores == 3
