"""The requests to a node's control socket and their answers, in typed JSON."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import asdict
from typing import Annotated, Any, Final, get_args

import msgspec

from p2pgan.daemon.control_socket import ask
from p2pgan.daemon.health import OPEN, Entrance, WaitHistory
from p2pgan.errors import RemoteProtocolError
from p2pgan.protocol import events as ev
from p2pgan.protocol.statistics import MemberStatistics, PeerMachineStatistics, PeerStatistics
from p2pgan.record.schema import LinkChanged

ANSWER_TIMEOUT_S: Final = 3.0
"""A node's loop never waits, so it answers within milliseconds unless the machine is overloaded."""


GAPS_TOLD: Final = 20
"""Maximum number of broken links that a status lists; the `peers` request lists all of them."""


class StatusRequest(msgspec.Struct, frozen=True, tag="status"):
    """Asks for the node's state and counters."""


class PeersRequest(msgspec.Struct, frozen=True, tag="peers"):
    """Asks a node for the state and traffic counters of its link to each neighbor."""


class ScoresRequest(msgspec.Struct, frozen=True, tag="scores"):
    """Asks for the latest scores."""

    now: bool = False
    """Whether to score the generator again."""


class PauseRequest(msgspec.Struct, frozen=True, tag="pause"):
    """Asks the node to pause training."""


class ResumeRequest(msgspec.Struct, frozen=True, tag="resume"):
    """Asks the node to resume training."""


class CheckpointRequest(msgspec.Struct, frozen=True, tag="checkpoint"):
    """Asks the node to save a checkpoint as soon as it can."""


class StopRequest(msgspec.Struct, frozen=True, tag="stop"):
    """Asks the node to stop gracefully, as SIGTERM does."""


Wish = PauseRequest | ResumeRequest | CheckpointRequest | StopRequest
Request = StatusRequest | PeersRequest | ScoresRequest | Wish


class StatusAnswer(msgspec.Struct, frozen=True, kw_only=True, tag="status"):
    node: str
    run: str
    pid: int
    address: str
    phase: str
    round: int
    iterations: int
    iterations_total: int
    """0 under a time limit."""
    left_s: float | None = None
    """What is left of the time limit, if there is one."""
    uptime_s: float
    peers_ready: int
    peers: int
    sent: int
    received: int
    dropped: int
    dropped_reasons: dict[str, int]
    unacknowledged: int
    waiting: int
    clock: int
    refusals: int
    refusal_reasons: dict[str, int]
    """Handshakes that failed, by reason."""
    malformed: int
    save_problem: str
    """The reason why the last checkpoint could not be saved; empty if it was saved."""
    records_lost: int
    """Lines of the log that could not be written."""
    is_paused: bool
    is_degraded: bool
    is_encrypted: bool
    """Whether all connections are encrypted and callers are authenticated by their keys."""
    turned_away: int
    """Callers rejected for an unknown key."""
    alive: int | None = None
    suspects: int | None = None
    dead: int | None = None
    left: int | None = None
    """Member counts by state, as this node sees them; `None` without failure detection."""
    local_health: int | None = None
    """Lifeguard's local health score, from 0 (best) to 8."""
    gaps: tuple[str, ...] = ()
    """One sentence for each link that fails in at least one direction, up to `GAPS_TOLD`."""
    relayed: int = 0
    """Circuits relayed for other nodes."""
    relayed_bytes: int = 0
    active_view: int | None = None
    passive_view: int | None = None
    """Sizes of the partial membership views. A node that uses them cannot count all members."""
    waits: WaitHistory = msgspec.field(default_factory=WaitHistory)
    refused: dict[str, str] = {}
    """How each node differs with which the handshake fails, for up to `GAPS_TOLD` nodes."""


class PeerRow(msgspec.Struct, frozen=True, kw_only=True):
    peer: str
    state: str
    is_encrypted: bool
    greeted_us: bool
    sent: int
    received: int
    mixed: int
    judged: int
    dropped: int
    dropped_reasons: dict[str, int]
    sent_bytes: int
    received_bytes: int
    faults: int
    outward: str | None = None
    inward: str | None = None
    relay: str | None = None
    reason: str | None = None
    """The link's routes, as in a `link_changed` record; `None` if we do not connect to the peer."""


class PeersAnswer(msgspec.Struct, frozen=True, kw_only=True, tag="peers"):
    node: str
    peers: list[PeerRow]


class ScoresAnswer(msgspec.Struct, frozen=True, kw_only=True, tag="scores"):
    """The latest scores of a node's generator; they are `None` until it has been scored."""

    node: str
    round: int | None = None
    iterations: int | None = None
    fid: float | None = None
    ms: float | None = None
    samples: int | None = None
    epsilon: float | None = None
    fid_all: float | None = None
    nodes_all: int | None = None
    images_all: int | None = None
    scorer: str = ""
    """Name of the scorer, which determines the labels of `fid` and `ms`."""


class Granted(msgspec.Struct, frozen=True, kw_only=True, tag="granted"):
    """A node's answer that it has accepted a request to pause, resume, save or stop."""

    node: str
    phase: str


