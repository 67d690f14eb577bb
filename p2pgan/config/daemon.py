"""The settings of daemons, their membership protocol and the log."""

from typing import Annotated, Final, Literal

from p2pgan.config.values import AMOUNT, COUNT, LATER, POSITIVE, SOME, Range, Table, between
from p2pgan.errors import ConfigError

PORT_MAX: Final = 65_535

# Both accept `inf`.
_WAIT: Final = Range("0 or more seconds", lambda value: value >= 0)
_PATIENCE: Final = Range("more than 0 seconds", lambda value: value > 0)


class DaemonConfig(Table, frozen=True, kw_only=True):
    """Daemons, also those in virtual time."""

    wait_s: Annotated[float, _WAIT] = 30.0
    """Wait for all neighbors before training starts without the missing."""
    drain_s: Annotated[float, _WAIT] = 5.0
    """Time that a stopping node gives transfers to finish."""
    final_wait_s: Annotated[float, AMOUNT] = 60.0
    """Wait for unseen nodes before the last step. Connected nodes that still train are awaited,
    unless this is 0. A finished relay stays as long."""
    final_round_s: Annotated[float, POSITIVE] = 0.5
    """Time between rounds of the last step."""
    chunk_bytes: Annotated[int, between(1024, 524_288)] = 262_144
    """Size of a vector's frames; less on slow links. Large frames delay heartbeats until such a
    link is cut."""
    threads: Annotated[int, SOME] = 1
    """CPU threads for training. A new run of a large model takes all that the machine has."""
    checkpoint_every: Annotated[int, COUNT] = 0
    """Rounds between a peer's checkpoints; 0: only at the end."""
    checkpoint_s: Annotated[float, AMOUNT] = 60.0
    """Time without a checkpoint after which a peer saves at a round's end; 0: never. Not in virtual
    time."""
    stalled_s: Annotated[float, _PATIENCE] = 5.0
    """Time without progress in training until a node reports itself degraded; other work gets
    twelve times as long."""
    http: str = ""
    """`HOST:PORT` or local port for `/healthz`, `/readyz` and `/metrics`; empty: off. Under `p2pgan
    up` further nodes take the next ports."""
    tape_mb: Annotated[float, AMOUNT] = 0.0
    """Size at which a node stops recording its tape, a file beside the log for `p2pgan logs
    replay`; 0: no tape. A busy node writes about 1 MB a minute."""

    readers: tuple[str, ...] = ()
    """Ids whose keys may fetch the log (`p2pgan logs fetch`); `*`: every admitted caller; empty:
    none. Logged losses reveal more of the data than networks do."""
    relays: Annotated[int, COUNT] = 256
    """Most circuits relayed between neighbors that cannot call each other, two per pair; 0: off.
    The relay cannot read them."""

    def _check(self) -> None:
        if self.http:
            http_place(self.http)


def http_place(address: str) -> tuple[str, int]:
    """Host and port of `daemon.http`; a port alone is for this machine.

    Raises:
        ConfigError: if it is neither.
    """
    host, colon, port = address.rpartition(":")
    is_port = port.isascii() and port.isdigit() and int(port) <= PORT_MAX
    if is_port and (host or not colon):
        return host.strip("[]") or "127.0.0.1", int(port)
    raise ConfigError(
        expected="`HOST:PORT` such as `127.0.0.1:9464`, or a port",
        got=f"`{address}`",
        at="daemon.http",
        hint="`0.0.0.0:PORT` listens on all interfaces",
    )


Preset = Literal["local", "lan", "wan"]


TABLE_NODES_MAX = 1_000
"""The largest overlay in which `membership.views=auto` keeps a table of all members."""

VIEW_SIZES = {"active": (3, 32), "passive": (1, 256)}
"""Bounds of partial views. Overlays of two neighbors each fall apart into rings."""


class MembershipConfig(Table, frozen=True, kw_only=True):
    """Failure detection in gossip runs; coordinators use deadlines. Unset keys follow the
    preset."""

    preset: Literal["auto", "off", "local", "lan", "wan"] = "auto"
    """Timing for one machine (`local`), one site (`lan`) or several (`wan`). `auto`: `local` under
    `p2pgan up`, `lan` for other daemons, `off` in virtual time."""
    probe_s: Annotated[float | None, POSITIVE] = None
    """Time between a node's probes, each to another neighbor."""
    timeout_s: Annotated[float | None, POSITIVE] = None
    """Timeout of a probe; later the answers' median plus a multiple of their spread, if longer."""
    helpers: Annotated[int | None, COUNT] = None
    """Members asked to probe a silent one."""
    suspicion: Annotated[float | None, POSITIVE] = None
    """Probe intervals that a suspect has to refute, times max(1, log₁₀ members); up to six times as
    many while unconfirmed."""
    rumor_s: Annotated[float | None, POSITIVE] = None
    """Time between messages with news alone; probes carry news too."""
    mend: bool = True
    """Connect the neighbors of a lost member."""
    joins: bool = True
    """Admit members that the overlay file lacks."""
    views: Annotated[Literal["auto", "table", "partial"], LATER] = "auto"
    """`table`: every node knows all members. `partial`: each knows a few (HyParView), and the
    overlay gives only its first neighbors. `auto`: `partial` above 1,000 nodes, if all other
    settings go with it. The same at all nodes."""
    active: Annotated[int, between(*VIEW_SIZES["active"]), LATER] = 5
    """Most neighbors under partial views."""
    passive: Annotated[int, between(*VIEW_SIZES["passive"]), LATER] = 30
    """Most members known besides, from which lost neighbors are replaced."""


class LogConfig(Table, frozen=True, kw_only=True):
    """The log of a run."""

    part_bytes: Annotated[int, COUNT] = 67_108_864
    """Size at which a new part begins and the old is compressed to about a tenth; 0: never."""
