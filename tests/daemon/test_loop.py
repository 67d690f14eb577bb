"""Whole nodes over real sockets, with tiny work in the place of training."""

import math
import threading
from dataclasses import replace
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest
import zmq

from p2pgan.daemon import control
from p2pgan.daemon.control_socket import ask
from p2pgan.daemon.health import NO_WAY_S, OPEN
from p2pgan.daemon.loop import HEALTH_S, POLL_MAX_S, NodeLoop, Services, Trainer
from p2pgan.daemon.network.intake import RUBBISH_MAX
from p2pgan.daemon.network.transport import ControlRequest, Transport
from p2pgan.mixing.averaging import SumWeights
from p2pgan.node.host import Ended
from p2pgan.node.wire import Tallies
from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.peer import PeerMachine
from p2pgan.protocol.instructions import Record
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.messages import ReadLog
from p2pgan.protocol.phases import Phase
from p2pgan.protocol.settings import PeerSettings
from p2pgan.record.schema import LinkChanged, PeerRefused, RoundFinished
from tests.daemon.statistics import STATISTICS
from tests.ports import free_addresses


class Node:
    """One node in a thread of its own."""

    def __init__(self, name, addresses, work, **changes):
        self.name, self.work = name, work
        self.log = []
        self.draws = 0
        self.ended = None
        self.transport = Transport(
            addresses[name], {peer: a for peer, a in addresses.items() if peer != name}
        )
        self.trainer = Trainer(
            lambda: work, self.transport.wake, changes.pop("stalled_s", math.inf)
        )
        identity = Identity(
            node=changes.pop("identity", name), run="run", architecture="tiny", boot=f"{name}-boot"
        )
        neighbors = tuple(peer for peer in addresses if peer != name)
        watcher = changes.pop("watcher", None)
        for own in ("last_step", "weighting"):
            if changes.get(own) is not None:
                changes[own] = changes[own](name)
        fields = {"iterations": 60, "exchange_every": 2, "drain_s": 30.0}
        settings = PeerSettings(
            identity=identity,
            neighbors=neighbors,
            bundles=(("G", "D"),),
            net_bytes={"G": 12_000, "D": 2_000},
            draw=self._next,
            **{**fields, **changes},
        )
        self.loop = NodeLoop(
            PeerMachine(settings), self.transport, self.trainer, Services(self.log.append, 4096)
        )
        if watcher is not None:
            self.loop.watch(watcher)
        self.thread = threading.Thread(target=self._run, name=name)

    def _next(self, ready):
        """One after the other, so that everybody's turn comes soon."""
        self.draws += 1
        return [ready[self.draws % len(ready)]]

    def _run(self):
        try:
            self.ended = self.loop.run(pid=1)
        finally:
            self.trainer.close(30.0)
            self.transport.close()

    def kinds(self, kind):
        return [dict(record.fields) for record in list(self.log) if record.kind == kind]


@pytest.fixture
def start(tiny_work):
    """Starts nodes that all know each other; stops what is left of them at the end."""
    started = []

    def start_(names, run="", **changes):
        addresses = free_addresses(names)
        starts, gate = changes.pop("starts", {}), changes.pop("gate", None)
        nodes = [
            Node(name, addresses, tiny_work(starts.get(name, 0.0)), **changes)
            for name in run or names
        ]
        started.extend(nodes)
        for node in nodes:
            if gate is not None:
                node.work.gate = partial(gate, node, nodes)
            node.thread.start()
        return nodes

    yield start_
    for node in started:
        if node.thread.is_alive():
            node.loop.wish(ev.Abort())
        node.thread.join(30.0)
        assert not node.thread.is_alive()


def check_accounts(nodes):
    sent = [fields["exchange"] for node in nodes for fields in node.kinds("vector_sent")]
    ends = {
        fields["exchange"]
        for node in nodes
        for kind in ("vector_received", "vector_dropped")
        for fields in node.kinds(kind)
    }
    assert sent
    assert len(set(sent)) == len(sent)
    assert set(sent) <= ends


@pytest.mark.always
def test_nodes_meet_exchange_and_part(start, until):
    nodes = start("ABC")
    until(lambda: all(node.ended for node in nodes))
    for node in nodes:
        assert node.ended == Ended(reason="finished")
        assert node.work.iterations == 60
        assert len(node.kinds("round_finished")) == 30
        assert node.kinds("node_started")[0]["address"].startswith("tcp://127.0.0.1:")
        assert node.log[-1].kind == "node_stopped"
    assert any(node.kinds("vector_mixed") for node in nodes)
    check_accounts(nodes)


