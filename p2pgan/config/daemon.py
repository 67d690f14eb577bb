"""The settings of daemons, their membership protocol and the log."""

from typing import Annotated, Final, Literal

from p2pgan.config.values import AMOUNT, COUNT, IF_SET, POSITIVE, SOME, Range, Table, between
from p2pgan.errors import ConfigError

PORT_MAX: Final = 65_535

# Both accept `inf`.
_WAIT: Final = Range("0 or more seconds", lambda value: value >= 0)
_PATIENCE: Final = Range("more than 0 seconds", lambda value: value > 0)


class DaemonConfig(Table, frozen=True, kw_only=True):
    """Settings of daemons: nodes that run as separate processes, or in virtual time."""

    wait_s: Annotated[float, _WAIT] = 30.0
    """Seconds to wait for all neighbors before training starts without the missing ones."""
    start_wait_s: Annotated[float, _WAIT, IF_SET] = 0.0
    """Seconds that the nodes of a new run wait until all of them are ready, so that they begin
    together; 0: only `daemon.wait_s` applies. With a group file, or an overlay of several hosts, a
    new daemon takes 4200, unless you set `daemon.wait_s`. It ends once any neighbor has begun."""
    drain_s: Annotated[float, _WAIT] = 5.0
    """Seconds that a stopping node waits for its transfers to finish."""
    final_wait_s: Annotated[float, AMOUNT] = 60.0
    """Seconds to wait for absent nodes before the averaging or election that follows training
    (`final`); paired gossip waits only for those that it has met. Unless this is 0, a node also
    waits for connected nodes that are still training. A finished node that relays others' traffic
    stays up for the same time."""
    final_round_s: Annotated[float, POSITIVE] = 0.5
    """Seconds between the rounds of the averaging or election that follows training (`final`)."""
    chunk_bytes: Annotated[int, between(1024, 524_288)] = 262_144
    """Size in bytes of the chunks in which weights are sent. Lower it on slow links, where large
    chunks delay heartbeats until the connection is dropped."""
    threads: Annotated[int, SOME] = 1
    """CPU threads for training."""
    checkpoint_every: Annotated[int, COUNT] = 0
    """Rounds between a peer's checkpoints; 0: only at the end."""
    checkpoint_s: Annotated[float, AMOUNT] = 60.0
    """A peer saves a checkpoint at the end of a round once this many seconds have passed since the
    last one; 0: never. With `minutes`, it waits longer if saving would take over
    5 % of the time. Ignored in virtual time."""
    stalled_s: Annotated[float, _PATIENCE] = 5.0
    """Seconds without training progress after which a node reports itself as degraded. The first
    iterations, and work other than training, may take twelve times as long, and the last check of
    the generator 120 times."""
    http: str = ""
    """`HOST:PORT`, or a local port, that serves `/healthz`, `/readyz` and `/metrics`; empty: off.
    Under `p2pgan up`, the other nodes use the following ports."""
    tape_mb: Annotated[float, AMOUNT] = 0.0
    """Size limit in MB of the recording of a node's protocol events that `p2pgan logs replay`
    reads; 0: no recording. A busy node writes about 1 MB a minute."""

    may_differ: Annotated[tuple[str, ...], IF_SET] = ()
    """Settings or tables, such as `train.learning_rate_g`, in which this node's neighbors may
    differ from it on purpose. Both ends of a link need them."""
    inherit: Annotated[bool, IF_SET] = False
    """Whether a node that starts in an empty folder may take the result of a run that its neighbors
    have finished. It always catches up with a run that is still training."""
    readers: tuple[str, ...] = ()
    """Ids of the key holders who may fetch this node's log (`p2pgan logs fetch`); `*`: everyone who
    may connect; empty: nobody. Logged losses reveal more about the data than the networks do."""
    relays: Annotated[int, COUNT] = 256
    """Maximum number of connections that a node forwards for neighbors that cannot reach each other
    directly; each such pair needs two. 0: off. The forwarding node cannot read the traffic."""

    def _check(self) -> None:
        if self.http:
            http_place(self.http)


def http_place(address: str) -> tuple[str, int]:
    """Parses `daemon.http` into host and port. A bare port means 127.0.0.1.

    Raises:
        ConfigError: if the address is neither `HOST:PORT` nor a port.
    """
    host, colon, port = address.rpartition(":")
    is_port = port.isascii() and port.isdigit() and int(port) <= PORT_MAX
    if is_port and (host or not colon):
        return host.strip("[]") or "127.0.0.1", int(port)
    raise ConfigError(
        expected="`HOST:PORT` such as `127.0.0.1:9464`, or a port",
        got=f"`{address}`",
        at="daemon.http",
        hint="use `0.0.0.0:PORT` to listen on all interfaces",
    )


TABLE_NODES_MAX = 1_000
"""The largest overlay in which `membership.views=auto` keeps a table of all members."""

VIEW_SIZES = {"active": (3, 32), "passive": (1, 256)}
"""Allowed sizes of partial views. With only two neighbors per node, overlays split into rings."""


class MembershipConfig(Table, frozen=True, kw_only=True):
    """How gossip nodes detect failed members and admit new ones. Unset timing keys take their
    values from `membership.preset`. Runs with a coordinator use its deadlines instead."""

    preset: Literal["auto", "off", "local", "lan", "wan"] = "auto"
    """Timing for one machine (`local`), one site (`lan`) or several (`wan`). `auto`: `local` under
    `p2pgan up`, `lan` for other daemons, `off` in virtual time. With a group file, or an overlay of
    several hosts, a new daemon takes `wan`."""
    probe_s: Annotated[float | None, POSITIVE] = None
    """Seconds between the pings (probes) with which a node checks its neighbors, one at a time."""
    timeout_s: Annotated[float | None, POSITIVE] = None
    """Timeout of a probe, in seconds. It grows to the median response time plus a multiple of the
    spread, if that is longer."""
    helpers: Annotated[int | None, COUNT] = None
    """Number of other members that are asked to probe a member that does not answer."""
    suspicion: Annotated[float | None, POSITIVE] = None
    """Time that a suspected member has to show that it is alive, in probe intervals times max(1,
    log₁₀ members). It gets up to six times as long while no other member confirms the suspicion."""
    rumor_s: Annotated[float | None, POSITIVE] = None
    """Seconds between messages that only carry membership updates. Probes carry updates too."""
    mend: bool = True
    """Repair the overlay by connecting the neighbors of a lost member."""
    joins: bool = True
    """Admit new members that are not in the overlay file."""
    views: Annotated[Literal["auto", "table", "partial"], IF_SET] = "auto"
    """`table`: every node knows all members. `partial`: every node knows a few (HyParView), and the
    overlay only gives its initial neighbors. `auto`: `partial` above 1,000 nodes, if the other
    settings allow it. All nodes need the same value.
    """
    active: Annotated[int, between(*VIEW_SIZES["active"]), IF_SET] = 5
    """Maximum number of neighbors of a node, with `membership.views=partial`."""
    passive: Annotated[int, between(*VIEW_SIZES["passive"]), IF_SET] = 30
    """Maximum number of other members that a node remembers as replacements for lost neighbors,
    with `membership.views=partial`."""


class LogConfig(Table, frozen=True, kw_only=True):
    """How a run's event log is split into files."""

    part_bytes: Annotated[int, COUNT] = 67_108_864
    """Size in bytes at which the log starts a new file and compresses the old one to about a tenth;
    0: never."""
