"""Holds one network of a block of nodes with its optimizer, in the memory layout for training.

Between rounds the nodes' networks are rows of matrices `(N, P)`, which exchanges, scores and
checkpoints work on. Batched kernels need one contiguous tensor `(N, *shape)` per layer instead. So
a block's networks are copied out of the matrices, trained for a whole round, and copied back. For a
single node both layouts are the same memory, and nothing is copied. Adam's moments stay in the
training layout, unless they are exchanged; then they lie in the matrices and are copied like the
networks.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import ClassVar, Final

import torch
from torch import Tensor

from p2pgan.gan.layers import Layer, Pullback, widened
from p2pgan.gan.model import Network
from p2pgan.gan.optimizers import Adam
from p2pgan.gan.staleness import Staleness

Tape = Sequence[Pullback]
"""The record of a forward pass for backpropagation: one pullback per layer."""


@dataclass
class Placed:
    """One layer with its weights and Adam moments, for a group of nodes that train together."""

    layer: Layer
    positions: list[int]
    """Indices of its tensors in the vector, the trained ones first."""
    trained: int
    """The number of the layer's tensors that are trained."""
    tensors: list[Tensor] = field(default_factory=list)
    """The layer's contiguous tensors `(N, *slot.shape)`; empty unless loaded for training."""
    moments: tuple[list[Tensor], list[Tensor]] = field(default_factory=lambda: ([], []))
    """Adam's first and second moments of the trained tensors; empty unless loaded."""


@dataclass
class StepCounts:
    """Counts Adam steps and moving-average updates, for one node or several in lockstep."""

    STATE: ClassVar = {"steps": "steps", "followed": "followed"}

    steps: Tensor
    """Adam's steps, a float32 scalar on the network's device."""
    followed: int = 0
    """The number of updates of the moving average."""


