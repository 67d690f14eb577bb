"""Do the views tell what has happened?

    python -m tools.reliability.views --count 1000

Each seed gives a run in virtual time, with a random algorithm, overlay and faults. The truth comes
from the simulator's own state, and never from the log. The log is read as it is, without the
simulator's notes (as daemons would write it), and from one node alone: at random moments, and at
the end. It is also read without the head or the tail of one node's records.
"""

import argparse
import itertools
import math
import os
import random
import tempfile
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path

import msgspec

from p2pgan.config.toml import config_from
from p2pgan.dashboard.cards.glance import glance
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.paths import data_dir
from p2pgan.plan.start import begin, first_record
from p2pgan.protocol import instructions as do
from p2pgan.protocol.phases import Phase
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import UNRECORDED, Agreed, Averaged, Record
from p2pgan.sim.output import open_log
from p2pgan.sim.virtual.faults import Outage
from p2pgan.sim.virtual.run import VirtualRun, physics_of, prepared, whole_overlay
from p2pgan.sim.virtual.world import MachineStep, VirtualNode
from p2pgan.types import COORDINATOR
from p2pgan.views.diagnosis.findings import Finding
from p2pgan.views.summary import RunState, RunSummary
from tools.reliability.agreement import MODEL

WITH_NETWORKS = ("fl-gan", "md-gan", "gossip-samples", "asgd")
"""The algorithms that stand-ins cannot play."""

ALGORITHMS = (
    *("gossip", "gossip", "gossip-ind", "gossip-swap", "gossip-sites", "gosgd", "ad-psgd"),
    *("push-sum", "standalone", *WITH_NETWORKS),
)
OF_NODES = ("crash", "freeze", "absence", "pause", "late", "full_disk")
OF_LINKS = ("partition", "cut")
NEVER_NEW = ("restarted", "alone", "deaf", "mute", "unaccounted", "unbalanced")
"""The advice that a part of a log may give only if the whole log gives it too."""
PERIOD, ROUNDS, RUN_S = 2, 12, 120.0
NOTICE_S = 30.0
"""How long a loss may take to be noticed, or a connection to return."""


@dataclass
class Moment:
    at_s: float
    states: dict[str, str]
    iterations: int
    sent: Counter[tuple[str, str]]


@dataclass
class Truth:
    outages: list[Outage]
    iteration_s: dict[str, float]
    moments: list[Moment] = field(default_factory=list)
    sent: Counter[tuple[str, str]] = field(default_factory=Counter)
    left: set[str] = field(default_factory=set)
    """The nodes that have ever taken their leave."""
    holders: set[str] = field(default_factory=set)
    """The nodes that have taken the last step."""
    made: defaultdict[str, int] = field(default_factory=lambda: defaultdict(int))

    def hit(self, node: str, *kinds: str) -> list[Outage]:
        return [one for one in self.outages if node in one.nodes and one.kind in kinds]

    def words_for_up(self, node: str, at_s: float) -> set[str]:
        """Returns what a running node may be called. During a fault, it may be out of reach."""
        faults = [one for one in self.outages if one.from_s <= at_s < one.to_s + NOTICE_S]
        has_fault = any(one.kind != "full_disk" for one in faults)
        # From within, a simulated pause feels like a hang.
        hangs = any(one in faults for one in self.hit(node, "pause"))
        waits = any(one.kind in ("late", "crash") and one.from_s <= at_s for one in self.outages)
        return {"up", *["suspect"] * has_fault, *["degraded"] * hangs, *["waiting"] * waits}


def state_of(member: VirtualNode) -> str:
    if member.host is None:
        if member.ended is not None:
            return "finished" if member.ended.reason == "finished" else "stopped"
        return "dead" if member.incarnation else "unborn"
    assert member.machine is not None
    if member.machine.phase is Phase.IDLE:  # it was started in its sleep
        return "dead" if member.incarnation > 1 else "unborn"
    return "asleep" if member.suspended else "paused" if member.paused else "up"


def drawn_outages(rng: random.Random, nodes: list[str], edges: list[tuple]) -> list[Outage]:
    outages = []
    for kind in rng.sample((*OF_NODES, *OF_LINKS), rng.choice([0, 1, 1, 1, 2, 2, 3])):
        from_s, lasts_s = rng.uniform(0.1, 0.6) * RUN_S, rng.uniform(0.1, 0.8) * RUN_S
        hit = rng.choice(edges) if kind == "cut" else [rng.choice(nodes)]
        from_s = 0.0 if kind == "late" else from_s
        lasts_s = math.inf if kind == "crash" and rng.random() < 0.4 else lasts_s
        outages.append(
            Outage(kind=kind, nodes=frozenset(hit), from_s=from_s, to_s=from_s + lasts_s)
        )
    return outages


