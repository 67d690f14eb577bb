"""The part that each node of a run takes."""

from pathlib import Path
from types import NoneType

import msgspec
import pytest

from p2pgan.config.exchange import FederatedConfig, SplitConfig
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import ScoreConfig, TrainConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import Checkpoint
from p2pgan.mixing.averaging import Averaging, SumWeights
from p2pgan.mixing.coordinator import first_places, moved
from p2pgan.node.machine_inputs import KnownMembers, neighbors_of
from p2pgan.node.md_gan import Parties
from p2pgan.node.roles import assemble, check_algorithm, machine_inputs, whole_overlay
from p2pgan.node.saving import Resumption, SealedState, WorkState
from p2pgan.node.work.fl_gan import ModelWork, UpdateWork
from p2pgan.node.work.gossip import CohortWork
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.overlay import files as overlay_files
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.coordinator.coordinator import CoordinatorMachine
from p2pgan.protocol.coordinator.fl_gan import FlGanCoordinator, FlGanWorker
from p2pgan.protocol.coordinator.md_gan import MdGanCoordinator
from p2pgan.protocol.coordinator.md_gan_worker import MdGanWorker
from p2pgan.protocol.gossip.peer import PeerMachine
from tests.node.seats import seat_of
from tests.sim.lockstep.untrained import small_plan

WORKERS = tuple("0123")


def experiment_of(tmp_path, algorithm, **changes):
    return prepare(RunConfig(algorithm=algorithm, nodes=4, device="cpu", **changes), tmp_path)


def part(experiment, node, resumption=None):
    overlay = experiment.overlay
    if experiment.algorithm.has_coordinator:
        overlay = overlay.with_hub("coordinator")
    path = Path("checkpoint.safetensors")
    return assemble(experiment, overlay, seat_of(node, path, resumption))


def settings_of(experiment, seat):
    return machine_inputs(experiment, experiment.overlay, seat).settings


@pytest.mark.parametrize(
    ("algorithm", "node", "machine", "work"),
    [
        ("gossip", "0", PeerMachine, CohortWork),
        ("fl-gan", "0", FlGanWorker, UpdateWork),
        ("fl-gan", "coordinator", FlGanCoordinator, ModelWork),
        ("md-gan", "0", MdGanWorker, CriticWork),
        ("md-gan", "coordinator", MdGanCoordinator, GeneratorWork),
    ],
)
def test_every_node_has_its_machine_and_its_work(tmp_path, algorithm, node, machine, work):
    made = part(experiment_of(tmp_path, algorithm), node)
    assert type(made.machine) is machine
    assert type(made.make_work()) is work
    assert made.machine.statistics().node == node


@pytest.mark.parametrize(
    ("algorithm", "exchange", "weighting"),
    [
        ("gossip", "push", Averaging),
        ("gossip-ind", "push", Averaging),
        ("gosgd", "push", SumWeights),
        ("push-sum", "mass", SumWeights),
        ("ad-psgd", "pair", NoneType),
    ],
)
def test_a_peer_exchanges_as_its_algorithm_says(tmp_path, algorithm, exchange, weighting):
    """Every node has weights of its own."""
    experiment = experiment_of(tmp_path, algorithm)
    made = [settings_of(experiment, seat_of(node, tmp_path)) for node in "01"]
    assert {settings.exchange for settings in made} == {exchange}
    assert all(type(settings.weighting) is weighting for settings in made)
    assert made[0].weighting is not made[1].weighting or weighting is NoneType


