"""MD-GAN in lockstep: what the log tells, what is sent, lost, late and saved.

That its networks are those of a textbook loop is shown in `test_split_textbook.py`.
"""

import dataclasses
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import torch

from p2pgan.config.exchange import CoordinatorConfig
from p2pgan.config.exchange import SplitConfig as Split
from p2pgan.config.run import RunConfig
from p2pgan.config.training import EngineConfig, JudgesConfig, ScoreConfig
from p2pgan.config.training import TrainConfig as Train
from p2pgan.gan.checkpoint import load
from p2pgan.gan.layers import Linear
from p2pgan.gan.md_gan import kept_values
from p2pgan.gan.model import Network
from p2pgan.gan.models import MODELS, model
from p2pgan.mixing.coordinator import first_places, moved
from p2pgan.node.md_gan import Parties
from p2pgan.plan.prepare import prepare
from p2pgan.record import schema
from p2pgan.record.reader import read
from p2pgan.sim.lockstep.md_gan import MdGanLockstep
from p2pgan.types import COORDINATOR
from tests.sim.finished import assert_near, bodies, saved, saved_workers
from tests.sim.lockstep.untrained import engine

pytestmark = pytest.mark.slow


PAIR = model("mlp-digits")
THETA = PAIR.discriminator.size
B, D = PAIR.batch_size, 64
"""Images of a batch, values of an image."""


def parties_of(**settings):
    """Both sides of a run of `split`."""
    defaults = {"algorithm": "md-gan", "nodes": 3, "device": "cpu"}
    return Parties(prepare(RunConfig(**defaults | settings), Path("no-data-needed")))


# -- the game, again and in other shapes ---------------------------------------------------------


def test_a_node_that_has_nowhere_to_go_keeps_its_moments(split):
    """`md.moments` is about discriminators that move."""
    runs = [split(moments, nodes=1, md=Split(moments=moments)) for moments in ("travel", "reset")]
    ends = [saved(finished, COORDINATOR).vectors["G"] for finished in runs]
    assert torch.equal(*ends)


@pytest.mark.always
@pytest.mark.skipif(not torch.cuda.is_available(), reason="no CUDA device")
@pytest.mark.parametrize("asynchronous", [False, True])
def test_a_gpu_computes_what_a_cpu_does(split, asynchronous):
    md = Split(discriminators=3, share=0.5, asynchronous=asynchronous)
    ends = [
        saved(split(device, device=device, nodes=4, md=md), COORDINATOR).vectors["G"]
        for device in ("cpu", "cuda")
    ]
    assert (ends[0] - ends[1]).norm() < 1e-3 * ends[0].norm()


@pytest.mark.parametrize("asynchronous", [False, True])
def test_panels_change_nothing_but_the_computation(split, asynchronous):
    """The same architecture twice makes two panels of what was one."""
    usual = {"nodes": 5, "md": Split(batches=3, asynchronous=asynchronous)}
    twice = Split(batches=3, asynchronous=asynchronous, models=("mlp-digits", "mlp-digits"))
    one, two = split("one", **usual), split("two", nodes=5, md=twice)
    ours, theirs = (saved(finished, COORDINATOR).vectors["G"] for finished in (one, two))
    assert_near(ours, theirs.double())
    assert one.summary["consensus"]["d"] > 0
    assert one.summary["traffic"] == two.summary["traffic"]


def test_architectures_may_differ(split, narrow):
    """They move with their discriminators, and have no consensus distance."""
    finished = split(nodes=4, md=Split(models=("mlp-digits", "narrow"), batches=2))
    assert finished.summary["consensus"] == {"g": None, "d": None}
    workers, draws = [str(node) for node in range(4)], parties_of(nodes=4).draws()
    places = first_places(workers, 4, draws)
    for _ in range(2):
        places = moved(places, workers, draws)
    for slot, worker in places.items():
        of = narrow if slot % 2 else PAIR
        assert load(finished.directory.checkpoint(worker), of).vectors["D"].isfinite().all()
    sent = moves_of(finished)
    sizes = Counter({4 * 3 * THETA: 4, 4 * 3 * narrow.discriminator.size: 4})
    assert sum(sent) == sum(size * count for size, count in sizes.items())


@pytest.fixture
def labelled(monkeypatch):
    """`mlp-digits` with class outputs."""
    layers = PAIR.discriminator.layers
    network = Network((*layers[:-1], Linear(128, 11)))
    other = dataclasses.replace(PAIR, name="labelled", classes=10, discriminator=network)
    monkeypatch.setitem(MODELS, "labelled", lambda: other)
    return other


def test_conditional_runs_send_labels(split, labelled):
    finished = split(model="labelled", train=Train(conditional=True), md=Split(batches=2))
    assert sent_bytes(finished, "batches") == 9 * 3 * 4 * 2 * (B * D + B)
    assert sent_bytes(finished, "feedback") == 9 * 3 * 4 * B * D
    alike = split("alike", model="labelled", md=Split(batches=2))
    vectors = [load(f.directory.checkpoint(COORDINATOR), labelled) for f in (finished, alike)]
    assert not torch.equal(vectors[0].vectors["G"], vectors[1].vectors["G"])


