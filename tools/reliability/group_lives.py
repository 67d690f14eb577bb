"""Do seeded lives of a group keep its rules, through joins, removals, new keys and crashes?

    python -m tools.reliability.group_lives 1000

The group files, keys, run directories, meetings, handovers and handshakes are the daemons' own, on
real folders. The sockets are a queue in random order. Training is a stand-in: nodes that accept
each other end with one new generator, which is a result if they are a majority. The rules are:

1. Networks pass only between two sites that have the same edition, which lists both their keys.
2. Nodes that merge have started from one generator. If all sites have come, that is the latest
   result that any of them has.
3. All nodes that finish an edition hold one generator.
4. A site that keeps its disk can open every result that it has ever had, whenever it crashes.
"""

import argparse
import itertools
import os
import shutil
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import mock

import msgspec
import networkx as nx
import numpy as np
import torch

from p2pgan.cli.group_file import Changes, first_edition, next_edition
from p2pgan.config.run import RunConfig
from p2pgan.daemon.meeting import check_latest
from p2pgan.daemon.network.keys import AUTHORIZED, Keyring, check_member, create, retire
from p2pgan.daemon.start.arrival import EditionAtSite, NodeStart
from p2pgan.errors import P2PGanError
from p2pgan.gan.checkpoint import Checkpoint, encode
from p2pgan.gan.checkpoint_header import CheckpointHeader
from p2pgan.overlay import files
from p2pgan.overlay.group_file import history_of
from p2pgan.overlay.resolve import resolve
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.inheritance import START_ITERATIONS, StartFile, earlier_iterations
from p2pgan.protocol import events as ev
from p2pgan.protocol import frames
from p2pgan.protocol.instructions import Send
from p2pgan.protocol.links.charter import Taker
from p2pgan.protocol.links.handshake import Identity, listed, other_run
from p2pgan.protocol.links.meeting import NO_IMAGES, Meeting, Proposal
from p2pgan.protocol.messages import PROTOCOL_VERSION, Hello, StartPart
from p2pgan.record.rundir import RunDirectory, earlier_runs
from p2pgan.record.schema import RunOutcome
from p2pgan.request.sources import Sources
from p2pgan.results.finished import to_sample

MODEL = CheckpointHeader(model="stand-in", layout="", run="", node="", iterations=0, sha256="")
WEIGHTS = 4000
"""A generator of this size travels in three parts."""


class Crash(BaseException):
    """The end of a process, which no handler of errors sees."""


def unsaid(line: str) -> None:
    """Takes a line for the user."""


class Site:
    """One institution's machine."""

    def __init__(self, root: Path, name: str, port: int) -> None:
        self.name, self.keys, self.file = name, root / name / "keys", root / name / "group.json"
        self.run = RunDirectory(root / name / "run")
        self.line = {"address": f"tcp://127.0.0.1:{port}"}
        self.results: dict[int, str] = {}
        self.make_key()

    def make_key(self) -> None:
        self.line = self.line | {"public_key": create(self.keys, self.name).public}

    def check_results(self) -> None:
        runs = [one for one in (self.run, *earlier_runs(self.run)) if one.run_toml.is_file()]
        paths = filter(Path.is_file, (one.checkpoint(self.name) for one in runs))
        assert {StartFile.read(path).fingerprint for path in paths} >= {*self.results.values()}
        if self.results:
            taken = RunDirectory.open(to_sample(self.run.path, "last", unsaid))
            latest = self.results[max(self.results)]
            assert StartFile.read(taken.checkpoint(self.name)).fingerprint == latest


class Node:
    """A site's daemon, up to its first exchange."""

    def __init__(self, site: Site) -> None:
        self.site, self.name = site, site.name
        config = RunConfig(overlay=str(site.file), keys=str(site.keys))
        self.edition = EditionAtSite.of(config, site.name, site.run.path)
        self.group = self.edition.group
        check_member(site.keys, self.group, site.name, "")
        self.edition.check_folder(site.run, resumes=False)
        self.config = msgspec.structs.replace(config, edition=self.edition.code)
        self.arrival = NodeStart.new(self.config, site.name, self.edition, unsaid)
        self.start, code = self.arrival.start, self.edition.code
        self.keys = Keyring(site.keys, site.name, self.group.public_keys, old=self.arrival.old_keys)
        proposal = Proposal(code, self.start.offer or msgspec.UNSET)
        self.meeting = Meeting(site.name, self.group.nodes, NO_IMAGES, (), code, proposal)
        self.giver = self.taker = None
        self.is_running = False

    def admits(self, other: Node) -> bool:
        return self.keys.node_of(other.keys.own.public) == other.name

    def handle(self, event: object, now: float) -> list:
        if self.is_running:
            return self.giver.while_running(event)
        orders = self.meeting.handle(event) + (self.giver.part_for(event) if self.giver else [])
        return orders + (self.taker.handle(event, now) if self.taker else [])

    def agree(self) -> None:
        check_latest(self.meeting)
        wanted = self.meeting.start
        if self.start.agree(wanted, () if self.meeting.has_begun else self.meeting.absent):
            self.taker = Taker(self.edition.code, wanted, lambda x: self.start.accept(x, wanted))

    def accepts(self, other: Node) -> bool:
        """Returns whether a handshake succeeds, even though both have named their run alike."""
        ours, theirs = (
            listed(msgspec.structs.replace(one.config, start_fingerprint=one.start.fingerprint), {})
            for one in (self, other)
        )
        same = {"run": "run", "architecture": "same", "boot": "boot"}
        us = Identity(node=self.name, settings=ours, may_differ=(), **same)
        hello = Hello(clock=0, protocol=PROTOCOL_VERSION, node=other.name, settings=theirs, **same)
        return self.admits(other) and other_run(hello, us, "", is_newcomer=False) is None