@pytest.mark.parametrize(
    ("algorithm", "md", "node", "neighbors"),
    [
        ("standalone", {}, "0", ()),
        ("gossip", {}, "1", ("0", "2", "3")),
        ("fl-gan", {}, "1", ("coordinator",)),
        ("fl-gan", {}, "coordinator", WORKERS),
        ("md-gan", {}, "1", ("coordinator", "0", "2", "3")),
        ("md-gan", {"moves": False}, "1", ("coordinator", "0", "2", "3")),
        ("md-gan", {}, "coordinator", WORKERS),
    ],
)
def test_workers_of_md_gan_know_each_other(tmp_path, algorithm, md, node, neighbors):
    """Discriminators travel: at the end of rounds, or as copies for who comes late."""
    experiment = experiment_of(tmp_path, algorithm, md=SplitConfig(**md))
    assert neighbors_of(experiment, experiment.overlay, node) == neighbors
    assert part(experiment, node).neighbors == neighbors


def test_the_first_model_is_there_before_any_work(tmp_path):
    experiment = experiment_of(tmp_path, "fl-gan")
    made = part(experiment, "coordinator")
    assert {net: len(data) for net, data in made.snapshot.items()} == {
        net: 4 * experiment.exchanged_size(net) for net in ("G", "D")
    }


def rule_of(made):
    machine = made.machine
    assert isinstance(machine, CoordinatorMachine)
    return machine._settings.rule


def test_places_and_moves_are_those_of_the_simulator(tmp_path):
    """From the same stream, in the same order."""
    experiment = experiment_of(tmp_path, "md-gan", md=SplitConfig(discriminators=3))
    rng = Parties(experiment).draws()
    first = first_places(experiment.nodes, 3, rng)
    rule = rule_of(part(experiment, "coordinator"))
    assert rule.first == first
    second = moved(first, WORKERS, rng)
    assert rule.moved(first, WORKERS) == second
    assert rule.moved(second, WORKERS) == moved(second, WORKERS, rng)


def test_more_are_asked_than_make_a_round(tmp_path):
    fl = FederatedConfig(fraction=0.5, over_selection=1.5)
    rule = rule_of(part(experiment_of(tmp_path, "fl-gan", fl=fl), "coordinator"))
    chosen, needed = rule.select(WORKERS, 1)
    assert (len({*chosen}), needed) == (3, 2)
    assert {*chosen} <= {*WORKERS}
    assert rule.select(("2",), 2) == (["2"], 1)


def test_a_coordinator_draws_on_where_it_was_saved(tmp_path):
    experiment = experiment_of(tmp_path, "md-gan")
    made = part(experiment, "coordinator")
    rule = rule_of(made)
    first = rule.moved(rule.first, WORKERS)
    sealed = made.seal(b"")
    kept = WorkState(sealed=sealed)
    found = Resumption(
        path=Path("c"),
        checkpoint=Checkpoint(vectors={}, run="run", node="coordinator", iterations=1),
        kept=kept,
        sealed=msgspec.msgpack.decode(sealed, type=SealedState),
    )
    again = rule_of(part(experiment, "coordinator", found))
    for _ in range(3):
        assert again.moved(first, WORKERS) == rule.moved(first, WORKERS)


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_a_coordinator_has_no_discriminator_to_try(tmp_path, algorithm):
    score = ScoreConfig(discriminators=True)
    check_algorithm(experiment_of(tmp_path, "gossip", score=score))
    with pytest.raises(ConfigError, match=r"at score\.discriminators"):
        check_algorithm(experiment_of(tmp_path, algorithm, score=score))


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_with_a_coordinator_there_is_no_last_step(tmp_path, algorithm):
    check_algorithm(experiment_of(tmp_path, algorithm))
    with pytest.raises(ConfigError, match="at --final"):
        check_algorithm(experiment_of(tmp_path, algorithm, final="agree"))


def test_pushes_keep_no_sums(tmp_path):
    train = TrainConfig(tracking=True)
    for algorithm in ("ad-psgd", "fl-gan", "standalone"):
        check_algorithm(experiment_of(tmp_path, algorithm, train=train))
    with pytest.raises(ConfigError, match=r"train\.tracking"):
        check_algorithm(experiment_of(tmp_path, "gossip", train=train))


