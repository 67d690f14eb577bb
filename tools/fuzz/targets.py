"""The fuzz targets. Each catches the errors that its parser may raise; any other is a bug."""

import math
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from io import BytesIO
from pathlib import Path
from typing import Any, Final

import torch

from p2pgan.compression.formats import ANY_SIGN, Codec
from p2pgan.config.toml import config_from, tables_of, to_tables
from p2pgan.daemon import control
from p2pgan.daemon.http import HealthServer
from p2pgan.daemon.joining import grown, newcomer, settings_of
from p2pgan.daemon.network.keys import AUTHORIZED, Keyring
from p2pgan.errors import OverlayError, P2PGanError, RemoteProtocolError
from p2pgan.gan.checkpoint import Checkpoint, encode, load
from p2pgan.gan.layers import Linear
from p2pgan.gan.model import Model, Network
from p2pgan.node.md_payloads import Payloads
from p2pgan.node.saving import Resumption, set_positions
from p2pgan.node.vectors import read as read_network
from p2pgan.node.vectors import written
from p2pgan.node.wire import Tallies, is_finite, received
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay, assemble
from p2pgan.protocol import frames as wire
from p2pgan.protocol.checkpoints import PeerState, decoded
from p2pgan.protocol.links.charter import read as read_charter
from p2pgan.protocol.messages import PROTOCOL_VERSION, Inquire, Invitation
from p2pgan.record.reader import read as read_log
from p2pgan.seeds import stream
from p2pgan.text.decoding import decode
from tools.fuzz import dialogue, samples
from tools.fuzz.mutation import JSON, MSGPACK, Form

LONGEST_ERROR: Final = 4096
"""The limit for an error's text, which may quote only a part of the input."""

CPU: Final = torch.device("cpu")


@dataclass(frozen=True, kw_only=True)
class Target:
    """A parser or machine under test."""

    run: Callable[[bytes], None]
    """Must return for any input."""
    samples: Callable[[], Sequence[bytes]]
    """Valid inputs."""
    form: Form | None = None
    """The structure of the samples, for mutations by value."""


# -- what peers send -------------------------------------------------------------------------------


def frames(data: bytes) -> None:
    """Raw frames."""
    middle = len(data) // 2
    received(b"route", ([data], [data[:middle], data[middle:]], [data] * 3)[middle % 3], Tallies())


def message(data: bytes) -> None:
    """A header with a valid checksum. A decoded message must survive a round trip."""
    payload = b"1234" if b"\xa5chunk" in data else b""
    try:
        found, _ = wire.decode([wire.sealed(data), payload] if payload else [wire.sealed(data)])
    except RemoteProtocolError:
        return
    assert wire.decode(wire.encode(found, payload)) == (found, payload), "it changes on its way"


def payload(data: bytes, *, classes: int, share: float) -> None:
    """MD-GAN's batches and feedback, finite and of the right size, as after the gate."""
    layout = Payloads((2, 1, 2, 3), classes, share)
    if not is_finite(data):
        return
    for size, reads in (
        (layout.batches_bytes, lambda data, device: layout.batches([data], device)),
        (layout.feedback_bytes, layout.received),
    ):
        whole = (data * math.ceil(size / max(1, len(data))))[:size].ljust(size, b"\0")
        if is_finite(whole):
            _tried(reads, whole, CPU, kinds=RemoteProtocolError)


def network(data: bytes) -> None:
    """A network of the right size in every format. A finite result must encode again."""
    for name in ANY_SIGN:
        codec = Codec.of(name, 130, 131, False, [(3, 40), (10, 1)])
        whole = (data * math.ceil(codec.bytes / max(1, len(data))))[: codec.bytes]
        found = read_network(codec, whole.ljust(codec.bytes, b"\0"))
        assert found.shape == (codec.values,), "values that are missing"
        if found.isfinite().all():
            again = read_network(codec, written(codec.encode(found[None])))
            assert again.isfinite().all(), "numbers that get lost"


def charter(data: bytes) -> None:
    """What a member tells a newcomer of the run."""

    def told(asked: Inquire) -> Invitation:
        return Invitation(
            clock=0, protocol=PROTOCOL_VERSION, digest=b"", part=asked.part, parts=1, data=data
        )

    def come() -> None:
        found = read_charter(told)
        config_from(settings_of(found), at="charter")
        grown(newcomer(found, "me"))

    _tried(come)


# -- what users and other programs write -----------------------------------------------------------


def overlay(data: bytes, *, form: str) -> None:
    """An overlay's file; what can be read can be written, and read again."""
    parse = overlay_files.FORMATS[form].parse
    assert parse is not None, "a format that is read"
    graph = _tried(lambda: parse(decode(data, "file", OverlayError), "file"))
    found = graph and _tried(lambda: Overlay("found", assemble(graph, "file")))
    if found:
        again = overlay_files.from_node_link(overlay_files.to_node_link(found))
        assert again.nodes == found.nodes, "nodes that get lost"


def configuration(data: bytes) -> None:
    """A configuration file; what can be read can be written, and is the same again."""
    text = data.decode(errors="replace")
    found = _tried(lambda: config_from(tables_of(text, "file"), at="file"))
    if found:
        assert config_from(to_tables(found), at="again") == found, "settings that change"


