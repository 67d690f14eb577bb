"""The checks of `p2pgan doctor`: this machine, a node's address and its neighbors.

Each check yields a `CheckResult`. Findings are advice and never stop a node.
"""

import os
import platform
import shutil
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path
from typing import Final, Literal
from urllib.parse import urlsplit

from p2pgan.daemon import control_socket
from p2pgan.daemon.network.client import HandshakeResult, greeting_of, numeric, welcome_of
from p2pgan.daemon.network.keys import Keyring, visitor_keys
from p2pgan.daemon.network.sockets import CurveKeys, capabilities
from p2pgan.daemon.network.transport import Transport
from p2pgan.data.benchmarks.download import verify
from p2pgan.data.datasets import DATASETS
from p2pgan.errors import TransportError
from p2pgan.overlay.addresses import host_of
from p2pgan.overlay.graph import Overlay
from p2pgan.system import limits
from p2pgan.system.local_sockets import has_unix_sockets

TESTED: Final[Mapping[str, str]] = {
    "python": "3.14",
    "torch": "2.16.0",
    "pyzmq": "27.3.0",
    "libzmq": "4.3.5",
}
"""Oldest versions that all tests were run with; older ones may work."""

FILES: Final = 64
FILES_PER_NEIGHBOR: Final = 16
"""Generous estimates of the file descriptors that a node needs.

`FILES` covers the log, the sockets and the event loop. Each neighbor needs a connection in each
direction and a monitor, and as many again while it reconnects.
"""

FREE_BYTES: Final = 1 << 30
"""Recommended free disk space. It far exceeds a log and two checkpoints, since runs pile up."""

_MEMORY_BYTES: Final = 1 << 30
"""Recommended free memory."""

PROBE_BYTES: Final = 8 << 20
"""Size of the test write, about that of a checkpoint of the MNIST MLP."""

SLOW_WRITE_S: Final = 1.0
"""A test write that takes longer causes a warning, since saving would slow the training."""

SHUT: Final[Mapping[HandshakeResult, str]] = {
    "welcome": "",
    "unknown_key": "it does not know this node's key",
    "unlike": "only one of the two nodes uses keys",
    "other_key": "its key differs from the public key stored here",
    "silent": "it does not answer the handshake",
}
"""The message for each handshake result; empty for success."""

Verdict = Literal["ok", "warning", "failed"]


@dataclass(frozen=True, kw_only=True)
class CheckResult:
    check: str
    verdict: Verdict
    found: str
    hint: str = ""


def machine(out: Path, data_dir: Path, neighbors: int) -> Iterator[CheckResult]:
    """Checks whether this computer can run a node, and yields one finding per check.

    The checks cover library versions, socket support, processors, memory, the limit of open files,
    the disk and the downloaded data sets.

    Args:
        out: the folder to which runs are written; it need not exist yet.
        neighbors: the number of neighbors that the node will have.
    """
    yield from _versions()
    yield from _sockets()
    yield CheckResult(check="processors", verdict="ok", found=f"{limits.usable_cores()} usable")
    if (free := limits.free_memory()) is not None:
        found = f"{free / 2**30:.1f} GiB free"
        hint = "close other programs, or raise the container's or job's limit"
        yield _judged("memory", free >= _MEMORY_BYTES, found, hint, "warning")
    yield _files(neighbors)
    yield _disk(out)
    yield _data(data_dir)


def _versions() -> Iterator[CheckResult]:
    have = {"python": platform.python_version(), "libzmq": capabilities().libzmq}
    for name, tested in TESTED.items():
        found, hint = have.get(name) or version(name), f"tests were run with {tested} and later"
        yield _judged(name, _numbers(found) >= _numbers(tested), found, hint, "warning")


def _numbers(text: str) -> tuple[int, ...]:
    """Converts a version such as `2.13.0+cpu` to a tuple of numbers for comparison."""
    plain = text.partition("+")[0].split(".")
    return tuple(int(part) for part in plain if part.isdigit())


