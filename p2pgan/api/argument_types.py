"""The types of arguments that take objects as well as names."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol, TypeAlias

import numpy.typing as npt
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

from p2pgan.api.paths import PathLike
from p2pgan.gan.modules.learner import Learner
from p2pgan.gan.modules.model import Model, Task
from p2pgan.gan.own_loss import Loss
from p2pgan.mixing.own import Algorithm, Rule


class Graph(Protocol):
    """A networkx graph; networkx itself comes without types."""

    def is_multigraph(self) -> bool: ...


Array: TypeAlias = npt.NDArray[Any] | Tensor
Labels: TypeAlias = Array | Sequence[int] | Sequence[str]
Split: TypeAlias = tuple[Array, Array, Array, Array]
Images: TypeAlias = Array | tuple[Array, Labels] | Split | Dataset[Any] | DataLoader[Any] | PathLike
Data: TypeAlias = Images | Sequence[Images] | Mapping[Any, Images]

Pair: TypeAlias = Model | tuple[nn.Module, nn.Module]
ModelLike: TypeAlias = str | Pair | Learner | Task | Callable[[], Pair | Learner | Task]
AlgorithmLike: TypeAlias = str | Algorithm
LossLike: TypeAlias = str | Loss
RuleLike: TypeAlias = str | Rule | Callable[..., Tensor]
OverlayLike: TypeAlias = PathLike | Graph | Sequence[Graph] | Callable[[], Iterable[Graph]]
