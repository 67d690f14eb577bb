"""A situation has the same outcome through every command that can meet it, and in every view."""

import json
import math
import os
import re
import signal
from contextlib import ExitStack

import msgspec
import pytest

import p2pgan
from p2pgan.dashboard.cards.glance import glance
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.gan.checkpoint import about_of
from p2pgan.record.problems import outcome_lines, told_once
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import PeerRefused, RunOutcome
from p2pgan.sim.virtual.faults import Outage
from p2pgan.views.summary import outcome_of
from tests.daemon.logs import bodies
from tests.daemon.struck import FL_GAN, Group, command, options
from tests.sites import write_sites

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore::UserWarning")]

ROUNDS, PERIOD, ROUND_S = 24, 4, 0.4
LAST = ROUNDS

BASE = {
    "iterations": ROUNDS * PERIOD,
    "exchange_every": PERIOD,
    "score.times": 1,
    "score.samples": 32,
}
OWN = {"model": "mlp-digits", "size": 8, "score.scorer": "random", "site.min_patients": 1}
ABSURD = {"train.optimizer": "sgd", "train.learning_rate": 1e12}
BROKEN = {"attack.kind": "sign-flip"}
BROKEN_WORKER = {"algorithm": "fl-gan", "attack.kind": "long-steps", "attack.strength": 8.0}


class Situation(msgspec.Struct):
    codes: set
    statuses: tuple
    """With built-in and with own images."""
    ways: str = "virtual daemons"
    nodes: int = 3
    settings: dict = {}
    absent: tuple = ()
    dying: dict = {}
    """The round after which each of these nodes dies."""
    frozen: str = ""
    """This node freezes after its last round, and wakes when the others have ended."""
    possible: frozenset = frozenset()
    """The problems that follow from the others on some images."""


EVERYWHERE = "virtual daemons up lockstep python train compare"
WITH_NODES = "virtual daemons nodes"
SIMULATORS = "virtual lockstep compare"

SITUATIONS = {
    "healthy": Situation(set(), (0, 0), f"{EVERYWHERE} nodes"),
    "alone": Situation({"alone", "absent"}, (3, 3), WITH_NODES, nodes=2, absent=("1",)),
    "alone without a last step": Situation(
        {"alone", "absent"}, (3, 3), nodes=2, settings={"final": "none"}, absent=("1",)
    ),
    "a minority never comes": Situation({"absent"}, (0, 3), WITH_NODES, absent=("2",)),
    "a minority dies early": Situation({"left_early", "died"}, (0, 3), dying={"2": 4}),
    "a minority dies late": Situation({"died"}, (0, 0), dying={"2": LAST - 2}),
    "half die": Situation({"apart", "died"}, (1, 1), nodes=2, dying={"1": LAST - 2}),
    "all die": Situation({"unfinished", "died"}, (1, 1), "virtual", dying=dict.fromkeys("012", 4)),
    "frozen across the end": Situation({"apart"}, (1, 1), frozen="2"),
    "divergence": Situation({"diverged"}, (1, 1), f"{EVERYWHERE} nodes", nodes=2, settings=ABSURD),
    "the coordinator gives up": Situation(
        {"failed"}, (1, 1), nodes=2, settings=FL_GAN | ABSURD | {"train.learning_rate": 1e6}
    ),
    "a worker dies": Situation({"died"}, (0, 0), settings=FL_GAN, dying={"2": 4}),
    "a site is broken": Situation({"left_out"}, (0, 0), f"{SIMULATORS} up", settings=BROKEN),
    "a worker is broken": Situation(
        {"out_of_line"}, (1, 1), SIMULATORS, nodes=4, settings=BROKEN_WORKER, possible={"collapsed"}
    ),
    "a robust rule keeps a worker out": Situation(
        {"left_out"},
        (0, 0),
        SIMULATORS,
        nodes=4,
        settings=BROKEN_WORKER | {"robust.generator": "median"},
    ),
}