def _sockets() -> Iterator[CheckResult]:
    able = capabilities()
    hint = "install the pyzmq wheel from PyPI"
    if has_unix_sockets():
        found = "supported" if able.has_ipc else "missing in libzmq"
        yield _judged("ipc", able.has_ipc, found, hint)
    yield _judged(
        "curve", able.has_curve, "supported" if able.has_curve else "missing in libzmq", hint
    )
    try:
        found = str(Path(control_socket.path_of(control_socket.new_address())).parent)
    except TransportError as error:
        yield CheckResult(
            check="control folder", verdict="failed", found=error.got, hint=error.hint
        )
    else:
        yield CheckResult(check="control folder", verdict="ok", found=found)


def _files(neighbors: int) -> CheckResult:
    """Checks that the hard limit on open files suffices for a node with this many neighbors."""
    _, most = limits.open_files()
    needed = FILES + FILES_PER_NEIGHBOR * neighbors
    return _judged(
        "open files",
        most >= needed,
        f"{most} allowed, {needed} needed for {neighbors} neighbors",
        f"run `ulimit -H -n {needed}` as root, or set LimitNOFILE={needed} in the systemd unit",
    )


def _disk(out: Path) -> CheckResult:
    """Checks the free space at `out`, and how long a checkpoint-sized write takes there."""
    folder = next(path for path in (out, *out.absolute().parents) if path.is_dir())
    try:
        free = shutil.disk_usage(folder).free
        took_s = _write_s(folder)
    except OSError as error:
        return CheckResult(
            check="disk", verdict="failed", found=f"`{folder}`: {error.strerror or error}",
            hint="choose another directory with `--out`",
        )  # fmt: skip
    found = f"`{folder}`: {free / 2**30:.1f} GiB free, 8 MiB written in {1000 * took_s:.0f} ms"
    is_fine = free >= FREE_BYTES and took_s <= SLOW_WRITE_S
    hint = "free some space, or choose another directory with `--out`"
    return _judged("disk", is_fine, found, hint, "warning")


def _write_s(folder: Path) -> float:
    with tempfile.NamedTemporaryFile(dir=folder, prefix=".doctor-") as file:
        begun_s = time.monotonic()
        file.write(bytes(PROBE_BYTES))
        file.flush()
        os.fsync(file.fileno())
        return time.monotonic() - begun_s


def _data(data_dir: Path) -> CheckResult:
    states = [verify(name, data_dir) for name in DATASETS]
    is_fine = all(state.state != "corrupt" for state in states)
    found = ", ".join(f"{state.name}: {state.state}" for state in states)
    return _judged(
        "data sets", is_fine, found, "`p2pgan data list` says what is damaged", "warning"
    )


# -- a node and its neighbors ----------------------------------------------------------------------


@dataclass(frozen=True, kw_only=True)
class CheckedNode:
    """The address, keys and neighbors of the node whose setup `p2pgan doctor` checks."""

    node: str
    address: str | None
    neighbors: Mapping[str, str | None]
    keys: Keyring | None = None

    @classmethod
    def of(
        cls,
        overlay: Overlay,
        node: str,
        keys: Path | None = None,
        say: Callable[[str], None] = lambda line: None,
    ) -> CheckedNode:
        """Reads a node's address and neighbors from the overlay, and its keys from a folder.

        Args:
            keys: the folder with the key files; `None` if the run uses no keys.
            say: receives warnings about key files.

        Raises:
            OverlayError: if the overlay has no such node.
            ConfigError: if the folder holds no key pair of the node.
        """
        return cls(
            node=node,
            address=overlay.address(node),
            neighbors={peer: overlay.address(peer) for peer in overlay.neighbors(node)},
            keys=None if keys is None else Keyring(keys, node, overlay.public_keys, say),
        )


def keys(place: CheckedNode | None) -> CheckResult:
    """Checks that the node has the public keys of all its neighbors."""
    if place is None or place.keys is None:
        return CheckResult(
            check="keys", verdict="warning", found="none",
            hint="create them with `p2pgan keys new`; without keys, only local nodes can connect",
        )  # fmt: skip
    missing = [peer for peer in place.neighbors if place.keys.key_of(peer) is None]
    found = f"found for all {len(place.neighbors)} neighbors"
    found = f"missing for {', '.join(missing)}" if missing else found
    hint = f"put their public keys into {place.keys.folder}"
    return _judged("keys", not missing, found, hint, "warning")