@pytest.mark.slow
@pytest.mark.parametrize("exchange", ["mass", "pair"])
def test_mass_and_pairs_go_over_real_sockets(start, until, exchange):
    """All that is sent has an end."""
    weightings = {name: SumWeights(conserves=True) for name in "ABC"}
    nodes = start(
        "ABC", exchange=exchange, weighting=weightings.get if exchange == "mass" else None
    )
    until(lambda: all(node.ended for node in nodes))
    assert all(node.ended == Ended(reason="finished") for node in nodes)
    purposes = {fields["purpose"] for node in nodes for fields in node.kinds("vector_mixed")}
    assert purposes == ({"mass"} if exchange == "mass" else {"pair", "answer"})
    check_accounts(nodes)


def test_a_stop_is_quick_and_leaves_nothing_unaccounted(start, until):
    nodes = start("ABC", iterations=10_000_000)
    until(lambda: all(node.kinds("vector_received") for node in nodes))
    for node in nodes:
        node.loop.wish(ev.StopRequested(reason="interrupted"))
    until(lambda: all(node.ended for node in nodes))
    for node in nodes:
        assert node.ended is not None
        assert node.ended.reason == "interrupted"
        assert node.kinds("checkpoint_saved")
    check_accounts(nodes)


def test_an_abort_waits_for_nobody(start, until):
    (node,) = start("AB", run="A", wait_s=1e6)
    until(lambda: node.kinds("node_started"))
    node.loop.wish(ev.Abort(reason="interrupted"))
    until(lambda: node.ended)
    assert node.ended == Ended(reason="interrupted")


def test_a_node_is_asked_and_stopped_through_its_control_socket(start, until):
    a, b = start("AB", iterations=10_000_000)
    until(lambda: a.kinds("vector_mixed"))
    address = a.kinds("node_started")[0]["control"]
    status = control.request(address, control.StatusRequest(), 30.0)
    assert isinstance(status, control.StatusAnswer)
    assert (status.node, status.peers_ready, status.pid) == ("A", 1, 1)
    assert status.round > 0
    peers = control.request(address, control.PeersRequest(), 30.0)
    assert isinstance(peers, control.PeersAnswer)
    assert [row.peer for row in peers.peers] == ["B"]
    assert b"refused" in ask(address, b"nonsense", 30.0)
    stopped = control.request(address, control.StopRequest(), 30.0)
    assert isinstance(stopped, control.Granted)
    until(lambda: a.ended)
    assert a.ended == Ended(reason="stopped")
    assert b.ended is None


def test_a_node_pauses_scores_and_goes_on_through_its_control_socket(start, until):
    a, b = start("AB", iterations=10_000_000)
    until(lambda: a.kinds("vector_mixed"))
    address = a.kinds("node_started")[0]["control"]

    def ask_a(question):
        return control.request(address, question, 30.0)

    assert ask_a(control.ScoresRequest()) == control.ScoresAnswer(node="A")
    assert isinstance(ask_a(control.PauseRequest()), control.Granted)
    until(lambda: ask_a(control.StatusRequest()).phase == "paused")
    made, received = a.work.iterations, len(a.kinds("vector_received"))
    until(lambda: len(a.kinds("vector_received")) > received)
    assert a.work.iterations == made
    ask_a(control.ScoresRequest(now=True))
    until(lambda: ask_a(control.ScoresRequest()).fid == 10.0)
    assert ask_a(control.StatusRequest()).is_paused
    ask_a(control.ResumeRequest())
    until(lambda: a.work.iterations > made)
    assert b.ended is None


def test_a_node_that_is_about_to_end_declines(start, until):
    """It waits for a peer that never says goodbye: its own."""
    (a,) = start("AB", run="A", wait_s=0.0, iterations=10_000_000)
    until(lambda: a.kinds("round_finished"))
    reached, go_on = threading.Event(), threading.Event()

    def gate():
        reached.set()
        go_on.wait(60.0)

    a.work.gate = gate
    assert reached.wait(30.0)
    address = a.kinds("node_started")[0]["control"]
    control.request(address, control.StopRequest(), 30.0)
    declined = control.request(address, control.PauseRequest(), 30.0)
    go_on.set()
    assert declined == control.Declined(node="A", reason="it is shutting down")
    until(lambda: a.ended)


