"""The errors that p2pgan raises for bad options, files, messages, peers and disks.

    P2PGanError
    ├── ConfigError           an option, a configuration file, an environment variable
    ├── OverlayError          a graph that cannot serve as an overlay, or its file
    ├── DataError             a data set that is missing, corrupt or too small
    ├── ProtocolError
    │   ├── LocalProtocolError    this node misused a state machine
    │   └── RemoteProtocolError   a peer broke the protocol
    ├── TransportError        an address that cannot be bound, reached or read
    ├── RankLostError         another process of a simulation has exited or stopped answering
    ├── RecordError           a log or run directory that cannot be read or written
    ├── CheckpointError       saved weights that are missing, corrupt or of another model
    └── CheckFailed           an invariant was violated in virtual time or a replay

Each message is one line that says what happened, where, and what to do. The command line prints it
as it is, and exits with status 1. It names settings by their options, which every command that
takes settings accepts. In Python, a note beneath it names the arguments. `assert` is reserved for
bugs in p2pgan.
"""

import difflib
import errno
import re
from collections.abc import Iterable
from functools import partial
from typing import Final, Self

from p2pgan.text.escaping import printable

_AS_NAMED: Final = (
    *("algorithm", "nodes", "overlay", "allow_disconnected", "dataset", "masks", "partition"),
    *("model", "iterations", "minutes", "exchange_every", "exchange_epochs", "batch_size"),
    *("final", "seed", "device", "keys"),
)
OPTION_KEYS: Final = {f"--{key.replace('_', '-')}": key for key in _AS_NAMED} | {
    "--from": "start_from",
    "--labels": "site.labels",
    "-i": "iterations",
}
"""The options of a run, each with the key of its setting."""

_OPTION: Final = re.compile(r"(?<![^\s`(])(?:--set '?([a-z_.]+)=|(--?[a-z-]+))")


class P2PGanError(Exception):
    """Base class of all errors that a user can cause and fix.

    Args:
        expected: a description of valid values, to follow the word "expected".
        got: the value that was given instead, with literals in backticks.
        at: the place: a file and position, an option, a peer and round.
        hint: what to do about it; empty when the rest already says it.
        message: what happened, where "expected X, got Y" would not say it well.
    """

    def __init__(
        self, *, at: str, expected: str = "", got: str = "", hint: str = "", message: str = ""
    ) -> None:
        self.expected, self.got, self.at, self.hint = expected, got, at, hint
        self.message = message
        super().__init__(expected, got, at, hint)

    def __str__(self) -> str:
        line = self.message or f"expected {self.expected}, got {self.got}"
        line += f" - at {self.at}" if self.at else ""
        return printable(f"{line} (hint: {self.hint})" if self.hint else line)

    def __reduce__(self) -> tuple[object, ...]:
        """Keeps the keyword-only fields when an error is pickled between p2pgan's processes."""
        return partial(type(self), at=self.at), (), vars(self) | {"args": self.args}

    @property
    def fields(self) -> dict[str, str]:
        """The keyword arguments with which an equal error can be constructed."""
        return {name: getattr(self, name) for name in ("expected", "got", "at", "hint", "message")}

    @property
    def settings(self) -> dict[str, str]:
        """The keys of the settings that it names, by the words for them on the command line."""
        return {
            f"--set {key}" if key else option: key or OPTION_KEYS[option]
            for key, option in _OPTION.findall(str(self))
            if key or option in OPTION_KEYS
        }

    def changed(self, **fields: str) -> Self:
        """Returns a copy of this error with the given fields, such as `at` or `hint`, replaced."""
        return type(self)(**self.fields | fields)


class ConfigError(P2PGanError):
    """An option, a configuration file or an environment variable is wrong."""


class OverlayError(P2PGanError):
    """The overlay (the graph of which nodes connect) is invalid, or its file is unreadable."""


class DataError(P2PGanError):
    """A data set is missing, corrupt or too small for the run."""


class ProtocolError(P2PGanError):
    """This node or a peer broke a rule of the peer-to-peer protocol."""


class LocalProtocolError(ProtocolError):
    """This node's own code gave the protocol an invalid event, setting or saved state."""


