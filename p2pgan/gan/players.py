"""The networks of a block of nodes, laid out for training: one contiguous tensor per layer.

Between rounds the nodes' networks are rows of matrices `(N, P)`, which is what exchanges, scores
and checkpoints work on. Batched kernels want the tensors of one layer side by side instead,
`(N, *shape)` in one piece, so a block's networks are copied out of the matrices, trained for a
whole round, and copied back. For a single node both layouts are the same memory, and nothing is
copied. Adam's moments stay where they are, since only training reads them; but those that travel
at exchanges lie in the matrices as well, and are taken and given back like the networks.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Literal

import torch
from torch import Tensor

from p2pgan.gan.layers import Layer, Pullback, widened
from p2pgan.gan.networks import Network

# --------------------------------------------------------------------------------------------------
# Adam for many nodes at once, layer by layer.
#
# PyTorch's fused kernel does the arithmetic; we keep its state as matrices of one row per node,
# like the networks themselves, and call it for one layer at a time, as soon as the layer's
# gradients are there: they are then still in the cache, and never all in memory.
#
# Source: Kingma and Ba 2015, algorithm 1.


@dataclass(frozen=True)
class Adam:
    """Adam's settings, and its step."""

    learning_rate: float
    beta1: float
    beta2: float
    epsilon: float = 1e-8

    def step(
        self,
        parameters: list[Tensor],
        gradients: list[Tensor],
        moments: tuple[list[Tensor], list[Tensor]],
        counts: Sequence[Tensor],
    ) -> None:
        """One step of some tensors, in place.

        Args:
            parameters: what is trained; contiguous, as all that follow.
            gradients: of the same shapes.
            moments: running means of gradients and of their squares, of the same shapes.
            counts: steps so far, this one included; float32 scalars on the parameters' device: one
                for all nodes, or one for each row of the tensors.
        """
        # The kernel walks through memory, and ignores strides.
        assert all(tensor.is_contiguous() for tensor in (*parameters, *gradients))
        tensors = [parameters, gradients, *moments]
        if len(counts) > 1:
            tensors = [[row for tensor in part for row in tensor.unbind()] for part in tensors]
        torch._fused_adam_(
            tensors[0],
            tensors[1],
            tensors[2],
            tensors[3],
            [],
            [*counts] * len(parameters),
            lr=self.learning_rate,
            beta1=self.beta1,
            beta2=self.beta2,
            weight_decay=0.0,
            eps=self.epsilon,
            amsgrad=False,
            maximize=False,
        )


class Sgd(Adam):
    """Plain steps along the gradient; the moments stay 0."""

    def step(
        self,
        parameters: list[Tensor],
        gradients: list[Tensor],
        moments: tuple[list[Tensor], list[Tensor]],
        counts: Sequence[Tensor],
    ) -> None:
        torch._foreach_add_(parameters, gradients, alpha=-self.learning_rate)


# --------------------------------------------------------------------------------------------------
# How much a late gradient counts: the learning rate divided by a delay, or by one per parameter.
#
# Thesis, chapter 3: asynchronous SGD divides by the number of updates since the gradient's
# parameters were read; AdaComp counts, for every parameter, only those updates that changed it.
#
# Deviation: our optimiser is Adam, to which a smaller gradient is the same gradient, so it is the
# step that is divided.

StalenessRule = Literal["none", "delay", "parameter"]


@dataclass(frozen=True)
class UpdateCounts:
    """A network's update counts at the time when a batch was generated."""

    updates: int
    touched: tuple[Tensor, ...]
    """For each trained tensor, how often each of its values; empty unless the rule asks for it."""


class Staleness:
    """Counts the updates of one network, and shortens those whose gradients are late."""

    STATE = ("_updates", "_touched")

    def __init__(self, rule: StalenessRule, tensors: Sequence[Tensor]) -> None:
        """`tensors` are the trained ones, in vector order."""
        self._rule: StalenessRule = rule
        self._updates = 0
        counted = tensors if rule == "parameter" else ()
        self._touched = [torch.zeros_like(tensor, dtype=torch.int32) for tensor in counted]
        self._since = self.reading()

    def reading(self) -> UpdateCounts:
        """The counts now, to be kept with what is made of the network as it is."""
        return UpdateCounts(self._updates, tuple(counts.clone() for counts in self._touched))

    def begin(self, since: UpdateCounts) -> None:
        """An update follows, whose gradient is of the network as it was at that reading."""
        self._since = since
        self._updates += 1

    def step(
        self,
        positions: Sequence[int],
        tensors: Sequence[Tensor],
        gradients: Sequence[Tensor],
        take: Callable[[], None],
    ) -> None:
        """Takes the update's step of some tensors and shortens it.

        Args:
            positions: of the tensors, in vector order.
            tensors: what the step changes.
            gradients: where they are 0, a parameter does not count as changed.
            take: takes the full step.
        """
        if self._rule == "none":
            take()
            return
        before = [tensor.clone() for tensor in tensors]
        changed = [gradient != 0 for gradient in gradients] if self._touched else []
        take()
        for number, (position, tensor) in enumerate(zip(positions, tensors, strict=True)):
            delay: Tensor | int = max(1, self._updates - 1 - self._since.updates)
            if self._touched:
                counts = self._touched[position]
                delay = (counts - self._since.touched[position]).clamp_(min=1)
                counts += changed[number]
            tensor.sub_(before[number]).div_(delay).add_(before[number])


