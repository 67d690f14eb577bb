"""p2pgan: one generative model of everybody's data, by gossip between peers.

`train` makes a generator of your own images. `simulate` trains an overlay of nodes on this machine,
`compare` a grid of such runs, and `Node` is one daemon of a real overlay. Each leaves a `Run`,
which `open` finds again. `Model`, `Learner`, `Task`, `Algorithm`, `Rule` and `Loss` describe your
own code. PyTorch is imported at their first use.

>>> import p2pgan
>>> try:
...     p2pgan.simulate(nodes=0)
... except p2pgan.P2PGanError as error:
...     print(error)
expected a whole number of at least 1, got `0` - at arguments: nodes
"""

import importlib
from typing import TYPE_CHECKING

from p2pgan.errors import CheckFailed as CheckFailed
from p2pgan.errors import CheckpointError as CheckpointError
from p2pgan.errors import ConfigError as ConfigError
from p2pgan.errors import DataError as DataError
from p2pgan.errors import LocalProtocolError as LocalProtocolError
from p2pgan.errors import OverlayError as OverlayError
from p2pgan.errors import P2PGanError as P2PGanError
from p2pgan.errors import ProtocolError as ProtocolError
from p2pgan.errors import RankLostError as RankLostError
from p2pgan.errors import RecordError as RecordError
from p2pgan.errors import RemoteProtocolError as RemoteProtocolError
from p2pgan.errors import TransportError as TransportError

__version__ = "0.8.0"

if TYPE_CHECKING:
    from p2pgan.api.comparison import Comparison as Comparison
    from p2pgan.api.comparison import compare as compare
    from p2pgan.api.data import dataset as dataset
    from p2pgan.api.node import Node as Node
    from p2pgan.api.opening import open as open
    from p2pgan.api.run import Run as Run
    from p2pgan.api.settings import Settings as Settings
    from p2pgan.api.simulation import simulate as simulate
    from p2pgan.api.simulation import train as train
    from p2pgan.gan.modules.learner import Learner as Learner
    from p2pgan.gan.modules.model import Model as Model
    from p2pgan.gan.modules.model import Task as Task
    from p2pgan.gan.own_loss import Loss as Loss
    from p2pgan.mixing.own import Algorithm as Algorithm
    from p2pgan.mixing.own import Arrival as Arrival
    from p2pgan.mixing.own import Exchange as Exchange
    from p2pgan.mixing.own import Rule as Rule
else:  # hidden from type checkers, which would accept any name because of `__getattr__`
    _HOMES = {
        "Model": "gan.modules.model",
        "Learner": "gan.modules.learner",
        "Task": "gan.modules.model",
        "dataset": "api.data",
        "Loss": "gan.own_loss",
        "Comparison": "api.comparison",
        "compare": "api.comparison",
        "Node": "api.node",
        "Run": "api.run",
        "open": "api.opening",
        "Settings": "api.settings",
        "simulate": "api.simulation",
        "train": "api.simulation",
        "Algorithm": "mixing.own",
        "Arrival": "mixing.own",
        "Exchange": "mixing.own",
        "Rule": "mixing.own",
    }
    __all__ = [name for name in _HOMES if name != "open"]  # `import *` keeps the built-in one
    __all__ += [name for name in dir() if name.endswith(("Error", "Failed"))]

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f"{__name__}.{_HOMES[name]}"), name)

    def __dir__() -> list[str]:
        return sorted([*__all__, "open", "__version__"])