INCIDENTAL = {"ended_early", "counts_little", "small_share", "unsent"}
"""Remarks that depend on the pace of a run, and have no say in its status."""


def config_file(settings, folder):
    path = folder / "settings.toml"
    path.write_text("".join(f"{key} = {json.dumps(settings[key])}\n" for key in settings))
    return path


def waits_for_the_absent(situation, meeting_s):
    """Returns a wait that is short, but lets the nodes that do come meet."""
    is_alone = situation.nodes - len(situation.absent) == 1
    return {"daemon.wait_s": 1 if is_alone else meeting_s} if situation.absent else {}


def as_daemons(situation, settings, sites, folder):
    """Returns the worst status of the daemons that hold a generator, and what they have printed."""
    settings = settings | waits_for_the_absent(situation, 6)
    blows = {node: {"round": at, "signal": 9} for node, at in situation.dying.items()}
    blows[situation.frozen] = {"round": LAST, "signal": int(signal.SIGSTOP)}
    nodes = [node for node in map(str, range(situation.nodes)) if node not in situation.absent]
    hubs = ["coordinator"] * (settings.get("algorithm") == "fl-gan")
    with ExitStack() as stack:
        group = Group(stack, folder, situation.nodes, settings, sites)
        daemons = dict(zip(hubs + nodes, group.start_all(hubs + nodes, blows=blows), strict=True))
        statuses = {node: one.wait() for node, one in daemons.items() if node != situation.frozen}
        for node, status in statuses.items():
            assert (status == -9) == (node in situation.dying), daemons[node].output
        if frozen := daemons.get(situation.frozen):
            assert {*statuses.values()} == {0}, "the majority has the result"
            os.kill(frozen.pid, signal.SIGCONT)
            statuses[situation.frozen] = frozen.wait()
        judged = hubs or [node for node in nodes if node not in situation.dying]
        worst = max(judged, key=statuses.get)
        return statuses[worst], daemons[worst].output


def wait_for(node):
    try:
        node.wait()
    except p2pgan.P2PGanError:
        assert node.run.outcome is None or node.run.outcome.status == 1


def as_python_nodes(situation, settings, sites, folder):
    settings = settings | waits_for_the_absent(situation, 15)  # they start one after the other
    ids = [node for node in map(str, range(situation.nodes)) if node not in situation.absent]
    with ExitStack() as stack:
        group = Group(stack, folder, situation.nodes, settings)
        config = config_file(group.settings, folder)
        given = {"overlay": group.overlay, "out": group.run, "config": config, "progress": False}
        nodes = [p2pgan.Node(id, data=sites and sites / id, run="main", **given) for id in ids]
        for node in nodes:
            stack.callback(wait_for, node.start())
    outcome = nodes[0].run.outcome
    return outcome.status, f"outcome: {outcome.state}"


def as_comparison(settings, data, folder):
    """Returns the only run of a comparison, and the state that the command gives it."""
    settings = settings | {"score.final_samples": 0}
    way = ["--algorithms", settings.pop("algorithm", "gossip")]
    status, said = command("compare", *data, *way, *options(settings), "--out", folder / "grid")
    assert status == 0, said
    (run,) = (folder / "grid" / "runs").iterdir()
    return run, "finished" if "outcome: 1 " in said else re.search(r"; (\w+):", said)[1]


def in_virtual_time(situation, monkeypatch):
    def outage(kind, node, from_s, to_s=math.inf):
        return Outage(kind=kind, nodes=frozenset({node}), from_s=from_s, to_s=to_s)

    outages = [outage("crash", node, 0.0) for node in situation.absent]
    outages += [outage("crash", node, at * ROUND_S) for node, at in situation.dying.items()]
    if situation.frozen:
        outages.append(outage("freeze", situation.frozen, (LAST - 0.5) * ROUND_S, 900.0))
    monkeypatch.setattr("p2pgan.sim.virtual.run.outages", lambda *_: outages)
    return ["--clock", "virtual", *options({"virtual.iteration_s": ROUND_S / PERIOD})]