Tape = Sequence[Pullback]
"""What a forward pass leaves for its gradients: one pullback per layer."""


@dataclass
class Placed:
    """One layer of a block's nodes."""

    layer: Layer
    positions: list[int]
    """Indices of its tensors in the vector, the trained ones first."""
    trained: int
    """How many are trained."""
    tensors: list[Tensor] = field(default_factory=list)
    """All that the layer takes, `(N, *slot.shape)`, contiguous; there while it is trained."""
    moments: tuple[list[Tensor], list[Tensor]] = field(default_factory=lambda: ([], []))
    """Adam's first and second, of the trained ones; there while it is trained."""


@dataclass
class StepCounts:
    """Step counts of one node, or of several that have always trained together."""

    STATE = ("steps", "followed")

    steps: Tensor
    """Adam's steps, a float32 scalar on the network's device."""
    followed: int = 0
    """Steps of the running mean."""


class Player:
    """One network of a block's nodes, with its optimiser."""

    STATE = ("_moments", "_clocks")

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
        """Nodes that have not trained yet.

        Args:
            network: what they are.
            rows_NE: the nodes' vectors `(N, P)`, or `(N, 3P)` with Adam's moments behind them, the
                first and then the second, in the layout of a vector. If they are corrected, 2P more
                follow: movements, which are left alone, and corrections; with a proximal pull P
                more, where it goes; and with `ema` P more, the running mean. Changed by `store`
                alone, or in training for one node; moments by `forget` as well.
            adam: the optimiser's settings.
            ema: decay of the running mean that `follow` moves; 0: there is none.
            is_corrected: whether `correct` has anything to add.
            proximal: the share of the way that `correct` pulls; 0: it does not.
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
        """Moments that lie behind the networks, where they do: all of the two rows."""
        self._moments = [network.views(part)[: network.trained] for part in moments_NP] or [
            [torch.zeros_like(view, memory_format=torch.contiguous_format) for view in trained]
            for _ in range(2)
        ]

    def load(self, places: Sequence[int] | None = None) -> None:
        """Lays out the rows `places` (ascending; default: all) for training."""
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
        """Copies the trained tensors back into their rows, and frees them."""
        self._give_back(self._views, self.tensors)
        self._give_back(self._means, self._mean)
        for views, tensors in zip(self._moments, self._loaded, strict=True):
            self._give_back(views, tensors)
        self.tensors, self._mean, self._loaded = [], [], []
        self._correction, self._anchor = [], []
        for placed in self._layers:
            placed.tensors, placed.moments = [], ([], [])

    def _choose(self, places: Sequence[int]) -> None:
        """From the first time that not all are trained, every node has a clock of its own."""
        self._chosen: Tensor | None = None
        if len(places) < len(self._clocks):
            self._chosen = torch.tensor(places, device=self._clocks[0].steps.device)
            self._part_clocks()
        running = [self._clocks[place] for place in places]
        self._running = running[:1] if running[0] is running[-1] else running

    def _part_clocks(self) -> None:
        """Gives every node a clock of its own."""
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
        """Keeps local training from drifting, if that is asked for; after every iteration.

        It adds the nodes' corrections (`p2pgan.mixing.drift`), and pulls `x <- x + p (x̂ - x)` to
        where the networks were after the last exchange. FedProx (Li et al. 2020, equation 2) has
        `μ/2 ‖x - x̂‖²` in the loss, and `p` is μ times the learning rate. Adam would divide that
        gradient by its own mean size, as it does a weight decay in the loss; so we pull apart from
        it, as AdamW decays (Loshchilov and Hutter 2019).
        """
        trained = self.tensors[: self.network.trained]
        if self._correction:
            torch._foreach_add_(trained, self._correction)
        if self._anchor:
            torch._foreach_lerp_(trained, self._anchor, self._proximal)

    def follow(self) -> None:
        """Moves the running mean, if there is one, towards the network as it is now.

        `m <- e m + (1 - e) w` for what is trained (Yazıcı et al. 2019, exponential moving average);
        running statistics are means already, and are copied. Early on it looks back over a tenth of
        the way only, since the initial weights would otherwise stay in it for long: step `t` has
        the decay `min(e, t / (t + 9))`.
        """
        if self._ema:
            trained = self.network.trained
            for place, clock in enumerate(self._running):
                clock.followed += 1
                decay = min(self._ema, clock.followed / (clock.followed + 9))
                rows = slice(place, place + 1) if len(self._running) > 1 else slice(None)
                means, tensors = (
                    [tensor[rows] for tensor in part[:trained]]
                    for part in (self._mean, self.tensors)
                )
                torch._foreach_lerp_(means, tensors, 1 - decay)
            for mean, buffer in zip(self._mean[trained:], self.tensors[trained:], strict=True):
                mean.copy_(buffer)

    @property
    def steps(self) -> int:
        """Steps that Adam has made, where all nodes have made the same."""
        assert self._clocks[0] is self._clocks[-1]
        return int(self._clocks[0].steps)

    @steps.setter
    def steps(self, count: int) -> None:
        for clock in self._clocks:
            clock.steps.fill_(count)

    def resume(self, steps: int) -> None:
        """Goes on after so many steps of Adam and of the running mean."""
        self.steps = steps
        for clock in self._clocks:
            clock.followed = steps

    def remembered(self, place: int) -> tuple[list[Tensor], StepCounts]:
        """One node's moments, the first `(P,)` and the second, and its clock; copied. Not while it
        is trained."""
        clock = self._clocks[place]
        moments = [part[place].clone() for part in self._travelling] or [
            self._vector([view[place] for view in views]) for views in self._moments
        ]
        return moments, StepCounts(clock.steps.clone(), clock.followed)

    @property
    def is_in_step(self) -> bool:
        """Whether all nodes share one clock; Adam rounds otherwise where each has its own."""
        return self._clocks[0] is self._clocks[-1]

    def recall(
        self, place: int, moments: Sequence[Tensor], clock: StepCounts, *, is_in_step: bool = False
    ) -> None:
        """Goes on with one node's moments and clock, as `remembered` has them; `is_in_step`: the
        clock is shared with the nodes before it, if they have made as many steps."""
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
        """What belongs to the trained tensors of one node, `(P,)`; 0 where nothing does."""
        vector_P = torch.zeros(self.network.size, device=trained[0].device)
        views = self.network.views(vector_P[None])
        for view, value in zip(views, trained, strict=False):
            view[0].copy_(value)
        return vector_P

    def forget(self, places: Sequence[int] | None = None) -> None:
        """Resets Adam's moments and steps for the rows `places` (default: all). Not while
        loaded."""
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
        """The network of every node on its inputs `(N, B, ...)`, with what gradients need.

        Args:
            x: of the first layer.
            inputs: is given those of every layer; `None`: what no gradient needs is free at once.
        """
        tape = []
        for placed in self._layers:
            if inputs is not None:
                inputs.append(x)
            x, pullback = placed.layer.vjp(placed.tensors, x)
            tape.append(pullback)
        return widened(x), tape

    def lengths(self, tape: Tape, inputs: Sequence[Tensor], gradient: Tensor) -> Tensor:
        """Norm of every sample's own gradient over all trained tensors, `(N, B)`.

        Args:
            tape: of a network that does not couple samples; it can be used again.
            inputs: of every layer, as a call gives them.
            gradient: of the outputs, `(N, B, ...)`.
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
        """Gradient of the inputs from that of the outputs."""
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
        """One Adam step of every node, layer by layer from the last one down.

        Args:
            passes: forward passes with the gradients of their outputs; their sum counts.
            extra: a further gradient of every trained tensor, in vector order.
            staleness: shortens the step.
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
        """One optimiser step of every node, given the gradient of each trained tensor."""
        for clock in self._running:
            clock.steps += 1
        for placed in self._layers:
            self._step(placed, [gradients[i] for i in placed.positions[: placed.trained]], None)

    def _step(self, placed: Placed, gradients: list[Tensor], staleness: Staleness | None) -> None:
        tensors, gradients = placed.tensors[: placed.trained], [*map(widened, gradients)]
        counts = [clock.steps for clock in self._running]

        def take() -> None:
            self._adam.step(tensors, gradients, placed.moments, counts)

        if staleness is None:
            take()
        else:
            staleness.step(placed.positions[: placed.trained], tensors, gradients, take)


def _sum(parts: Sequence[list[Tensor]]) -> list[Tensor]:
    """Tensor by tensor, into the first part's memory."""
    total, *others = parts
    for other in others:
        torch._foreach_add_(total, other)
    return total