class Declined(msgspec.Struct, frozen=True, kw_only=True, tag="declined"):
    """A node's answer that a control request is valid, but cannot be carried out now."""

    node: str
    reason: str


class Refused(msgspec.Struct, frozen=True, kw_only=True, tag="refused"):
    """A node's answer that it could not decode a control request."""

    error: Annotated[str, msgspec.Meta(max_length=500)]


Answer = StatusAnswer | PeersAnswer | ScoresAnswer | Granted | Declined | Refused

NAMES: Final = tuple(str(kind.__struct_config__.tag) for kind in get_args(Request))
"""Names of all requests."""

GONE: Final = ("left", "dead", "detached")
"""States of former neighbors."""

_requests: msgspec.json.Decoder[Request] = msgspec.json.Decoder(Request)
_answers: msgspec.json.Decoder[Answer] = msgspec.json.Decoder(Answer)
encode = msgspec.json.encode


def decode_request(body: bytes) -> Request | Refused:
    """Decodes a request, or returns the `Refused` answer to send back if it is malformed."""
    try:
        return _requests.decode(body)
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        return Refused(error=f"expected a request: {', '.join(f'`{name}`' for name in NAMES)}")


def request(address: str, question: Request, timeout_s: float = ANSWER_TIMEOUT_S) -> Answer:
    """Sends a request to a node and returns its answer.

    Raises:
        TransportError: if the node is not running or does not answer in time.
        RemoteProtocolError: if the node refuses the request or its answer is malformed.
    """
    try:
        answer = _answers.decode(ask(address, encode(question), timeout_s))
    except msgspec.MsgspecError, UnicodeDecodeError, RecursionError:
        answer = Refused(error="the answer could not be decoded")
    if isinstance(answer, Refused):
        raise RemoteProtocolError(
            message=f"this command and the node did not understand each other: {answer.error}",
            hint="use the same version of p2pgan as the node",
            at=f"control socket `{address}`",
        )
    return answer


def status_answer(
    statistics: PeerMachineStatistics,
    *,
    pid: int,
    address: str,
    uptime_s: float,
    records_lost: int = 0,
    entrance: Entrance = OPEN,
) -> StatusAnswer:
    peers = statistics.peers
    return StatusAnswer(
        node=statistics.node,
        run=statistics.run,
        pid=pid,
        address=address,
        phase=statistics.phase,
        round=statistics.round,
        iterations=statistics.iterations,
        iterations_total=statistics.iterations_total,
        left_s=statistics.left_s,
        uptime_s=uptime_s,
        peers_ready=sum(peer.state == "ready" for peer in peers),
        peers=sum(peer.state not in GONE for peer in peers),
        sent=sum(peer.sent for peer in peers),
        received=sum(peer.received for peer in peers),
        dropped=sum(peer.dropped for peer in peers),
        dropped_reasons=dict(sum((Counter(peer.dropped_reasons) for peer in peers), Counter())),
        unacknowledged=statistics.unacknowledged,
        waiting=statistics.waiting,
        clock=statistics.clock,
        refusals=sum(statistics.refusals.values()),
        refusal_reasons=dict(statistics.refusals),
        malformed=statistics.malformed,
        save_problem=statistics.save_problem,
        records_lost=records_lost,
        is_paused=statistics.is_paused,
        is_degraded=statistics.is_degraded,
        **asdict(entrance),
        **_of_members(statistics.members),
    )


def _of_members(members: MemberStatistics | None) -> dict[str, Any]:
    if members is not None and members.active_view is not None:
        return {"active_view": members.active_view, "passive_view": members.passive_view}
    return {} if members is None else asdict(members)


def peers_answer(
    statistics: PeerMachineStatistics,
    entrance: Entrance = OPEN,
    ways: Mapping[str, LinkChanged] | None = None,
) -> PeersAnswer:
    rows = [_row(peer, entrance, (ways or {}).get(peer.peer)) for peer in statistics.peers]
    return PeersAnswer(node=statistics.node, peers=rows)


def scores_answer(statistics: PeerMachineStatistics, scorer: str = "") -> ScoresAnswer:
    scores = {} if statistics.scores is None else asdict(statistics.scores)
    # The other fields, such as a task's own metrics, are in the log.
    known = {name: scores[name] for name in ScoresAnswer.__struct_fields__ if name in scores}
    return ScoresAnswer(node=statistics.node, scorer=scorer, **known)


def event_of(wish: Wish) -> ev.Event:
    """Returns the state machine event that carries out a control request."""
    match wish:
        case PauseRequest():
            return ev.PauseRequested()
        case ResumeRequest():
            return ev.ResumeRequested()
        case CheckpointRequest():
            return ev.CheckpointRequested()
        case StopRequest():
            return ev.StopRequested(reason="stopped")


def _row(peer: PeerStatistics, entrance: Entrance, link: LinkChanged | None) -> PeerRow:
    ways = {} if link is None else msgspec.structs.asdict(link)
    return msgspec.convert({**asdict(peer), **ways, "is_encrypted": entrance.is_encrypted}, PeerRow)