def play(seed: int, folder: Path) -> tuple[RunDirectory, Truth]:
    """Simulates the run of a seed, and notes what really happens in it."""
    rng = random.Random(seed)
    settings = {
        "seed": seed,
        "algorithm": ALGORITHMS[seed % len(ALGORITHMS)],
        "nodes": rng.randint(3, 5),
        "iterations": PERIOD * ROUNDS,
        "exchange_every": PERIOD,
        "virtual": {"train": "none", "check": False, "iteration_s": 5.0, "score_every_s": 0.0},
    }
    if has_networks := settings["algorithm"] in WITH_NETWORKS:
        settings["virtual"]["train"] = "networks"
        settings |= {"batch_size": 4, "score": {"samples": 16}, "engine": {"threads": 1}}
    else:
        settings["overlay"] = rng.choice(["complete", "ring"])
        settings["membership"] = {"preset": rng.choice(["off", "wan"])}
    plan = prepared(config_from(settings, at="settings"), data_dir())
    plan = plan if has_networks else replace(plan, model=MODEL)
    overlay = whole_overlay(plan)
    speeds = {node: rng.uniform(4, 6) for node in overlay.nodes}
    truth = Truth(drawn_outages(rng, [*overlay.nodes], [*overlay.graph.edges]), speeds)
    physics = replace(physics_of(plan, overlay), iteration_s=speeds, outages=truth.outages)
    directory = begin(plan, folder / "run", overlay, clock="virtual")
    run = VirtualRun(plan, overlay, physics, directory, "truth", replay="")
    world = run.world

    def watch(step: MachineStep) -> None:
        member = world.members[step.node]
        truth.made[step.node] = max(truth.made[step.node], member.position.iterations)
        truth.left.update([step.node] * world.is_leaving(step.node))
        for order in step.instructions:
            if isinstance(order, do.SendVector) and order.purpose not in UNRECORDED:
                truth.sent[step.node, order.peer] += 1
            elif isinstance(order, do.Record) and isinstance(order.body, Averaged | Agreed):
                truth.holders.add(step.node)

    def look(at_s: float) -> None:
        states = {node: state_of(member) for node, member in world.members.items()}
        made = truth.made.get(COORDINATOR, max(truth.made.values(), default=0))
        truth.moments.append(Moment(at_s, states, made, truth.sent.copy()))

    run.watchers.append(watch)
    with open_log(plan.config, directory, run.name, lambda: world.timeline.now) as run.records:
        run.records.write(first_record(plan, "virtual"))
        for at_s in sorted(rng.uniform(0, 1.3 * RUN_S) for _ in range(6)):
            world.run(at_s)
            if not world.is_over:
                look(at_s)
        world.run(100 * RUN_S)
        look(math.inf)
    os.utime(directory.events, (0, 0))  # so that no view expects more of it
    return directory, truth


def is_true_of_unborn(told: str, node: str, truth: Truth) -> bool:
    return told in ("unknown", "suspect") or (told == "dead" and bool(truth.hit(node, "crash")))


def false_states(
    state: RunState, moment: Moment, truth: Truth, *, has_notes: bool
) -> Iterator[str]:
    at_s = min(moment.at_s, state.presence.now_s)  # a log knows nothing of the time after its end
    for node, real in moment.states.items():
        told, running = state.presence.state(node), truth.words_for_up(node, at_s)
        if node not in state.presence.logged and not has_notes:
            # Its peers know only that it is out of reach, has left, or holds the result.
            is_true = (
                told in {"unknown", *running} - {"up", "waiting"}
                or (told == "suspect" and real != "up")
                or (told == "stopped" and node in truth.left)
                or (told == "finished" and (real == told or node in truth.holders))
            )
        elif real == "unborn":
            is_true = is_true_of_unborn(told, node, truth)
        elif real == "up" or (real not in ("finished", "stopped") and not has_notes):
            # Without the simulator's notes, a death or a sleep shows only afterwards.
            is_true = told in running or told == real
        else:
            is_true = told == real
        if not is_true:
            yield f"at {moment.at_s:.0f} s, `{node}` is {real}, but is called {told}"


def false_traffic(state: RunState, moment: Moment) -> Iterator[str]:
    told = +Counter({(link.sender, link.receiver): link.sent for link in state.links()})
    if told != {way: n for way, n in moment.sent.items() if way[0] in state.presence.logged}:
        yield f"at {moment.at_s:.0f} s, {moment.sent} was sent, but the state has {told}"