@pytest.mark.slow
def test_a_training_that_hangs_shows_and_so_does_its_end(start, until):
    """The loop goes on: it answers, and takes the vectors of others."""
    a, b = start("AB", iterations=10_000_000, stalled_s=0.3)
    until(lambda: a.kinds("vector_mixed"))
    go_on = threading.Event()
    a.work.gate = lambda: go_on.wait(60.0)
    address = a.kinds("node_started")[0]["control"]
    until(lambda: a.kinds("node_degraded"))
    status = control.request(address, control.StatusRequest(), 30.0)
    assert isinstance(status, control.StatusAnswer)
    assert status.is_degraded
    received = len(a.kinds("vector_received"))
    until(lambda: len(a.kinds("vector_received")) > received)
    go_on.set()
    until(lambda: len(a.kinds("node_degraded")) == 2)
    assert [fields["is_degraded"] for fields in a.kinds("node_degraded")] == [True, False]
    assert b.ended is None


def test_watchers_are_told_the_first_and_the_last_word(start, until):
    told = []
    (a,) = start("AB", run="A", wait_s=0.0, watcher=told.append)
    until(lambda: a.ended)
    a.thread.join(30.0)
    assert told[0].standing == "taking part", "it waits for nobody"
    assert told[-1].standing == "ending"
    assert told[-1].records["round_finished"] == 30
    assert [health.at_s for health in told] == sorted(health.at_s for health in told)


def test_a_failure_of_the_work_ends_that_node_alone(start, until):
    a, b = start("AB", iterations=2_000)

    def gate():
        raise RuntimeError("broken")

    until(lambda: a.kinds("vector_mixed"))
    a.work.gate = gate
    until(lambda: a.ended and b.ended)
    assert a.ended is not None
    assert (a.ended.reason, a.ended.failure) == ("failed", "RuntimeError: broken")
    assert isinstance(a.ended.error, RuntimeError)
    assert b.ended == Ended(reason="finished")
    check_accounts([a, b])


def test_a_second_process_under_one_id_is_turned_away(start, until, tiny_work):
    a, b = start("AB", iterations=10_000_000)
    until(lambda: a.kinds("vector_mixed"))
    double = Node(
        "double",
        {"double": "tcp://127.0.0.1:*", "A": a.transport.address},
        tiny_work(),
        identity="B",
    )
    double.thread.start()
    until(lambda: double.ended)
    double.thread.join(30.0)
    assert double.ended is not None
    assert double.ended.reason == "refused"
    assert "already taken" in double.ended.failure
    mixed = len(a.kinds("vector_mixed"))
    until(lambda: len(a.kinds("vector_mixed")) > mixed)
    assert b.ended is None


def test_a_node_lives_through_garbage_and_goes_on_exchanging(start, until):
    a, b = start("AB", iterations=10_000_000)
    until(lambda: a.kinds("vector_mixed"))
    address = a.kinds("node_started")[0]["control"]
    with zmq.Context() as context, context.socket(zmq.DEALER) as stranger:
        stranger.setsockopt(zmq.LINGER, 0)
        stranger.connect(a.kinds("node_started")[0]["address"])
        for size in range(2_000):
            stranger.send_multipart([bytes(size % 97), bytes(size % 13)][: 1 + size % 2])
        stranger.send(bytes(3_000_000))

        def malformed():
            answer = control.request(address, control.StatusRequest(), 30.0)
            assert isinstance(answer, control.StatusAnswer)
            return answer.malformed

        until(lambda: malformed() > RUBBISH_MAX)  # then it is cut
    mixed = len(a.kinds("vector_mixed"))
    until(lambda: len(a.kinds("vector_mixed")) > mixed + 5)
    assert a.ended is b.ended is None