class Player:
    """Trains one network (the generator or the discriminator) of several nodes at once.

    It holds their optimizer state. Call `load` before training, and `store` afterward.
    """

    STATE: ClassVar = {"moments": "_moments", "clocks": "_clocks"}

    def __init__(
        self,
        network: Network,
        rows_NE: Tensor,
        adam: Adam,
        ema: float = 0.0,
        *,
        is_corrected: bool = False,
        proximal: float = 0.0,
    ) -> None:
        """Sets up the optimizer state for nodes that have not trained yet.

        Args:
            network: the nodes' architecture.
            rows_NE: one row per node, which `store` updates in place. A row holds the P weights,
                then Adam's two moments (2P) if they are exchanged, the gradient-tracking state (2P)
                if `is_corrected`, the weights to pull toward (P) if `proximal`, and the moving
                average (P) if `ema`. With one node, training writes to the row directly.
            adam: the optimizer's settings.
            ema: the decay of the weights' moving average that `follow` updates; 0 for none.
            is_corrected: whether `correct` adds gradient-tracking corrections.
            proximal: how far `correct` pulls the weights back to those of the last exchange, 0 to
                1.
        """
        self.network = network
        self._adam, self._ema = adam, ema
        vector_NP, *moments_NP = torch.split(rows_NE.detach(), network.size, 1)
        self._means = network.views(moments_NP.pop()) if ema else []
        self._proximal = proximal
        self._anchors = network.views(moments_NP.pop())[: network.trained] if proximal else []
        self._corrections: list[Tensor] = []
        if is_corrected:
            self._corrections = network.views(moments_NP.pop())[: network.trained]
            moments_NP.pop()
        self._views = network.views(vector_NP)
        self._clocks = [StepCounts(torch.zeros((), device=rows_NE.device))] * len(rows_NE)
        self._layers = [
            Placed(layer, list(slots), sum(i < network.trained for i in slots))
            for layer, slots in network.placed
        ]
        self._first = next(n for n, placed in enumerate(self._layers) if placed.trained)
        trained = self._views[: network.trained]
        self._travelling = moments_NP
        """The two moment matrices, if they are part of the exchanged rows; otherwise empty."""
        self._moments = [network.views(part)[: network.trained] for part in moments_NP] or [
            [torch.zeros_like(view, memory_format=torch.contiguous_format) for view in trained]
            for _ in range(2)
        ]

    def load(self, places: Sequence[int] | None = None) -> None:
        """Gathers the nodes' weights and optimizer state into contiguous tensors for training.

        `places` holds the ascending row indices of the nodes to train; the default is all nodes.
        """
        self._choose(range(len(self._clocks)) if places is None else places)
        self.tensors = self._taken(self._views)
        self._mean = self._taken(self._means)
        self._correction = self._taken(self._corrections)
        self._anchor = self._taken(self._anchors)
        first, second = self._loaded = [self._taken(views) for views in self._moments]
        for placed in self._layers:
            trained = placed.positions[: placed.trained]
            placed.tensors = [self.tensors[i] for i in placed.positions]
            placed.moments = ([first[i] for i in trained], [second[i] for i in trained])

    def store(self) -> None:
        """Undoes `load`: writes the training tensors back into the nodes' rows, and frees them."""
        self._give_back(self._views, self.tensors)
        self._give_back(self._means, self._mean)
        for views, tensors in zip(self._moments, self._loaded, strict=True):
            self._give_back(views, tensors)
        self.tensors, self._mean, self._loaded = [], [], []
        self._correction, self._anchor = [], []
        for placed in self._layers:
            placed.tensors, placed.moments = [], ([], [])

    def _choose(self, places: Sequence[int]) -> None:
        """Selects the nodes to train, by row index.

        If only some are selected, the nodes stop sharing one Adam step counter.
        """
        self._chosen: Tensor | None = None
        if len(places) < len(self._clocks):
            self._chosen = torch.tensor(places, device=self._clocks[0].steps.device)
            self._part_clocks()
        running = [self._clocks[place] for place in places]
        self._running = running[:1] if running[0] is running[-1] else running

    def _part_clocks(self) -> None:
        """Replaces the Adam step counter that all nodes share with a copy for each node."""
        if self._clocks[0] is self._clocks[-1]:
            self._clocks = [StepCounts(c.steps.clone(), c.followed) for c in self._clocks]

    def _taken(self, views: Sequence[Tensor]) -> list[Tensor]:
        if self._chosen is None:
            return [view.contiguous() for view in views]
        return [view.index_select(0, self._chosen) for view in views]

    def _give_back(self, views: Sequence[Tensor], tensors: Sequence[Tensor]) -> None:
        for view, tensor in zip(views, tensors, strict=True):
            if self._chosen is not None:
                view.index_copy_(0, self._chosen, tensor)
            elif view.data_ptr() != tensor.data_ptr():
                view.copy_(tensor)

    def correct(self) -> None:
        """Applies the configured corrections against client drift. Call it after every iteration.

        It adds the gradient-tracking corrections (`p2pgan.mixing.drift`), and pulls
        `x <- x + p (x̂ - x)` toward the networks after the last exchange. FedProx (Li et al. 2020,
        equation 2) has `μ/2 ‖x - x̂‖²` in the loss, and `p` is μ times the learning rate. Adam
        would normalize that gradient away, so the pull is decoupled from it, like AdamW's weight
        decay (Loshchilov and Hutter 2019).
        """
        trained = self.tensors[: self.network.trained]
        if self._correction:
            torch._foreach_add_(trained, self._correction)
        if self._anchor:
            torch._foreach_lerp_(trained, self._anchor, self._proximal)

    def follow(self) -> None:
        """Updates the exponential moving average (EMA) of the weights, if it is enabled.

        Trained values follow `m <- e m + (1 - e) w` (Yazıcı et al. 2019, exponential moving
        average). Running statistics are already means, and are copied.
        """
        if self._ema:
            trained = self.network.trained
            for place, clock in enumerate(self._running):
                clock.followed += 1
                rows = slice(place, place + 1) if len(self._running) > 1 else slice(None)
                means, tensors = (
                    [tensor[rows] for tensor in part[:trained]]
                    for part in (self._mean, self.tensors)
                )
                torch._foreach_lerp_(means, tensors, 1 - decay_of(self._ema, clock.followed))
            for mean, buffer in zip(self._mean[trained:], self.tensors[trained:], strict=True):
                mean.copy_(buffer)

    @property
    def means(self) -> list[Tensor]:
        """The moving averages of the loaded `tensors`, or these themselves if none are kept."""
        return self._mean or self.tensors

    @property
    def steps(self) -> int:
        """The number of Adam steps taken. All nodes must share one step counter."""
        assert self._clocks[0] is self._clocks[-1]
        return int(self._clocks[0].steps)

    @steps.setter
    def steps(self, count: int) -> None:
        for clock in self._clocks:
            clock.steps.fill_(count)

    def resume(self, steps: int) -> None:
        """Sets the counts of Adam steps and moving-average updates, to resume training."""
        self.steps = steps
        self.count_as_followed(steps)

    def count_as_followed(self, iterations: int) -> None:
        """Sets the iterations that the moving average stands for."""
        for clock in self._clocks:
            clock.followed = iterations

    def remembered(self, place: int) -> tuple[list[Tensor], StepCounts]:
        """Returns copies of the flat Adam moments and the step counts of the node in row `place`.

        Do not call it between `load` and `store`.
        """
        clock = self._clocks[place]
        moments = [part[place].clone() for part in self._travelling] or [
            self._vector([view[place] for view in views]) for views in self._moments
        ]
        return moments, StepCounts(clock.steps.clone(), clock.followed)

    @property
    def is_in_step(self) -> bool:
        """Whether all nodes share one Adam step counter.

        It matters for exact resuming, because separate counters change floating-point rounding.
        """
        return self._clocks[0] is self._clocks[-1]

    def recall(
        self, place: int, moments: Sequence[Tensor], clock: StepCounts, *, is_in_step: bool = False
    ) -> None:
        """Restores the Adam moments and step counts of the node in row `place`; see `remembered`.

        Set `is_in_step` if all nodes shared one step counter when they were saved, so that they
        share it again.
        """
        if is_in_step and self.is_in_step and (place == 0 or self._clocks[0] == clock):
            self._clocks = [clock] * len(self._clocks)
        else:
            self._part_clocks()
            self._clocks[place] = clock
        for part, moment_P in zip(self._travelling, moments, strict=False):
            part[place].copy_(moment_P)
        for views, moment_P in zip(self._moments, moments, strict=True):
            own = self.network.views(moment_P[None])
            for view, value in zip(views, own[: self.network.trained], strict=True):
                view[place].copy_(value[0])

    def _vector(self, trained: Sequence[Tensor]) -> Tensor:
        """Flattens one tensor per parameter into a network-sized vector; buffers get 0."""
        buffers = trained[0].new_zeros(self.network.size - self.network.parameters)
        return torch.cat([*(tensor.flatten() for tensor in trained), buffers])

    def forget(self, places: Sequence[int] | None = None) -> None:
        """Resets the Adam state of the nodes in the rows `places` (default: all).

        Do not call it between `load` and `store`.
        """
        chosen = range(len(self._clocks)) if places is None else places
        if len(chosen) < len(self._clocks):
            self._part_clocks()
        for views in self._moments:
            for view in views:
                for place in chosen:
                    view[place].zero_()
        for place in chosen:
            self._clocks[place].steps.zero_()

    def __call__(self, x: Tensor, inputs: list[Tensor] | None = None) -> tuple[Tensor, Tape]:
        """Runs each node's network on its inputs, of shape `(nodes, batch, ...)`.

        Returns the outputs and a tape: each layer's backward function, for `pull` or `descend`.

        Args:
            x: the inputs of the first layer.
            inputs: a list that receives every layer's inputs. Without it, activations that no
                gradient needs are freed at once.
        """
        tape = []
        for placed in self._layers:
            if inputs is not None:
                inputs.append(x)
            x, pullback = placed.layer.vjp(placed.tensors, x)
            tape.append(pullback)
        return widened(x), tape

    def lengths(self, tape: Tape, inputs: Sequence[Tensor], gradient: Tensor) -> Tensor:
        """Returns the norm of each sample's parameter gradient, `(nodes, batch)`, for DP-SGD.

        Args:
            tape: the backward functions from `__call__`, which stay usable afterward. Samples must
                not affect each other, as they do with batch norm.
            inputs: every layer's inputs, as collected by `__call__`.
            gradient: the gradient of the outputs, `(N, B, ...)`.
        """
        gradient, squared = gradient.clone(), []
        for number in range(len(self._layers) - 1, self._first - 1, -1):
            placed = self._layers[number]
            if placed.trained:
                squared.append(
                    placed.layer.squared_lengths(placed.tensors, inputs[number], gradient)
                )
            if number > self._first:
                pulled, _ = tape[number](gradient, inputs=True, parameters=False)
                assert pulled is not None
                gradient = pulled
        return torch.stack(squared).sum(0).sqrt()

    def pull(self, tape: Tape, gradient: Tensor) -> Tensor:
        """Backpropagates a gradient of the outputs to the inputs."""
        for pullback in reversed(tape):
            pulled, _ = pullback(gradient, inputs=True, parameters=False)
            assert pulled is not None
            gradient = pulled
        return gradient

    def descend(
        self,
        passes: Sequence[tuple[Tape, Tensor]],
        extra: Sequence[Tensor] | None = None,
        staleness: Staleness | None = None,
    ) -> None:
        """Backpropagates and takes one optimizer step for every node, from the last layer down.

        Args:
            passes: for each forward pass, its backward functions and the gradient of its output.
                The parameter gradients of all passes are summed.
            extra: a gradient to add for each trainable tensor, such as that of a penalty.
            staleness: scales down the step if the gradients are stale.
        """
        for clock in self._running:
            clock.steps += 1
        gradients = [gradient for _, gradient in passes]
        for number in range(len(self._layers) - 1, self._first - 1, -1):
            placed = self._layers[number]
            trained = placed.positions[: placed.trained]
            total = [] if extra is None else [[extra[i] for i in trained]]
            for i, (tape, _) in enumerate(passes):
                pulled, part = tape[number](
                    gradients[i], inputs=number > self._first, parameters=bool(trained)
                )
                total.append(list(part))
                if pulled is not None:
                    gradients[i] = pulled
            if trained:
                self._step(placed, _sum(total), staleness)

    def step(self, gradients: Sequence[Tensor]) -> None:
        """Takes one optimizer step for every node, given the gradient of each trained tensor.

        If there are fewer gradients than such tensors, the last tensors stay as they are.
        """
        for clock in self._running:
            clock.steps += 1
        for placed in self._layers:
            given = [i for i in placed.positions[: placed.trained] if i < len(gradients)]
            self._step(placed, [gradients[i] for i in given], None)

    def _step(self, placed: Placed, gradients: list[Tensor], staleness: Staleness | None) -> None:
        tensors, gradients = placed.tensors[: len(gradients)], [*map(widened, gradients)]
        first, second = (moments[: len(gradients)] for moments in placed.moments)
        counts = [clock.steps for clock in self._running]

        def take() -> None:
            self._adam.step(tensors, gradients, (first, second), counts)

        if staleness is None:
            take()
        else:
            staleness.step(placed.positions[: placed.trained], tensors, gradients, take)