def check_may_share(one: Node, other: Node) -> None:
    assert one.site.file.read_bytes() == other.site.file.read_bytes()
    assert one.group.public_keys[other.name] == other.keys.own.public


class Life:
    """One group, from its first edition on."""

    def __init__(self, seed: int, root: Path) -> None:
        self.iterations = {"": 0}
        """For how long each generator has been trained in all editions, by its fingerprint."""
        self.rng, self.root, self.now = np.random.default_rng(seed), root, 0.0
        self.sites: list[Site] = []
        self.results: dict[int, str] = {}
        self.seen = Counter[str]()
        members = {site.name: site.line for site in map(self.new_site, range(3))}
        kind = str(self.rng.choice(["complete", "path"]))
        overlay = resolve(kind, 3, self.rng, allow_disconnected=False)
        self.group = first_edition(overlay, members, Sources({}))

    def happens(self, what: str, chance: float) -> bool:
        self.seen[what] += (does := bool(self.rng.random() < chance))
        return does

    def new_site(self, number: int) -> Site:
        self.sites.append(Site(self.root, f"site{number}", 1 + number))
        return self.sites[-1]

    def change(self) -> None:
        members = [site for site in self.sites if site.name in self.group.nodes]
        if self.happens("joins", 0.4):
            members.append(self.new_site(len(self.sites)))
        for site, other in itertools.permutations(members, 2):
            if self.happens("key files", 0.2):
                shutil.copy(site.keys / AUTHORIZED / f"{site.name}.key", other.keys / AUTHORIZED)
        if len(members) > 2 and self.happens("removals", 0.4):
            members.pop(self.rng.integers(len(members)))
        for site in members:
            if self.happens("new keys", 0.1):
                retire(site.keys, site.name)
                site.make_key()
        fresh = self.happens("fresh generators", 0.1)
        changes = Changes(add=None, remove=(), keep_images=(), unset=(), graph=None, fresh=fresh)
        lines = {site.name: site.line for site in members}
        self.group = next_edition(self.group, self.group, lines, Sources({}), changes)

    def started(self) -> list[Node]:
        nodes = []
        for site in self.sites:
            if site.name in self.group.nodes and not self.happens("stale files", 0.08):
                files.write(self.group, site.file)
            if self.happens("lost disks", 0.08 if site.name in self.group.nodes else 0.5):
                shutil.rmtree(site.run.path, ignore_errors=True)
                site.results = {}
            if site.file.exists() and not self.happens("absences", 0.05):
                with suppress(P2PGanError):
                    nodes.append(Node(site))
        for one, other in itertools.permutations(nodes, 2):
            is_listed = one.group.public_keys.get(other.name) == other.keys.own.public
            assert one.admits(other) == is_listed
        return nodes

    def deliver(self, nodes: list[Node], sent: list[tuple[Node, object]]) -> None:
        """Delivers these messages and all answers. Each connection keeps its own order."""
        named = {node.name: node for node in nodes}
        while sent:
            sender = sent[self.rng.integers(len(sent))][0]
            _, order = sent.pop(next(n for n, (one, _) in enumerate(sent) if one is sender))
            message = frames.decode(frames.encode(order.message))[0]
            if isinstance(order, Send):
                name = order.peer
                event = ev.Received(route=sender.name.encode(), message=message, caller=sender.name)
            else:
                name, event = order.route.decode(), ev.Answered(peer=sender.name, message=message)
            if (receiver := named.get(name)) and isinstance(message, StartPart):
                check_may_share(sender, receiver)
                receiver = None if self.happens("lost parts", 0.05) else receiver
            if receiver:
                sent += [(receiver, one) for one in receiver.handle(event, self.now)]

    def meet(self, nodes: list[Node], running: list[Node]) -> list[Node]:
        """Returns those of `nodes` that come to train."""
        sent = []
        for one, other in itertools.product(nodes, nodes + running):
            is_neighbor = other.name in one.group.adjacency[one.name]
            if is_neighbor and one.admits(other) and other.admits(one):
                sent += [(one, order) for order in one.handle(ev.LinkUp(peer=other.name), 0)]
        self.deliver(nodes + running, sent)
        agreed = []
        for node in nodes:
            with suppress(P2PGanError):
                node.agree()
                agreed.append(node)
        for _ in range(20):
            self.now += 60
            for node in (one for one in agreed if one.giver is None):
                if node.taker is None or node.taker.file:
                    node.giver = node.start.giver(node.group.nodes)
                    self.seen["handovers"] += node.taker is not None
                else:
                    orders = node.taker.search(node.meeting.connections, self.now)
                    self.deliver(agreed + running, [(node, order) for order in orders])
        return [node for node in agreed if node.giver]

    def move_in(self, node: Node) -> bool:
        """Lets a node take over its directory, and returns whether it has survived that."""
        steps = itertools.count(-self.rng.integers(12) if self.happens("crashes", 0.1) else 1)

        def or_crash(function):
            def step(*arguments, **named):
                if next(steps) == 0:
                    raise Crash
                return function(*arguments, **named)

            return step

        with suppress(Crash), ExitStack() as patches:
            for name in ("link", "replace", "unlink", "rmdir"):
                patches.enter_context(mock.patch.object(os, name, or_crash(getattr(os, name))))
            node.arrival.make_room()
            run = node.site.run
            run.checkpoint(node.name).parent.mkdir(parents=True)
            shutil.copy(node.site.file, run.overlay_json)
            iterations = node.start.file.networks.iterations if node.start.file else 0
            run.run_toml.write_text(
                f'edition = "{node.edition.code}"\nstart_fingerprint = "{node.start.fingerprint}"\n'
                f"[run]\n{START_ITERATIONS} = {iterations}"
            )
            run.node_events(node.name).write_text("{}\n")
            node.is_running = True
        return node.is_running

    def train(self, together: list[Node]) -> None:
        assert len({node.start.fingerprint for node in together}) == 1
        weights = torch.from_numpy(self.rng.random(WEIGHTS, np.float32))
        number, made = together[0].edition.history.number, fingerprint_of(weights)
        is_result = 2 * len(together) > len(together[0].group.nodes)
        is_result = is_result and not self.happens("failures", 0.1)
        # Sites that have all lost their disks may train an old edition again, on their own.
        if is_result and number == history_of(self.group).number:
            assert self.results.setdefault(number, made) == made
        state, status = ("finished", 0) if is_result else ("failed", 1)
        nobody = {"confirmed": [], "sites": [], "missing": [], "problems": []}
        outcome = msgspec.to_builtins(
            RunOutcome(state=state, status=status, iterations=1, **nobody)
        )
        saved = Checkpoint(vectors={"G": weights}, run="", node="", iterations=1, outcome=outcome)
        start = together[0].start.fingerprint
        self.iterations[made] = self.iterations[start] + saved.iterations
        for node in together:
            config = RunConfig(start_fingerprint=start)
            assert earlier_iterations(node.site.run, config) == self.iterations[start]
            node.site.run.checkpoint(node.name).write_bytes(encode(saved, MODEL))
            node.site.results |= {number: made} if is_result else {}

    def check_start(self, present: list[Node], ready: list[Node]) -> None:
        history = history_of(self.group)
        current = [node for node in present if node.edition.history == history]
        if len(current) < len(self.group.nodes):
            return
        assert {*current} <= {*ready}
        held = (result for node in current for result in node.site.results.items())
        if usable := [result for result in held if result[0] >= history.generator_since]:
            assert {node.start.fingerprint for node in current} == {max(usable)[1]}
            self.seen["whole continuations"] += 1
        elif not history.continues:
            assert not any(node.start.file for node in current)

    def edition(self) -> None:
        nodes = self.started()
        late = [node for node in nodes if self.happens("late sites", 0.05)]
        present = [node for node in nodes if node not in late]
        self.check_start(present, ready := self.meet(present, []))
        running = [*filter(self.move_in, ready)]
        running += [*filter(self.move_in, self.meet(late, running))]
        graph = nx.empty_graph(running)
        for one, other in itertools.combinations(running, 2):
            if one.accepts(other) and other.accepts(one):
                check_may_share(one, other)
                graph.add_edge(one, other)
        for together in nx.connected_components(graph):
            self.train([*together])
        for site in self.sites:
            site.check_results()


def live(seed: int) -> Counter[str]:
    """Plays four editions, and returns how often each thing has happened."""
    with TemporaryDirectory() as root, mock.patch.object(os, "fsync"):
        life = Life(seed, Path(root))
        life.edition()
        for _ in range(3):
            life.change()
            life.edition()
    return life.seen


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("count", type=int)
    seen, count = Counter[str](), parser.parse_args().count
    for seed in range(count):
        try:
            seen += live(seed)
        except Exception as error:
            error.add_note(f"in the life of seed {seed}")
            raise
    print(f"{count} lives have kept all rules:", ", ".join(f"{n} {x}" for x, n in seen.items()))


if __name__ == "__main__":
    main()