def test_traffic_is_written_after_rounds_and_before_the_last_word(start, until):
    """Each record holds what came since the last, so their sum is what was sent in all. A round in
    which nothing came or went has none."""

    def gate(node, both):
        """Keeps each node training until both have sent, since a finished one gets no vector."""
        until(lambda: node.work.iterations < 10 or all(one.kinds("vector_sent") for one in both))

    nodes = start("ab", iterations=20, gate=gate)
    until(lambda: all(node.ended is not None for node in nodes))
    for node in nodes:
        kinds = [record.kind for record in node.log]
        places = [place for place, kind in enumerate(kinds) if kind == "traffic"]
        neighbors = [(kinds[place - 1], kinds[place + 1]) for place in places]
        assert all(a == "round_finished" or b == "node_stopped" for a, b in neighbors)
        mixes = [told["sent"]["mix"] for told in node.kinds("traffic") if "mix" in told["sent"]]
        messages = sum(tally.messages for tally in mixes)
        assert 0 < messages <= len(node.kinds("vector_sent"))
        assert sum(tally.payload_bytes for tally in mixes) == messages * 14_000
        assert "hello" in node.kinds("traffic")[0]["sent"]


class Bench:
    """A loop in virtual time, around a machine that gives `orders` at its start."""

    def __init__(self, *orders, **more):
        self.now, self.orders = 0.0, list(orders)
        self.heard, self.log, self.told, self.turns = [], [], [], []
        self.machine = SimpleNamespace(
            handle=self.handle,
            phase=Phase.TRAINING,
            position=SimpleNamespace(round=1),
            waiting_for=(),
            awaits=lambda peer: peer != "gone",
            objection=lambda event: "",
            statistics=lambda now: replace(STATISTICS, phase=self.machine.phase.value),
        )
        self.transport = Mock(
            poll=self.poll, ways=dict, entrance=OPEN, relayed=(0, 0), tallies=Tallies(), address=""
        )
        self.trainer = Mock(outcomes=list, is_stalled=lambda: False)
        parts = self.machine, self.transport, self.trainer, Services(self.log.append, 4, **more)
        self.loop = NodeLoop(*parts, clock=lambda: self.now)
        self.loop.watch(self.told.append)

    def handle(self, event, now):
        if isinstance(event, ev.Abort):
            return [do.Close(reason="finished")]
        if not isinstance(event, ev.Started):
            self.heard.append((now, event))
        orders, self.orders = self.orders, []
        return orders

    def poll(self, timeout_s):
        """Returns the next turn's input at once, or else waits as long as it may."""
        assert self.now < 100, "the loop does not end"
        if self.turns:
            return self.turns.pop(0)
        self.now += timeout_s
        return [ev.Abort()] if self.now >= self.end_s else []

    def run(self, *turns, end_s=1.0):
        self.turns, self.end_s = list(turns), end_s
        self.loop.run(pid=1)

    def answers(self):
        calls = self.transport.answer_control.call_args_list
        return [msgspec.json.decode(one.args[0], type=control.Answer) for one in calls]


def test_each_timer_wakes_the_loop_and_fires_once_at_its_time():
    bench = Bench(do.SetTimer(name="late", at_s=2.5), do.SetTimer(name="soon", at_s=0.25))
    bench.run(end_s=5)
    assert [(now, event.name) for now, event in bench.heard] == [(0.25, "soon"), (2.5, "late")]


def test_a_wish_wakes_the_loop_and_wishes_keep_their_order():
    bench, wishes = Bench(), [ev.PauseRequested(), ev.ResumeRequested()]
    for wish in wishes:
        bench.loop.wish(wish)
    assert bench.transport.wake.call_count == 2
    bench.run([])
    assert [event for _, event in bench.heard] == wishes


def test_the_machine_hears_once_of_a_stall_and_once_of_its_end():
    bench = Bench()
    bench.trainer.is_stalled = lambda: 2 <= bench.now < 4
    bench.run(end_s=6)
    assert [(now, event.is_stalled) for now, event in bench.heard] == [(2, True), (4, False)]


@pytest.mark.parametrize(
    ("question", "objection", "answer", "event"),
    [
        (control.CheckpointRequest(), "", control.Granted, ev.CheckpointRequested()),
        (control.CheckpointRequest(), "busy", control.Declined, None),
        (control.StopRequest(), "busy", control.Granted, ev.StopRequested(reason="stopped")),
        (control.ScoresRequest(), "busy", control.ScoresAnswer, None),
        (control.ScoresRequest(now=True), "", control.ScoresAnswer, ev.ScoresRequested()),
        (control.ScoresRequest(now=True), "busy", control.Declined, None),
    ],
)
def test_a_declined_request_is_not_carried_out_and_a_stop_is_never_declined(
    question, objection, answer, event
):
    bench = Bench()
    bench.machine.objection = lambda _: objection
    bench.run([ControlRequest(body=control.encode(question))])
    assert [type(one) for one in bench.answers()] == [answer]
    assert [heard for _, heard in bench.heard] == ([event] if event else [])