def kinds_of_images(name, way):
    """Returns the values of `is_own` to try.

    Virtual time has own images, and also built-in ones if their status differs. The other ways
    mostly have the built-in ones, so that a situation meets both.
    """
    built_in, own = SITUATIONS[name].statuses
    if way == "virtual":
        return (False, True) if built_in != own or name == "healthy" else (True,)
    return (way == "train" or built_in != own or name == "healthy",)


CASES = [
    (name, way, is_own)
    for name, situation in SITUATIONS.items()
    for way in situation.ways.split()
    for is_own in kinds_of_images(name, way)
]


@pytest.mark.usefixtures("blank_figures")
@pytest.mark.parametrize(("name", "way", "is_own"), CASES)
def test_every_command_and_view_tells_the_same(tmp_path, monkeypatch, name, way, is_own):
    situation, run = SITUATIONS[name], tmp_path / "run"
    nodes = [*map(str, range(situation.nodes))]
    sites = write_sites(tmp_path / "sites", dict.fromkeys(nodes, (0, 1))) if is_own else None
    settings = BASE | (OWN if is_own else {}) | situation.settings
    paths = [sites / node for node in nodes] if sites else []
    data = [word for path in paths for word in ("--data", path)] or ["-n", len(nodes)]
    words = [*data, *options(settings), "--out", run, "--no-pictures"]
    match way:
        case "daemons":
            status, said = as_daemons(situation, settings, sites, tmp_path)
        case "virtual":
            status, said = command("simulate", *words, *in_virtual_time(situation, monkeypatch))
        case "nodes":
            status, said = as_python_nodes(situation, settings, sites, tmp_path)
        case "compare":
            run, state = as_comparison(settings, data, tmp_path)
            status, said = int(state == "failed"), f"outcome: {state}"
        case "train":
            status, said = command("train", *paths, *options(settings), "--out", run)
        case "python":
            config = config_file(settings, tmp_path)
            given = {"data": paths} if paths else {"nodes": len(nodes)}
            outcome = p2pgan.simulate(config=config, out=run, progress=False, **given).outcome
            status, said = outcome.status, f"outcome: {outcome.state}"
        case _:
            status, said = command("up" if way == "up" else "simulate", *words)

    directory = RunDirectory(run)
    outcome = outcome_of(directory)
    codes = {problem.code for problem in outcome.problems}
    assert codes - INCIDENTAL - situation.possible == situation.codes, said
    assert status == outcome.status == situation.statuses[is_own], said
    assert f"outcome: {outcome.state}" in said
    if way in ("virtual", "lockstep", "daemons"):  # the other ways write the same logs
        check_views(directory, outcome)


def check_views(directory, outcome):
    run = directory.path
    assert p2pgan.open(run).outcome == outcome
    (row,) = json.loads(command("runs", run.parent, "--json")[1])
    assert (row["state"], row["fingerprint"]) == (outcome.state, outcome.fingerprint)
    summary = command("logs", "summary", run)[1]
    assert all(line in summary for line in outcome_lines(outcome))
    assert all(problem.text in summary for problem in told_once(outcome.problems))
    command("logs", "report", run, "--out", run / "report.html")
    assert f">{outcome.state.capitalize()}</p>" in (run / "report.html").read_text()
    watched = WatchedRun("run", directory, clock=lambda: math.inf)
    [*watched.look()]
    assert glance(watched, None).title == outcome.state.capitalize()
    if outcome.confirmed and "diverged" not in {problem.code for problem in outcome.problems}:
        node = outcome.confirmed[0]
        stored = msgspec.convert(about_of(directory.checkpoint(node)).outcome, RunOutcome)
        assert stored.fingerprint == outcome.fingerprint
        said = command("sample", run, "--node", node, "--count", 2, "--out", run / "samples")[1]
        assert ("the outcome of this generator's run" in said) == bool(stored.status)


def outcomes_in(run):
    return {node: bodies(run, RunOutcome, node)[-1] for node in os.listdir(run / "nodes")}