def test_the_running_mean_is_what_is_scored_and_saved(split):
    usual, mean = split("usual"), split("mean", train=Train(ema=0.9))
    ours, theirs = saved(usual, COORDINATOR), saved(mean, COORDINATOR)
    assert torch.equal(ours.vectors["G"], theirs.vectors["G"])
    assert ours.ema is None
    assert theirs.ema is not None
    assert not torch.equal(theirs.ema, theirs.vectors["G"])
    assert usual.summary["scores"] != mean.summary["scores"]


# -- traffic -------------------------------------------------------------------------------------


def traffic(finished, kind, way="sent"):
    """Messages and bytes of a kind by node, over the whole run."""
    found = {}
    for node, body in bodies(finished, schema.Traffic):
        tally = getattr(body, way).get(kind)
        if tally is not None:
            messages, size = found.get(node, (0, 0))
            found[node] = (messages + tally.messages, size + tally.payload_bytes)
    return found


def sent_bytes(finished, kind):
    return sum(size for _, size in traffic(finished, kind).values())


def moves_of(finished):
    return [size for _, size in traffic(finished, "move").values()]


@pytest.mark.parametrize(("moments", "copies"), [("travel", 3), ("reset", 1)])
@pytest.mark.parametrize("asynchronous", [False, True])
def test_traffic_is_as_the_formulas_say(split, moments, copies, asynchronous):
    """Thesis, table 5.3: 2bd to a worker, bd back, and the discriminator at every move."""
    md = Split(discriminators=3, moments=moments, batches=2, asynchronous=asynchronous)
    finished = split(nodes=4, md=md)
    n, iterations, moves = 3, 9, 2
    batches, feedback = 4 * 2 * B * D, 4 * B * D
    assert traffic(finished, "batches") == {COORDINATOR: (n * iterations, n * iterations * batches)}
    received = traffic(finished, "feedback", "received")
    assert received == {COORDINATOR: (n * iterations, n * iterations * feedback)}
    assert sum(moves_of(finished)) == n * moves * 4 * copies * THETA
    assert COORDINATOR not in traffic(finished, "move") | traffic(finished, "move", "received")
    total = n * iterations * (batches + feedback) + n * moves * 4 * copies * THETA
    assert finished.summary["traffic"]["bytes_total"] == total
    assert finished.summary["traffic"]["messages"] == n * (2 * iterations + moves)


def test_sparse_feedback_is_values_and_positions(split):
    finished = split(md=Split(share=0.1))
    kept = kept_values(B * D, 0.1)
    assert sent_bytes(finished, "feedback") == 9 * 3 * 4 * 2 * kept
    dense = split("dense")
    assert not torch.equal(*(saved(f, COORDINATOR).vectors["G"] for f in (finished, dense)))


# -- faults --------------------------------------------------------------------------------------


def active_by_round(finished):
    """Workers that have told of losses."""
    rounds = [b.round for node, b in bodies(finished, schema.RoundFinished) if node != COORDINATOR]
    return [count for _, count in sorted(Counter(rounds).items())]


def test_a_node_that_is_lost_is_heard_of_no_more(split):
    finished = split(nodes=4, iterations=12, coordinator=CoordinatorConfig(lose_every=3))
    records = list(read(finished.directory.events))
    for place, record in enumerate(records):
        if record.kind == "fault_injected":
            later = [r.kind for r in records[place + 1 :] if r.node == record.node]
            assert set(later) <= {"traffic"}  # of the round in which it was lost


@pytest.mark.parametrize("moments", ["travel", "reset"])
def test_lost_discriminators_are_made_again_on_idle_workers(split, moments):
    lose = CoordinatorConfig(lose_every=2)
    md = Split(discriminators=3, moments=moments, moves=False)
    finished = split(nodes=7, coordinator=lose, md=md)
    assert len(bodies(finished, schema.FaultInjected)) == 4
    assert len(saved_workers(finished)) == 3
    assert min(active_by_round(finished)) == 3
    lost = {node for node, _ in bodies(finished, schema.FaultInjected)}
    assert not lost & set(saved_workers(finished))
    assert sum(messages for messages, _ in traffic(finished, "move").values()) > 0  # the copies


class Looking:
    """Looks at a run's insides after every round."""

    def __init__(self, look):
        self.look, self.seen = look, list[Any]()

    def __call__(self, simulation):
        assert isinstance(simulation, MdGanLockstep)
        self.seen.append(self.look(simulation))


# -- asynchronous --------------------------------------------------------------------------------


def test_rules_of_staleness_differ_where_feedback_is_late(split):
    rules = ["none", "delay", "parameter"]
    ends = [
        saved(
            split(rule, md=Split(asynchronous=True, staleness=rule, share=0.02, moves=False)),
            COORDINATOR,
        ).vectors["G"]
        for rule in rules
    ]
    assert not torch.equal(ends[0], ends[1])
    assert not torch.equal(ends[1], ends[2])