def test_a_status_has_the_lost_records_the_relayed_traffic_the_waits_and_the_refusals():
    refusal = PeerRefused(peer="c", reason="run", by="us", detail="seed")
    bench = Bench(Record.of(refusal, 1), records_lost=lambda: 7)
    bench.transport.relayed, bench.machine.waiting_for = (2, 300), ("b",)
    bench.run([], [ControlRequest(body=control.encode(control.StatusRequest()))])
    (status,) = bench.answers()
    assert (status.records_lost, status.relayed, status.relayed_bytes) == (7, 2, 300)
    assert (status.waits.peers, status.refused) == (("b",), {"c": "seed"})


@pytest.mark.parametrize(
    ("reason", "by", "has_hung_up", "is_logged"),
    [
        ("identity_taken", "us", True, False),
        ("identity_taken", "us", False, True),
        ("identity_taken", "them", True, True),
        ("run", "us", True, True),
    ],
)
def test_only_the_refusal_of_a_peer_s_former_process_is_left_out_of_the_log(
    reason, by, has_hung_up, is_logged
):
    bench = Bench(Record.of(PeerRefused(peer="b", reason=reason, by=by), 1))
    bench.transport.has_hung_up.return_value = has_hung_up
    bench.run()
    assert bool(bench.log) == is_logged


@pytest.mark.parametrize(("phase", "peers"), [(Phase.TRAINING, ["b"]), (Phase.LEAVING, [])])
def test_a_missing_link_is_reported_only_for_an_awaited_peer_and_before_the_end(phase, peers):
    bench = Bench()
    ways = {peer: LinkChanged(peer=peer, outward="none", inward="none") for peer in ("b", "gone")}
    bench.transport.ways, bench.machine.phase = lambda: ways, phase
    bench.run(end_s=NO_WAY_S + 3)
    assert [record.body.peer for record in bench.log] == peers
    assert len(bench.told[-1].gaps) == len(peers)


def test_health_is_published_at_intervals_but_a_divergence_at_once():
    bench = Bench()
    bench.turns, bench.end_s = [[], [ev.LinkUp(peer="b")], []], HEALTH_S
    diverged = Record.of(RoundFinished(round=1, iterations=1, loss_g=math.inf), 1)
    bench.loop.watch(lambda _: bench.orders.append(diverged))
    bench.loop.run(pid=1)
    told = [(health.at_s, health.is_diverged) for health in bench.told]
    assert told == [(0, False), (0, True), (POLL_MAX_S, True)]


def test_a_request_for_the_log_goes_to_its_server_and_never_to_the_machine():
    server = Mock(orders=Mock(side_effect=[[do.Reply(route=b"r", message="part")], []]))
    bench = Bench(log_server=server)
    request = ev.Received(route=b"r", message=ReadLog(clock=0, begin=0), caller="reader")
    bench.run([request])
    server.ask.assert_called_once_with(b"r", "reader", request.message)
    bench.transport.reply.assert_called_once_with(b"r", "part")
    assert bench.heard == []


@pytest.mark.parametrize(
    ("needed_s", "stop_s", "stays_s"), [(0, 99, 0), (3, 99, 3), (99, 99, 5), (99, 2, 2)]
)
def test_a_finished_node_relays_until_nobody_needs_it_the_time_is_up_or_it_is_stopped(
    needed_s, stop_s, stays_s
):
    bench, said = Bench(do.SetTimer(name="left over", at_s=0.5)), []
    bench.run([ev.Abort()])

    def poll(timeout_s):
        assert timeout_s == POLL_MAX_S, "an old timer must not make the loop spin"
        bench.now += timeout_s
        bench.transport.relayed = int(bench.now < needed_s), 0
        if bench.now >= stop_s:
            bench.loop.wish(ev.Abort())
        return []

    bench.transport.poll, bench.transport.relayed = poll, (needed_s, 0)
    bench.loop.relay_on(5, said.append)
    assert (bench.now, bool(said)) == (stays_s, bool(stays_s))