@pytest.mark.parametrize("settings", [{"codec.format": "int8"}, {"final": "agree"}])
def test_a_site_that_missed_the_end_gets_the_result_from_any_finished_neighbor(tmp_path, settings):
    with ExitStack() as stack:
        group = Group(stack, tmp_path, 3, BASE | settings | {"daemon.checkpoint_every": 2})
        first = group.start_all("012", blows={"2": {"round": 5, "signal": 9}})
        assert [one.wait() for one in first] == [0, 0, -9]
        result = bodies(group.run, RunOutcome, "0")[-1].fingerprint

        briefly = ("--resume", "--set", "daemon.wait_s=1")
        assert group.start("0", *briefly).wait() == 0, "a restart loses no success"
        again = group.start_all("12", "--resume", "--set", "daemon.wait_s=6")
        assert [one.wait() for one in again] == [0, 0], again[1].output
        assert group.start("2", *briefly).wait() == 0, "it does not train on"
    assert {one.fingerprint for one in outcomes_in(group.run).values()} == {result}


def test_a_fetched_result_lacks_the_site_that_it_lacks_at_its_source(tmp_path):
    sites = write_sites(tmp_path / "sites", dict.fromkeys("012", (0, 1)))
    with ExitStack() as stack:
        group = Group(stack, tmp_path, 3, BASE | OWN | {"daemon.checkpoint_every": 2}, sites)
        first = group.start_all("012", blows={"2": {"round": 5, "signal": 9}})
        assert [one.wait() for one in first] == [3, 3, -9]
        again = group.start_all("12", "--resume", "--set", "daemon.wait_s=6")
        assert [one.wait() for one in again] == [3, 3], again[1].output
    outcomes = outcomes_in(group.run).values()
    assert len({(one.fingerprint, *one.missing) for one in outcomes}) == 1


def test_a_restart_mends_a_failed_last_step_only_together_with_the_others(tmp_path):
    with ExitStack() as stack:
        group = Group(stack, tmp_path, 2, BASE | {"daemon.checkpoint_every": 2})
        victim = group.start("1", struck={"round": LAST - 1, "signal": 9})
        assert (group.start("0").wait(), victim.wait()) == (1, -9)
        assert group.start("0", "--resume", "--set", "daemon.wait_s=1").wait() == 1
        assert [one.wait() for one in group.start_all("01", "--resume")] == [0, 0]
    assert len({one.fingerprint for one in outcomes_in(group.run).values()}) == 1


def test_a_new_node_that_is_restarted_before_any_meeting_inherits_nothing(tmp_path):
    with ExitStack() as stack:
        group, out = Group(stack, tmp_path, 2, BASE), tmp_path / "new"
        assert [one.wait() for one in [group.start(node) for node in "01"]] == [0, 0]
        early = {"round": 1, "signal": 9}
        assert group.start("0", "--set", "daemon.wait_s=0", struck=early, out=out).wait() == -9
        again = group.start("1", "--resume"), group.start("0", "--resume", out=out)
        assert [one.wait() for one in again] == [0, 3]
    assert outcomes_in(out)["0"].fingerprint != outcomes_in(group.run)["1"].fingerprint


def test_a_new_run_inherits_a_finished_one_only_if_asked(tmp_path):
    with ExitStack() as stack:
        group = Group(stack, tmp_path, 2, BASE)
        assert [one.wait() for one in [group.start(node) for node in "01"]] == [0, 0]
        old, kept = outcomes_in(group.run)["1"].fingerprint, {}
        for inherit in ("false", "true"):
            finished, out = group.start("1", "--resume"), tmp_path / inherit
            new = group.start("0", "--set", f"daemon.inherit={inherit}", out=out)
            kept[inherit] = new.wait(), outcomes_in(out)["0"].fingerprint == old
            assert finished.wait() == 0
    assert kept == {"false": (3, False), "true": (0, True)}
    assert "has finished one" in bodies(tmp_path / "false", PeerRefused)[0].detail