def false_advice(finding: Finding, truth: Truth) -> Iterator[str]:
    kinds = {one.kind for one in truth.outages} - {"full_disk"}
    causes = {"died": ["crash"], "was asleep": ["freeze", "absence"], "was paused": ["pause"]}
    for words, due in causes.items():
        if f" {words}" in finding.what and not all(truth.hit(n, *due) for n in finding.nodes):
            yield f"not so: {finding.what}"
    if finding.kind == "absent_node" and "out of reach" not in finding.what:
        ends = truth.moments[-1].states
        for node in finding.nodes:
            has_given_up = ends[node] == "stopped" and "stopped early" in finding.what
            if not (has_given_up or truth.hit(node, *OF_NODES)):
                yield f"was there: {finding.what}"
    if not kinds and finding.kind != "discarded":  # busy partners may refuse many vectors
        yield f"nothing has happened: {finding.what}"
    blames_links = (
        finding.kind in ("dead_link", "one_way_link", "lossy_link")
        or "add a link" in finding.remedy
    )
    if blames_links and not kinds & {*OF_LINKS}:
        yield f"the links are sound: {finding}"
    for from_s, to_s in finding.spans:
        cuts = [one for one in truth.outages if one.kind in OF_LINKS]
        if not any(one.from_s < to_s and from_s < one.to_s for one in cuts):
            yield f"no such cut: {finding.what}"
        elif (
            len(kinds) == 1
            and max(abs(from_s - cuts[0].from_s), abs(to_s - cuts[0].to_s)) > NOTICE_S
        ):
            yield f"cut from {cuts[0].from_s:.0f} to {cuts[0].to_s:.0f} s: {finding.what}"


def false_ending(state: RunState, truth: Truth, *, has_notes: bool) -> Iterator[str]:
    """Checks a whole log's states, progress, speeds, absences and places of marks."""
    end, summary = truth.moments[-1], state.summary()
    for node in summary.nodes:
        real = end.states[node.node]
        is_unsure = not has_notes and real == "dead" and node.state == "unknown"
        is_unborn = real == "unborn" and is_true_of_unborn(node.state, node.node, truth)
        if node.state != real and not (is_unborn or is_unsure):
            yield f"`{node.node}` ends {real}, but is called {node.state}"
    for moment in truth.moments[:-1]:
        if (
            abs((made := state.course.iterations_at(moment.at_s)) - moment.iterations)
            > 1.5 * PERIOD
        ):
            yield f"at {moment.at_s:.0f} s, iteration {moment.iterations} is drawn at {made:.0f}"
        for node, real in moment.states.items():
            told = state.presence.state(node, moment.at_s)
            has_woken = (
                not truth.hit(node, "crash", "late") and len(truth.hit(node, *OF_NODES)) == 1
            )
            if (told == "asleep") != (real == "asleep") and (has_notes or has_woken):
                yield f"at {moment.at_s:.0f} s, `{node}` was {real}, but is called {told}"
    for site in summary.diagnosis.sites:
        is_known = has_notes or not truth.hit(site.node, "pause")  # a node cannot feel that one
        is_whole = state.history.settings["algorithm"] != "md-gan"  # its workers do only a part
        ratio = (site.iteration_s or 0) / truth.iteration_s[site.node]
        if ratio and is_known and is_whole and site.node != COORDINATOR and not 0.9 < ratio < 1.1:
            yield f"`{site.node}` has not taken {site.iteration_s:.2f} s an iteration"
    for one in summary.advice:
        if one.kind in ("died", "restarted") and not all(truth.hit(n, "crash") for n in one.nodes):
            yield f"no such crash: {one.what}"
    yield from untold_absences(summary, truth) if has_notes else ()


def untold_absences(summary: RunSummary, truth: Truth) -> Iterator[str]:
    """Yields the long absences in the training's first half that no advice names."""
    named = {node for one in summary.advice for node in one.nodes}
    for one in truth.outages:
        is_long = one.from_s < RUN_S / 2 and one.to_s - one.from_s > RUN_S / 2
        if one.kind in ("crash", "freeze", "absence") and is_long and not named >= one.nodes:
            yield f"nothing tells of the {one.kind} of {sorted(one.nodes)}"


def false_views(directory: RunDirectory, truth: Truth) -> Iterator[str]:
    """Checks the outcome, and the dashboard's playback."""
    end, watched = truth.moments[-1], WatchedRun("run", directory, lambda: math.inf)
    list(watched.look())
    outcome = glance(watched, None).outcome
    holders = [COORDINATOR] if COORDINATOR in end.states else end.states
    has_result = any(end.states[node] == "finished" for node in holders)
    if outcome and outcome.state == "finished" and not has_result:
        yield "no node has finished, but the run is called finished"
    if outcome and not any(one.kind in OF_LINKS for one in truth.outages):
        for node in outcome.missing:
            if end.states[node] == "finished" and not truth.hit(node, *OF_NODES):
                yield f"`{node}` was always there, but the outcome misses it"
    if not truth.outages and not (outcome and outcome.status == 0 and not outcome.missing):
        yield f"nothing has happened, but the outcome is {outcome}"
    if outcome and has_result and outcome.iterations != end.iterations:
        yield f"{end.iterations} iterations were made, but the outcome has {outcome.iterations}"
    for moment in truth.moments[:-1]:
        shown = watched.state(moment.at_s)
        if moment.at_s < shown["end_s"]:
            for node, told in zip(shown["nodes"]["ids"], shown["nodes"]["status"], strict=True):
                real = moment.states[node]
                is_true = told in (
                    truth.words_for_up(node, moment.at_s) if real == "up" else {real}
                )
                if not (is_true or (real == "unborn" and is_true_of_unborn(told, node, truth))):
                    yield f"at {moment.at_s:.0f} s, the page calls `{node}` {told}, and not {real}"
            if shown["totals"]["sent"] != moment.sent.total():
                yield f"at {moment.at_s:.0f} s, the page has another count of vectors"