def _sum(parts: Sequence[list[Tensor]]) -> list[Tensor]:
    """Sums lists of tensors elementwise, overwriting the first list's tensors."""
    total, *others = parts
    for other in others:
        torch._foreach_add_(total, other)
    return total


# --------------------------------------------------------------------------------------------------
# The moving average of a generator's weights, from which samples are made.

CARRIED_MAX: Final = 640
"""The most earlier iterations that a continued average counts. It then covers about 70, so that it
takes up a new site about as fast as the networks learn it."""


def decay_of(ema: float, total: int, added: float = 1) -> float:
    """Returns the share of the average that outlasts the last `added` of `total` iterations.

    Iteration `t` has the decay `min(ema, t / (t + 9))`, so that early on the average covers only
    the last tenth of training, and soon forgets the initial weights.
    """
    return float(min(ema, total / (total + 9)) ** added)


def follow_round(
    mean_P: Tensor, generator_P: Tensor, trained: int, ema: float, added: float, total: int
) -> None:
    """Moves `mean_P` toward the generator, as `Player.follow` would in a round's iterations.

    The round has `added` iterations, and the run so far has `total`. Only the first `trained`
    values are averaged, and the buffers are copied.
    """
    mean_P[:trained].lerp_(generator_P[:trained], 1 - decay_of(ema, total, added))
    mean_P[trained:] = generator_P[trained:]