def keys(data: bytes) -> None:
    """Key files: a node's own, and that of another one."""
    folder = Path(_folder().name) / "keys"
    (folder / AUTHORIZED).mkdir(parents=True, exist_ok=True)
    for path in (folder / "A.key_secret", folder / AUTHORIZED / "B.key"):
        path.write_bytes(data)
        path.chmod(0o600)
    ring = _tried(Keyring, folder, "A")
    if ring:
        assert ring.node_of(ring.own.public) == "A", "a key that belongs to another node"


def question(data: bytes) -> None:
    """What a node is asked over its control socket."""
    asked = control.decode_request(data)
    if isinstance(asked, control.Wish):
        control.event_of(asked)
    control.encode(asked)


def log(data: bytes) -> None:
    """A log; every record can be told again."""

    def read() -> None:
        for record in read_log(_file(data)):
            record.to_dict()

    _tried(read)


def http(data: bytes) -> None:
    """A request for health and metrics; no answer tells of an error of ours."""
    reader = _Reader(data)
    server = _http()._server
    server.RequestHandlerClass(reader, ("127.0.0.1", 1), server)
    assert b" 500 " not in reader.heard[:32], reader.heard.decode(errors="replace")


# -- what we have written ourselves, and a disk may have spoiled -----------------------------------


def checkpoint(data: bytes) -> None:
    """A checkpoint's file."""
    _tried(load, _file(data), TINY)


def state(data: bytes) -> None:
    """What a checkpoint holds beside the networks."""

    def resume() -> None:
        found = Resumption.of(Path("file"), Checkpoint(**_SAVED, state=data))
        decoded(found.sealed.machine, PeerState)
        set_positions([stream(0, "A", "draws"), stream(0, "A", "judges")], found.sealed.draws)

    _tried(resume)


TINY: Final = Model(
    name="tiny",
    latent=1,
    image_shape=(1, 1, 1),
    classes=0,
    generator=Network((Linear(1, 1),)),
    discriminator=Network((Linear(1, 1),)),
    batch_size=1,
    learning_rate=0.1,
)

_SAVED: Final[Mapping[str, Any]] = {
    "vectors": {"G": torch.ones(2), "D": torch.ones(2)},
    "run": "run",
    "node": "A",
    "iterations": 3,
}


def _checkpoints() -> Sequence[bytes]:
    kept = {"G.moments": torch.ones(4)}
    return [encode(Checkpoint(**_SAVED, kept=kept, state=samples.states()[0]), TINY)]


# -- all together ----------------------------------------------------------------------------------


def machine(data: bytes, *, kind: str) -> None:
    """A conversation with a machine."""
    try:
        script = MSGPACK.read(data)
    except ValueError, RecursionError:
        return
    if isinstance(script, list):
        dialogue.play(kind, script)


def _machine(kind: str) -> Target:
    peers = dialogue.KINDS[kind]().neighbors
    return Target(
        run=partial(machine, kind=kind),
        samples=partial(samples.scripts, kind, peers),
        form=MSGPACK,
    )


def _overlay(form: str) -> Target:
    return Target(
        run=partial(overlay, form=form),
        samples=partial(samples.overlays, form),
        form=JSON if form == "json" else None,
    )


def _words() -> Sequence[bytes]:
    return [torch.arange(1.0, 13.0).numpy().tobytes(), bytes(48)]


TARGETS: Final[Mapping[str, Target]] = {
    "frames": Target(run=frames, samples=samples.messages),
    "message": Target(run=message, samples=samples.messages, form=MSGPACK),
    "payload": Target(run=partial(payload, classes=3, share=1.0), samples=_words),
    "network": Target(run=network, samples=_words),
    "sparse-payload": Target(run=partial(payload, classes=0, share=0.5), samples=_words),
    "charter": Target(run=charter, samples=samples.charters, form=MSGPACK),
    **{f"overlay-{form}": _overlay(form) for form in ("json", "graphml", "gexf", "edges")},
    "configuration": Target(run=configuration, samples=samples.configurations),
    "keys": Target(run=keys, samples=samples.key_files),
    "question": Target(run=question, samples=samples.questions, form=JSON),
    "log": Target(run=log, samples=samples.logs),
    "http": Target(run=http, samples=samples.http_requests),
    "checkpoint": Target(run=checkpoint, samples=_checkpoints),
    "state": Target(run=state, samples=samples.states, form=MSGPACK),
    **{f"machine-{kind}": _machine(kind) for kind in dialogue.KINDS},
}
"""By the name that the command line takes."""


def _tried(reads: Callable[..., Any], *given: Any, kinds: type[P2PGanError] = P2PGanError) -> Any:
    """The parser's result, or `None` after a short, readable error of p2pgan."""
    try:
        return reads(*given)
    except kinds as error:
        if len(str(error)) > LONGEST_ERROR:
            raise AssertionError("an error that floods the terminal") from error
        return None


@cache
def _folder() -> tempfile.TemporaryDirectory[str]:
    return tempfile.TemporaryDirectory(prefix="p2pgan-fuzz-")


def _file(data: bytes) -> Path:
    path = Path(_folder().name) / "file"
    path.write_bytes(data)
    return path


@cache
def _http() -> HealthServer:
    return HealthServer("0")


class _Reader:
    """A connection that has said everything, and takes the answer."""

    def __init__(self, said: bytes) -> None:
        self._said = BytesIO(said)
        self.heard = b""

    def makefile(self, *how: object) -> BytesIO:
        del how
        return self._said

    def sendall(self, data: bytes) -> None:
        self.heard += data
