"""A run gets its masks' labels and model or a clear error, and small labels stay at their site."""

from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import msgspec
import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import told_settings, with_settings
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.data.datasets import Dataset, labels_shown
from p2pgan.errors import ConfigError, DataError
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.min_patients import census_of, protected
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.generate import generate
from p2pgan.plan.prepare import prepare
from p2pgan.plan.resolver import resolve
from p2pgan.plan.situation import Situation
from p2pgan.protocol import events as ev
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.meeting import READING, Meeting
from p2pgan.protocol.messages import MAX_MASK_MARKS, Findings
from p2pgan.request.sources import Sources
from p2pgan.types import Role

PLACES = {"0": "tcp://127.0.0.1:1", "1": "tcp://127.0.0.1:2"}
"""Nobody is called there."""


@pytest.fixture(autouse=True)
def sites(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for seed, labels in enumerate([(1, 2), (2, 4)]):
        images, masks = drawn_shapes(seed, 40, labels, 16)
        np.savez(f"{seed}.npz", images=images, masks=masks)


def new_run(given, fetch=None):
    given = {"dataset": "sites:0.npz|1.npz|", "score.scorer": "random", **given}
    config = with_settings(RunConfig(), given)
    run = Situation(config=config, given=given, way="all nodes", data_dir=Path())
    return prepare(resolve(run, fetch).config, Path())


@pytest.mark.parametrize(
    "given",
    [
        {"masks": True},
        {"masks": True, "model": "joint-16"},
        {"masks": True, "algorithm": "md-gan"},
        {"model": "joint-16-masks3"},
        {"mask_labels": ["1", "2", "4"]},
        {"mask_labels": ["1", "2", "4"], "model": "joint-16", "defaults": "plain"},
        {
            "masks": True,
            "dataset": "folder:1.npz",
            "mask_labels": ["1", "2", "4"],
            "nodes": 1,
            "images": 30,
        },
    ],
)
def test_each_way_to_ask_for_masks_gives_them(given):
    plan = new_run(given)
    config, data = plan.config, plan.dataset
    assert (config.masks, config.model) == (True, "joint-16-masks3")
    assert config.mask_labels == ("1", "2", "4")
    for images, masks in ((data.images, data.masks), (data.test_images, data.test_masks)):
        is_colored = np.ptp(images, axis=1) > 45
        assert (is_colored == (masks > 0)).mean() > 0.99


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"model": "mlp-digits"}, "only a `joint-` model"),
        ({"dataset": "digits"}, "`digits` has none"),
        ({"privacy.epsilon": 1.0}, "differential privacy"),
        ({"site.keep_masks": True}, "takes them for images"),
        ({"defaults": "plain"}, "only a `joint-` model"),
        ({"defaults": "plain", "model": "joint-16"}, "no defaults have chosen"),
        ({"model": "joint-16-masks2"}, "makes masks with 2 labels"),
        ({"masks": False, "mask_labels": ["1"]}, "`masks` is off"),
        ({"mask_shapes": "drawn", "algorithm": "md-gan"}, "cannot draw"),
        ({"train.augment": True}, "its own augmentation"),
    ],
)
def test_a_run_that_cannot_make_masks_is_refused(given, message):
    with pytest.raises(ConfigError, match=message):
        new_run({"masks": True, **given})


def test_missing_weights_are_no_reason_to_drop_the_masks():
    def fetch(*_):
        raise ConfigError(message="no weights", at="model")

    with pytest.raises(ConfigError, match="no weights"):
        new_run({"masks": True}, fetch)


