"""The settings of daemons, their membership protocol and the log."""

import math
from typing import Final, Literal

import msgspec

from p2pgan.config.values import check, check_least
from p2pgan.errors import ConfigError

PORT_MAX: Final = 65_535


class DaemonConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Daemons, also those in virtual time."""

    wait_s: float = 30.0
    """Wait for all neighbors before training starts without the missing."""
    drain_s: float = 5.0
    """Time that a stopping node gives transfers to finish."""
    final_wait_s: float = 60.0
    """Wait for unseen nodes before the last step. Connected nodes that still train are awaited,
    unless this is 0. A finished relay stays as long."""
    final_round_s: float = 0.5
    """Time between rounds of the last step."""
    chunk_bytes: int = 262_144
    """Size of a vector's frames; less on slow links. Large frames delay heartbeats until such a
    link is cut."""
    threads: int = 1
    """CPU threads for training."""
    checkpoint_every: int = 0
    """Rounds between a peer's checkpoints; 0: only at the end."""
    checkpoint_s: float = 60.0
    """Time without a checkpoint after which a peer saves at a round's end; 0: never. Not in virtual
    time."""
    stalled_s: float = 5.0
    """Time without progress in training until a node reports itself degraded; other work gets
    twelve times as long."""
    http: str = ""
    """`HOST:PORT` or local port for `/healthz`, `/readyz` and `/metrics`; empty: off. Under `p2pgan
    up` further nodes take the next ports."""
    tape_mb: float = 0.0
    """Size at which a node stops recording its tape, a file beside the log for `p2pgan logs
    replay`; 0: no tape. A busy node writes about 1 MB a minute."""

    readers: tuple[str, ...] = ()
    """Ids whose keys may fetch the log (`p2pgan logs fetch`); `*`: every admitted caller; empty:
    none. Logged losses reveal more of the data than networks do."""
    relays: int = 256
    """Most circuits relayed between neighbors that cannot call each other, two per pair; 0: off.
    The relay cannot read them."""

    def __post_init__(self) -> None:
        check(self.wait_s >= 0, "daemon.wait_s", "0 or more seconds", self.wait_s)
        check(self.drain_s >= 0, "daemon.drain_s", "0 or more seconds", self.drain_s)
        wait_s, round_s = self.final_wait_s, self.final_round_s
        check(0 <= wait_s < math.inf, "daemon.final_wait_s", "0 or more seconds", wait_s)
        check(0 < round_s < math.inf, "daemon.final_round_s", "more than 0 seconds", round_s)
        check(
            1024 <= self.chunk_bytes <= 524_288,
            "daemon.chunk_bytes",
            "1024 to 524288",
            self.chunk_bytes,
        )
        check_least("daemon.relays", self.relays, 0)
        check_least("daemon.threads", self.threads, 1)
        check_least("daemon.checkpoint_every", self.checkpoint_every, 0)
        save_s = self.checkpoint_s
        check(0 <= save_s < math.inf, "daemon.checkpoint_s", "0 or more seconds", save_s)
        if self.http:
            http_place(self.http)
        tape_mb = self.tape_mb
        check(0 <= tape_mb < math.inf, "daemon.tape_mb", "0 or more megabytes", tape_mb)
        check(self.stalled_s > 0, "daemon.stalled_s", "more than 0 seconds", self.stalled_s)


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


class MembershipConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Failure detection in gossip runs; coordinators use deadlines. Unset keys follow the
    preset."""

    preset: Literal["auto", "off", "local", "lan", "wan"] = "auto"
    """Timing for one machine (`local`), one site (`lan`) or several (`wan`). `auto`: `local` under
    `p2pgan up`, `lan` for other daemons, `off` in virtual time."""
    probe_s: float | None = None
    """Time between a node's probes, each to another neighbor."""
    timeout_s: float | None = None
    """Timeout of a probe; later the answers' median plus a multiple of their spread, if longer."""
    helpers: int | None = None
    """Members asked to probe a silent one."""
    suspicion: float | None = None
    """Probe intervals that a suspect has to refute, times max(1, log₁₀ members); up to six times as
    many while unconfirmed."""
    rumor_s: float | None = None
    """Time between messages with news alone; probes carry news too."""
    mend: bool = True
    """Connect the neighbors of a lost member."""
    joins: bool = True
    """Admit members that the overlay file lacks."""
    views: Literal["auto", "table", "partial"] = "auto"
    """`table`: every node knows all members. `partial`: each knows a few (HyParView), and the
    overlay gives only its first neighbors. `auto`: `partial` above 1,000 nodes, if all other
    settings go with it. The same at all nodes."""
    active: int = 5
    """Most neighbors under partial views."""
    passive: int = 30
    """Most members known besides, from which lost neighbors are replaced."""

    def __post_init__(self) -> None:
        for name in ("probe_s", "timeout_s", "suspicion", "rumor_s"):
            value = getattr(self, name)
            ok = value is None or 0 < value < math.inf
            check(ok, f"membership.{name}", "more than 0", value)
        if self.helpers is not None:
            check_least("membership.helpers", self.helpers, 0)
        for name, (least, most) in VIEW_SIZES.items():
            size = getattr(self, name)
            check(least <= size <= most, f"membership.{name}", f"{least} to {most} members", size)


class LogConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The log of a run."""

    part_bytes: int = 67_108_864
    """Size at which a new part begins and the old is compressed to about a tenth; 0: never."""

    def __post_init__(self) -> None:
        check_least("log.part_bytes", self.part_bytes, 0)