def renumbered(records: list[Record]) -> list[Record]:
    """Returns records as a log without gaps would number them."""
    numbers = defaultdict(itertools.count)
    return [msgspec.structs.replace(one, seq=next(numbers[one.node])) for one in records]


def cut_off(records: list[Record], node: str, rng: random.Random) -> tuple[str, list[Record]]:
    """Takes the head or the tail off a node's records, and says which."""
    own = [record for record in records if record.node == node]
    place, end = rng.randrange(1, max(2, len(own))), rng.choice(["head", "tail"])
    kept = range(place, len(own)) if end == "head" else range(place)
    rest = [record for record in records if record.node != node or record.seq in kept]
    return f"the {end} of `{node}` cut at {place} of {len(own)}", rest


def state_after(directory: RunDirectory, records: list[Record]) -> RunState:
    state = RunState(directory)
    state.add(records)
    state.settle(math.inf)
    return state


def false_of_parts(whole: RunState, part: RunState, truth: Truth) -> Iterator[str]:
    """Checks that the lack of some records adds no death, absence or fault to the summary."""
    before, after = (state.summary(state.outcome()) for state in (whole, part))
    is_sound = not {one.kind for one in truth.outages} - {"full_disk"}
    for finding in after.diagnosis.findings:
        yield from false_advice(finding, truth)
    known = {one.kind for one in before.advice} | {"outrun", "verdict"}
    for one in after.advice:
        if one.kind not in known and (is_sound or one.kind in NEVER_NEW):
            yield f"only the lack of records says: {one.what}"
    for node in after.nodes:
        if node.state == "dead" and not truth.hit(node.node, "crash"):
            yield f"`{node.node}` is called dead"
    if not truth.outages and after.outcome and (after.outcome.missing or after.outcome.status):
        yield f"nothing has happened, but the outcome is {after.outcome}"


def mistakes(seed: int, folder: Path) -> list[str]:
    """Returns every false word about the run of a seed."""
    directory, truth = play(seed, folder)
    records = [*skimmed(directory)]
    plain = renumbered([record for record in records if record.kind != "fault_injected"])
    rng, nodes = random.Random(seed), sorted({record.node for record in plain} - {""})
    one = rng.choice(nodes)
    readings: dict[str, list[Record]] = {
        "all logs": records,
        "no notes": plain,
        f"`{one}` alone": [record for record in plain if record.node in ("", one)],
    }
    found = [f"views: {text}" for text in false_views(directory, truth)]
    for name, rest in readings.items():
        state, has_notes, texts = RunState(directory), rest is records, []
        is_whole = has_notes or rest is plain
        for moment in truth.moments:
            count = sum(record.time_s <= moment.at_s for record in rest)
            if count:
                state.add(rest[:count])
            rest = rest[count:]
            texts += false_states(state, moment, truth, has_notes=has_notes)
            texts += false_traffic(state, moment)
        state.settle(math.inf)
        texts += false_ending(state, truth, has_notes=has_notes) if is_whole else ()
        for finding in state.diagnosis().findings:
            texts += false_advice(finding, truth)
        found += [f"{name}: {text}" for text in texts]
    whole = state_after(directory, plain)
    for node in nodes:
        name, part = cut_off(plain, node, rng)
        told = state_after(directory, part)
        found += [f"{name}: {text}" for text in false_of_parts(whole, told, truth)]
    faults = [f"{o.kind} {sorted(o.nodes)} {o.from_s:.0f}-{o.to_s:.0f}" for o in truth.outages]
    return [f"{ALGORITHMS[seed % len(ALGORITHMS)]} with {faults}", *found] if found else []


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1000)
    options, wrong = parser.parse_args(), 0
    for seed in range(options.seed, options.seed + options.count):
        with tempfile.TemporaryDirectory() as folder:
            if found := mistakes(seed, Path(folder)):
                wrong += 1
                print(f"seed {seed}:", "\n  ".join(found), flush=True)
    print(f"{options.count - wrong} of {options.count} runs without a false word")
    return int(wrong > 0)


if __name__ == "__main__":
    raise SystemExit(main())