def random_site(rng, count):
    masks = np.uint8(np.arange(1, 5) * (rng.random((count, 1, 4)) < rng.uniform(0, 0.4, 4)))
    images, labels = masks[:, None], rng.integers(3, size=count)
    patients = rng.integers(count // 2, size=count)
    return Dataset("own", images, labels, images[:0], labels[:0], 3, patients=patients, masks=masks)


@pytest.mark.parametrize("seed", range(30))
def test_every_class_and_label_that_is_trained_on_has_enough_patients(seed):
    rng = np.random.default_rng(seed)
    given = {"model": "joint-8-masks4", "mask_labels": [*"1234"], "train.conditional": True}
    given |= {"dataset": "sites:a", "site.min_patients": int(rng.integers(3, 12))}
    config, data = with_settings(RunConfig(), given), random_site(rng, 60)
    census = census_of(config, {"": (data, np.arange(60))}, "abc")
    groups = [*labels_shown(data.masks).T, *(data.labels == k for k in range(3))]
    kept = np.ones(60, bool)
    for _ in groups:  # one group at a time reaches the same end
        for group in groups:
            kept &= ~group | (len({*data.patients[group & kept]}) >= config.site.min_patients)
    assert census.kept[""].tolist() == np.flatnonzero(kept).tolist()


@pytest.mark.parametrize(
    ("way", "fate", "left"), [("omit", "left out", 30), ("pool", "pooled", 40)]
)
def test_a_small_label_is_left_out_or_pooled(way, fate, left):
    masks = np.uint8(1 + (np.arange(80) % 4 == 0)).reshape(80, 1, 1)
    labels = np.zeros(80, int)
    data = Dataset("sites", masks[:, None], labels, masks[:0, None], labels[:0], 1, masks=masks)
    given = {"model": "joint-8-masks2", "mask_labels": ["1", "7"], "site.small_groups": way}
    config, said = with_settings(RunConfig(), {"dataset": "sites:a", **given}), []
    shards = {"a": np.arange(40), "b": np.arange(40, 80)}
    assert [*map(len, protected(config, data, shards, (), said.append).values())] == [left] * 2
    assert any(line.startswith("mask label 7") and f"10 {fate}" in line for line in said)
    assert any(line.startswith("warning") and "`mask label 7` at `b`" in line for line in said)
    if way == "omit":
        with pytest.raises(DataError, match=r"too few images are left .* `mask label 7`"):
            protected(config, data, {"a": np.arange(18)}, (), said.append)


def test_the_test_images_leave_a_label_its_patients():
    images, masks = drawn_shapes(0, 200, (1,), 16)
    masks[:16, 0, 0] = 2
    np.savez("0.npz", images=images, masks=masks)
    plan = new_run({"masks": True, "site.test_share": 0.4})
    assert (plan.dataset.masks[plan.shards["0"]] == 2).sum() == 16


def test_the_findings_stay_bounded_and_have_no_field_without_masks():
    one, other = (Meeting(node, PLACES, READING, ()) for node in PLACES)
    assert b"masks" not in msgspec.msgpack.encode(one.findings)
    one.tell(READING, (), (), map(str, range(50)))
    other.tell(READING, (), (), map(str, range(50, 100)))
    (call,) = other.handle(ev.LinkUp(peer="0"))
    one.handle(ev.Received(route=b"1", message=call.message))
    sent = msgspec.msgpack.encode(one.findings)
    assert len(msgspec.msgpack.decode(sent, type=Findings).masks) == MAX_MASK_MARKS


@pytest.mark.usefixtures("no_forecasts")
@pytest.mark.parametrize("named", [[], ["model=joint-16"], ["model=joint-16-masks3"]])
@pytest.mark.slow
def test_daemons_agree_on_the_labels_whether_they_meet_come_late_or_join(monkeypatch, named):
    words, charters, starts = {}, [], []

    @contextmanager
    def attendance(meeting, *_):
        yield SimpleNamespace(compare=partial(compare, meeting), meeting=meeting)

    def compare(meeting, *told):
        own = Meeting(starts[-1], PLACES, READING, ())
        own.tell(*told)
        (call,) = own.handle(ev.LinkUp(peer="other"))
        words[starts[-1]] = ev.Received(route=b"other", message=call.message)
        for word in words.values():
            meeting.handle(word)
        meeting.running = ["0"] if charters else []

    def start(node, *settings, member=None):
        starts.append(node)
        out = Path(f"run-{len(starts)}")
        options = NodeOptions(node, Role.auto, PLACES[node], None, None, out, False, None, False)
        usual = [f"data={node}.npz", "score.scorer=random", "overlay=two.json", *named]
        return plan_node(Sources({}, None, [*usual, *settings], {}), options, member, print)[
            1
        ].config

    overlay = nodelink.render(
        generate("complete", 2, np.random.default_rng(0)).with_addresses(PLACES)
    )
    Path("two.json").write_bytes(overlay)
    monkeypatch.setattr("p2pgan.daemon.start.other_sites.Attendance", attendance)
    monkeypatch.setattr("p2pgan.daemon.joining.ask", lambda *_, **__: charters[0])
    with suppress(ConfigError):  # alone, it lacks a label of the named model
        start("0", "mask_void=9")
    met = [start(node, "mask_void=9") for node in "10"]
    told = told_settings(met[1])
    charters.append(Charter(run="run", config=told, overlay=overlay.decode(), members=()))
    for config in (*met, start("1", "masks=true"), start("1", member=PLACES["0"])):
        assert (config.model, config.mask_labels) == ("joint-16-masks3", ("1", "2", "4"))
        assert config.mask_void == ("9",)