def stand_in(place: CheckedNode) -> tuple[CheckResult, Transport | None]:
    """Checks the node's address by trying to listen at it in place of the node.

    Returns:
        The finding, and the listening transport. The transport is `None` if the address could not
            be bound, for example because the real node is running.
    """
    check = f"address of {place.node}"
    if place.address is None:
        return CheckResult(check=check, verdict="failed", found="not in the overlay"), None
    remarks: list[str] = []
    try:
        transport = Transport(place.address, {}, say=remarks.append, keys=place.keys)
    except TransportError as error:
        problem = reach(place.address, 1.0)
        if problem:
            return CheckResult(check=check, verdict="failed", found=str(error)), None
        found = f"{place.address}: a node answers there"
        return CheckResult(check=check, verdict="ok", found=found), None
    if remarks:
        found = remarks[0].removeprefix("warning: ")
        return CheckResult(check=check, verdict="warning", found=found), transport
    return CheckResult(
        check=check, verdict="ok", found=f"{transport.address} can be bound"
    ), transport


@contextmanager
def attended(transport: Transport | None) -> Iterator[None]:
    """Answers connection attempts on `transport` in a thread while the context is active.

    This lets neighbors test their connections and keys before the real node runs. The transport is
    closed on exit. With `None`, nothing happens.
    """
    is_over = threading.Event()

    def attend(stand_in: Transport) -> None:
        while not is_over.is_set():
            stand_in.poll(1.0)
        stand_in.close(0)

    if transport is None:
        yield
        return
    thread = threading.Thread(target=attend, args=(transport,), name="stand-in")
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        transport.wake()
        thread.join()


def neighbor(place: CheckedNode, peer: str, timeout_s: float) -> CheckResult:
    """Checks that the neighbor `peer` can be reached and accepts this node's handshake.

    No answer is only a warning, since the neighbor may not have been started yet.
    """
    address = place.neighbors[peer]
    check = f"neighbor {peer}"
    if address is None:
        return CheckResult(check=check, verdict="failed", found="no address in the overlay")
    if problem := reach(address, timeout_s):
        hint = (
            "start it, or run `p2pgan doctor --listen` on its machine; "
            "if it is behind a firewall, it must be able to connect to this node"
        )
    else:
        problem, hint = (
            _shut(place, peer, address, timeout_s),
            "compare the key files of both nodes",
        )
    return _judged(check, not problem, f"{address}: {problem or 'reachable'}", hint, "warning")


def _shut(place: CheckedNode, peer: str, address: str, timeout_s: float) -> str:
    """Returns the reason why the handshake with a reachable neighbor fails, or an empty string."""
    keys = place.keys
    if keys is None:
        welcome = welcome_of(address, timeout_s, None)
        keys = visitor_keys(address) if welcome == "unlike" else None  # it may have made its own
        if keys is None or keys.key_of(peer) is None:
            return SHUT[welcome]
    if (theirs := keys.key_of(peer)) is None:
        return "its public key is missing here"
    return SHUT[welcome_of(address, timeout_s, CurveKeys(keys.own, theirs))]


def reach(address: str, timeout_s: float) -> str:
    """Returns the reason why no node answers at a `tcp://` address, or an empty string."""
    try:
        parts = urlsplit(address)
        host, port = parts.hostname, parts.port
    except ValueError:
        host = port = None
    if not address.startswith("tcp://") or host is None or port is None:
        return "the address is not of the form `tcp://HOST:PORT`"
    try:
        greeting = greeting_of(host_of(numeric(address, timeout_s)) or host, port, timeout_s)
    except TransportError as error:
        return error.got
    except TimeoutError:
        return f"no answer within {timeout_s:g} s"
    except OSError as error:
        return (error.strerror or str(error)).lower()
    return "" if greeting else "something else listens there"


def _judged(
    check: str, is_fine: bool, found: str, hint: str, fault: Verdict = "failed"
) -> CheckResult:
    """Returns a finding that is `ok`, or else a `fault` with its hint."""
    if is_fine:
        return CheckResult(check=check, verdict="ok", found=found)
    return CheckResult(check=check, verdict=fault, found=found, hint=hint)