def test_asynchronous_steps_are_one_per_feedback(split):
    steps = Looking(lambda run: run._source.player.steps)
    split("one", md=Split(asynchronous=True), on_round=steps)
    assert steps.seen == [9, 18, 27]
    steps.seen.clear()
    split("other", on_round=steps)
    assert steps.seen == [3, 6, 9]


# -- beginning, end and interrupts ---------------------------------------------------------------


def test_scores_are_of_the_coordinators_generator(split):
    finished = split(score=ScoreConfig(samples=20, every=1, final_samples=40))
    scored = bodies(finished, schema.Scores)
    assert [(node, body.round) for node, body in scored] == [(COORDINATOR, r) for r in (1, 2, 3)]
    last = scored[-1][1]
    assert finished.summary["scores"]["fid"]["mean"] == last.fid
    assert finished.summary["consensus"]["g"] is None
    assert finished.summary["quality"]["nodes"] == [COORDINATOR]
    distances = [body.d for _, body in bodies(finished, schema.Consensus)]
    assert finished.summary["consensus"]["d"] == distances[-1]


def after(rounds):
    def on_round(simulation):
        if simulation.round == rounds:
            raise KeyboardInterrupt

    return on_round


@pytest.mark.always
def test_an_interrupt_within_a_round_saves_what_there_is(split, monkeypatch):
    """A second Ctrl-C does not wait for the round's end."""
    usual, calls = MdGanLockstep._learn, []

    def interrupted(run, *given):
        calls.append(run.round)
        if len(calls) == 5:
            raise KeyboardInterrupt
        usual(run, *given)

    monkeypatch.setattr(MdGanLockstep, "_learn", interrupted)
    finished = split()
    assert calls == [0, 0, 0, 1, 1]
    assert finished.summary["interrupted"] is True
    assert finished.summary["rounds"] == 1
    assert saved(finished, COORDINATOR).vectors["G"].isfinite().all()
    assert len(saved_workers(finished)) == 3


def test_only_who_has_a_discriminator_has_one_saved(split):
    """What a worker saved on the way belongs to another one by now."""
    finished = split(nodes=5, md=Split(discriminators=2), engine=EngineConfig(checkpoint_every=1))
    log = bodies(finished, schema.CheckpointSaved)
    assert len({node for node, _ in log if node != COORDINATOR}) > 2, "the draws of this seed"
    kept = [node for node in "01234" if finished.directory.checkpoint(node).is_file()]
    assert kept == sorted(node for node, _ in log[-3:] if node != COORDINATOR)


def test_a_generator_may_be_reminded_of_who_is_gone(split):
    """From the first loss on, here after the first of three rounds."""
    moved = {}
    for weight in (0.0, 1e6):
        looking = Looking(lambda run: run._generator.clone())
        finished = split(
            f"{weight}",
            iterations=30,
            exchange_every=10,
            coordinator=CoordinatorConfig(lose_every=10),
            judges=JudgesConfig(reminding=weight),
            on_round=looking,
        )
        assert len(bodies(finished, schema.FaultInjected)) == 2
        at_loss, later, _ = looking.seen
        moved[weight] = float((later - at_loss).norm())
    assert moved[1e6] < moved[0.0] / 2


# -- moves and crashes, without training ---------------------------------------------------------


class Counting(MdGanLockstep):
    """Counts its iterations' messages, but neither trains nor scores."""

    stretches: tuple[int, ...] = ()

    def _iterate(self, count):
        self.stretches += (count,)
        self._count_iterations(count)

    def score(self): ...


@pytest.mark.always
def test_discriminators_move_between_rounds_and_each_round_has_its_own_traffic(tmp_path):
    run = engine(Counting, tmp_path, "algorithm=md-gan iterations=5")
    run.run()
    moves = [body.round for _, body in run.records.of(schema.VectorSent)]
    assert moves == [1] * 3 + [2] * 3
    own = [body for node, body in run.records.of(schema.Traffic) if node == COORDINATOR]
    assert [body.sent["batches"].messages for body in own] == [6, 6, 3]
    assert [body.received["feedback"].messages for body in own] == [6, 6, 3]
    with_moments_bytes = 3 * 4 * THETA
    assert run.kinds["move"] == schema.Tally(messages=6, payload_bytes=6 * with_moments_bytes)


@pytest.mark.always
def test_workers_are_lost_on_time_but_not_at_the_end_and_leave_no_checkpoint(tmp_path):
    run = engine(Counting, tmp_path, "algorithm=md-gan iterations=6 coordinator.lose_every=3")
    run.save("interrupted")
    run.run()
    assert run.stretches == (2, 1, 1, 2)
    [(lost, _)] = run.records.of(schema.FaultInjected)
    assert sorted(run.places.values()) == run.workers == sorted({*"012"} - {lost})
    run.save("finished")
    assert [node for node in "012" if run.directory.checkpoint(node).exists()] == run.workers
