"""The types of arguments that take objects as well as names."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any, Protocol

import numpy.typing as npt
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

from p2pgan.gan.modules.learner import Learner
from p2pgan.gan.modules.model import Model, Task
from p2pgan.gan.own_loss import Loss
from p2pgan.mixing.own import Algorithm, Rule
from p2pgan.paths import PathLike


class Graph(Protocol):
    """A networkx graph; networkx itself comes without types."""

    def is_multigraph(self) -> bool: ...


type Array = npt.NDArray[Any] | Tensor
type Labels = Array | Sequence[int] | Sequence[str]
type Split = tuple[Array, Array, Array, Array]
type Images = Array | tuple[Array, Labels] | Split | Dataset[Any] | DataLoader[Any] | PathLike
type Data = Images | Sequence[Images] | Mapping[Any, Images]

type Pair = Model | tuple[nn.Module, nn.Module]
type ModelLike = str | Pair | Learner | Task | Callable[[], Pair | Learner | Task]
type AlgorithmLike = str | Algorithm
type LossLike = str | Loss
type RuleLike = str | Rule | Callable[..., Tensor]
type OverlayLike = PathLike | Graph | Sequence[Graph] | Callable[[], Iterable[Graph]]