class RemoteProtocolError(ProtocolError):
    """A peer sent a message that the protocol does not allow."""


class TransportError(P2PGanError):
    """A network address cannot be parsed, listened on or connected to."""


class RankLostError(P2PGanError):
    """Another process of the same simulation has exited or has not answered in time."""


class RecordError(P2PGanError):
    """A log or a run directory cannot be read or written."""


class CheckpointError(P2PGanError):
    """Saved weights are missing or corrupt, or belong to a different model."""


class CheckFailed(P2PGanError):  # noqa: N818 - the user is not at fault
    """An internal consistency check failed, which indicates a bug in p2pgan.

    Either a simulation violated an invariant, or a node that was replayed from its recorded inputs
    gave different outputs. `story` lists the last events of the affected node, one per line.
    """

    story: str = ""


def unknown_name(
    kind: type[P2PGanError], what: str, name: str, known: Iterable[str], at: str
) -> P2PGanError:
    """Returns the error for a name that is not in a list, with the nearest match as its hint.

    Args:
        kind: class of the error to build (it is returned, for the caller to raise).
        what: what the name should be, such as "an algorithm".
        name: the name that was given.
        known: the names that exist.
        at: where the name came from.
    """
    names = list(known)
    hint = nearest(name, names)
    listed = ", ".join(f"`{n}`" for n in names[:20]) + (", …" if len(names) > 20 else "")
    return kind(expected=f"{what} ({listed})", got=f"`{name}`", at=at, hint=hint)


# fmt: off
_SYNONYMS: Final = {
    "fl-gan": "fedavg fedgan fedprox fl federated federatedaveraging federatedlearning",
    "centralised": "central centralized pooled",
    "standalone": "local solo alone isolated",
    "gossip": "dpsgd dsgd decentralized decentralised p2p",
    "push-sum": "sgp",
    "asgd": "async fedasync fedbuff downpour parameterserver",
    "md-gan": "split splitlearning",
    "nonsaturating": "bce ns vanilla",
    "wgan-gp": "wasserstein",
    "dirichlet:ALPHA": "noniid",
    "train.learning_rate": "lr trainlr",
    "train.learning_rate_g": "lrg glr trainlrg",
    "train.learning_rate_d": "lrd dlr trainlrd",
    "train.discriminator_steps": "ncritic dsteps",
    "batch_size": "bs batch trainbatch trainbatchsize",
    "iterations": "epochs steps rounds",
    "nodes": "clients workers peers",
    "overlay": "topology graph",
    "size": "resolution imagesize",
    "privacy.epsilon": "eps",
}
"""Common names for p2pgan's algorithms, values and keys, in lower case without punctuation."""
# fmt: on
def nearest(name: str, known: Iterable[str]) -> str:
    """Returns a "did you mean" hint for a mistyped name, or "" if no known name is close.

    It prefers a known synonym (`lr` for `train.learning_rate`), then a setting that was given
    without its section (`ema` for `train.ema`), then the most similar spelling.
    """
    names, word = list(known), re.sub(r"[\W_]", "", name.lower())
    near = [one for one in names if word in _SYNONYMS.get(one, "").split()]
    near = near or [one for one in names if one.endswith(f".{name}")]
    near = near or difflib.get_close_matches(name, names, n=1, cutoff=0.4)
    return f"did you mean `{near[0]}`?" if near else ""


_PHRASES: Final = re.compile(
    "can't allocate memory|not enough memory|out of memory|bad_alloc|failed to map segment", re.I
)
"""PyTorch raises a plain `RuntimeError`, and a library that does not fit an `ImportError`."""


def out_of_memory(error: BaseException) -> ConfigError | None:
    """Returns the error to show in place of `error` if memory has run out, and else `None`."""
    is_worded = isinstance(error, RuntimeError | ImportError | OSError) and _PHRASES.search(
        str(error)
    )
    is_numbered = isinstance(error, OSError) and error.errno == errno.ENOMEM
    if not (isinstance(error, MemoryError) or is_numbered or is_worded):
        return None
    return ConfigError(
        message="the command has run out of memory",
        at="this machine",
        hint="use smaller images or batches or fewer nodes, or give the process more memory",
    )