def test_workers_cannot_aim_at_what_they_do_not_know(tmp_path):
    attack = AttackConfig(kind="little")
    check_algorithm(experiment_of(tmp_path, "gossip", attack=attack))
    with pytest.raises(ConfigError, match=r"attack\.kind"):
        check_algorithm(experiment_of(tmp_path, "fl-gan", attack=attack))


# -- the overlay with everybody in it --------------------------------------------------------------


def test_without_a_coordinator_the_overlay_is_whole(tmp_path):
    experiment = experiment_of(tmp_path, "gossip", overlay="ring")
    assert whole_overlay(experiment) is experiment.overlay


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_a_coordinator_is_in_the_middle_of_a_star(tmp_path, algorithm):
    overlay = whole_overlay(experiment_of(tmp_path, algorithm))
    assert overlay.nodes == ("coordinator", *WORKERS)
    assert set(overlay.neighbors("coordinator")) == set(WORKERS)
    assert overlay.address("coordinator") is None


def test_the_coordinator_s_address_and_key_are_those_of_the_overlay_s_file(tmp_path):
    key = "rq:rM>}U?@Lns47E1%kR.o@n%FcmmsL/@{H8]yf7"  # of ZeroMQ's documentation
    star = experiment_of(tmp_path, "gossip").overlay.with_hub("coordinator", {"public_key": key})
    addresses = {node: f"tcp://127.0.0.1:{5550 + i}" for i, node in enumerate(star.nodes)}
    overlay_files.write(star.with_addresses(addresses), tmp_path / "hub.json")
    overlay = whole_overlay(experiment_of(tmp_path, "fl-gan", overlay=str(tmp_path / "hub.json")))
    assert overlay.address("coordinator") == "tcp://127.0.0.1:5550"
    assert overlay.address("3") == addresses["3"]
    assert overlay.public_keys == {"coordinator": key}


def resumed_from(sealed):
    return Resumption(
        path=Path("c"),
        checkpoint=Checkpoint(vectors={}, run="run", node="0", iterations=1),
        kept=WorkState(sealed=sealed),
        sealed=msgspec.msgpack.decode(sealed, type=SealedState),
    )


def test_a_resumed_peer_goes_on_drawing_targets_and_judges_where_it_was_saved():
    plan, ready = small_plan("algorithm=gossip exchange.draw=push final=agree"), [*"abcdefgh"]

    def draws(settings):
        return [(settings.draw(ready), settings.last_step.judges(ready)) for _ in range(9)]

    settings, seal = machine_inputs(plan, plan.overlay, seat_of("0", Path()))
    first = draws(settings)
    resumption = resumed_from(seal(b""))
    resumption.checkpoint.vectors.update(plan.first_vectors)
    again, _ = machine_inputs(plan, plan.overlay, seat_of("0", Path(), resumption))
    assert draws(again) == draws(settings) != first


@pytest.mark.parametrize(
    ("changes", "needs_quorum", "uses_late"),
    [
        ({}, False, True),
        ({"train": TrainConfig(tracking=True)}, False, False),
        ({"fl": FederatedConfig(secure=True)}, True, False),
        ({"robust": RobustConfig(generator="median")}, True, False),
    ],
)
def test_rules_that_take_updates_together_need_a_majority_and_use_no_late_ones(
    tmp_path, changes, needs_quorum, uses_late
):
    plan = experiment_of(tmp_path, "fl-gan", **changes)
    seat = seat_of("coordinator", tmp_path)
    pacing = machine_inputs(plan, whole_overlay(plan), seat).settings.pacing
    assert (pacing.quorum > len(WORKERS) / 2, pacing.uses_late) == (needs_quorum, uses_late)


def test_a_worker_that_joins_knows_only_the_coordinator_and_says_if_it_was_there_before(tmp_path):
    plan, found = experiment_of(tmp_path, "md-gan"), []
    for since, is_new in ((0, False), (1, True), (1, False)):
        known = KnownMembers(base=plan.overlay, since=since, is_new=is_new)
        settings = machine_inputs(plan, plan.overlay, seat_of("0", tmp_path), known).settings
        found.append((len(settings.neighbors), settings.is_again))
    assert found == [(4, False), (1, False), (1, True)]


def settings_with(assignments):
    """Returns the settings of node 1 in a small gossip run."""
    plan, seat = small_plan(assignments), seat_of("1", Path())
    return machine_inputs(plan, plan.overlay, seat).settings


@pytest.mark.parametrize(("draw", "firsts"), [("tour", "c"), ("random", "abc")])
def test_only_a_tour_sends_a_discriminator_to_unvisited_nodes_first(draw, firsts):
    swap = settings_with(f"algorithm=gossip-swap swap.draw={draw}").swap
    assert {swap.order(["a", "b"], ["a", "b", "c"])[0] for _ in range(40)} == set(firsts)


def test_a_swap_has_the_periods_and_the_wait_of_its_own_table():
    swap = settings_with(
        "algorithm=gossip-swap swap.every=2 swap.average_every=3 swap.wait_s=7"
    ).swap
    assert (swap.nets, swap.every, swap.average_every, swap.wait_s) == (("D",), 2, 3, 7)


DAEMON = (
    "algorithm=gossip daemon.wait_s=11 daemon.drain_s=12 daemon.final_wait_s=13 "
    "daemon.final_round_s=14 daemon.checkpoint_every=15 daemon.checkpoint_s=16"
)


def test_a_peer_gets_each_wait_and_period_from_the_setting_of_that_name():
    found = settings_with(f"{DAEMON} iterations=18 exchange_every=3 score.patience=17 final=none")
    assert (found.wait_s, found.drain_s) == (11, 12)
    assert (found.checkpoint_every, found.checkpoint_s, found.patience) == (15, 16, 17)
    assert (found.iterations, found.exchange_every) == (18, 3)
    assert (found.swap, found.last_step, found.is_again) == (None, None, False)


@pytest.mark.parametrize("final", ["agree", "average"])
def test_the_last_step_has_its_own_waits(final):
    step = settings_with(f"{DAEMON} final={final}").last_step
    assert (step.name, step.wait_s, step.round_s) == (final, 13, 14)
    assert (step.voter is not None) == (final == "agree")


def test_a_peer_sends_to_its_fanout_with_the_set_probability():
    draw = settings_with("algorithm=gossip exchange.fanout=2 exchange.probability=0.25").draw
    counts = [len(draw("abcd")) for _ in range(200)]
    assert set(counts) == {0, 2}
    assert counts.count(2) == pytest.approx(50, abs=20)


@pytest.mark.parametrize(("algorithm", "is_apart"), [("gossip", False), ("gossip-ind", True)])
def test_only_networks_that_travel_apart_get_a_second_draw_which_avoids_the_first(
    algorithm, is_apart
):
    draw = settings_with(f"algorithm={algorithm}").draw_apart
    assert (draw is not None) == is_apart
    assert draw is None or {draw("abc", "ab")[0] for _ in range(20)} == {"c"}


@pytest.mark.parametrize(
    ("setting", "may_switch"),
    [("codec.sparse=auto", True), ("membership.views=partial", False)],
)
def test_a_peer_with_partial_views_never_switches_to_sending_changes(setting, may_switch):
    assert (settings_with(f"algorithm=gossip {setting}").slow_transfer_s < 60) == may_switch


@pytest.mark.usefixtures("pretrained")
def test_only_a_joint_model_adapts_to_its_links():
    joint = "model=joint-8-gray score.scorer=random"
    assert settings_with(joint).is_paced
    assert not settings_with("").is_paced


def test_a_node_is_told_the_iterations_of_the_run_that_it_continues(monkeypatch):
    assert settings_with("").earlier_iterations == 0
    monkeypatch.setattr(LoadedPlan, "earlier_iterations", 640)
    assert settings_with("").earlier_iterations == 640
