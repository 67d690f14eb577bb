"""How a node merges: by the run's rule or a user's mixer, on every clock."""

import math
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, ClassVar, Final

import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.cohort import Trainees
from p2pgan.gan.model import Model, Network
from p2pgan.gan.size_table import Merger
from p2pgan.mixing.attacks import strength_of
from p2pgan.mixing.averaging import Incoming
from p2pgan.mixing.drift import Tracking
from p2pgan.mixing.guard import Guard, Networks, Verdict
from p2pgan.mixing.own_calls import Adjacency, Came, OwnState
from p2pgan.mixing.robust import MeritFunction, Mixer, mixer
from p2pgan.plan.plan import Plan
from p2pgan.protocol.events import Drawn
from p2pgan.protocol.instructions import Draw, Mix, Scene
from p2pgan.protocol.settings import PushGuard
from p2pgan.types import Net
from p2pgan.user_code import is_own

_AVERAGING: Final = ("average", "sum-weights", "push-sum", "pairwise")
_OUR_GOSSIP: Final = ("gossip", "gossip-ind", "gossip-sites")

Details = dict[str, Any]
"""The fields of a `vector_mixed` record that only the code which has merged the vector knows."""


def mixer_of(config: RunConfig, net: Net, start_V: Tensor, merit: MeritFunction) -> Mixer:
    """Builds the mixer for one network of one node. `mixing.robust.mixer` has the arguments."""
    return mixer(config.robust, net, start_V, merit)


def trained_values(model: Model, vectors: Mapping[Net, Tensor], nets: Iterable[Net]) -> Networks:
    """Returns views of what the guard compares: the weights without buffers and moments."""
    return {net: vectors[net][: model.networks[net].parameters].detach() for net in nets}


def push_guard(plan: Plan) -> PushGuard:
    """Returns what nodes that are not paired do about a sender that is out of line.

    Only p2pgan's own gossip and a user's variant of it drop such networks, since that would change
    a published algorithm. A robust rule is a defense of its own.
    """
    chosen, config = plan.algorithm, plan.config
    is_judged = chosen.family in _AVERAGING and not (plan.is_paired or plan.model.kind.is_fitted)
    if not (plan.is_watchful and is_judged and config.robust.is_trusting):
        return "off"
    is_ours = chosen.name in _OUR_GOSSIP or is_own(chosen.name)
    return "drops" if is_ours and config.defaults != "plain" else "names"


def push_verdict(verdict: Verdict) -> Verdict:
    """Returns a verdict without clipping, as honest pushes are further apart than honest pairs."""
    return Verdict() if verdict.factor else verdict


def has_exact_mean(plan: Plan) -> bool:
    """Returns whether `final=average` is the exact mean along a tree, and not rounds of pushes."""
    return (
        plan.is_paired or plan.config.membership.views == "partial" or is_own(plan.algorithm.name)
    )


def guards_of(plan: Plan, own: Mapping[Net, Tensor]) -> dict[tuple[Net, ...], Guard]:
    """Builds a node's guard for each bundle of networks that travel together, if it has guards."""
    bundles = plan.algorithm.bundles if plan.is_guarded or push_guard(plan) != "off" else ()
    return {nets: Guard(trained_values(plan.model, own, nets)) for nets in bundles}


def has_clocks(plan: Plan) -> bool:
    """Returns whether the generator has a clock for each site. A robust rule lets none through."""
    return plan.model.kind.traits.relays_rows and plan.config.robust.is_trusting


_FAINT = 0.05
"""The weight below which a generator's training is lost in a merge."""


class RowKeeper:
    """Makes a peer's generator keep the newest row of each site through a merge."""

    def __init__(self, plan: Plan, node: str, generator_V: Tensor) -> None:
        """Takes the generator with which the node starts or resumes."""
        self._plan, self._node = plan, node
        # Until a node has met another, peers may hold its row from before it was started afresh.
        generator_V = generator_V[: plan.model.generator.size]
        known = plan.model.family.slots_with_images(generator_V) if has_clocks(plan) else ()
        self._is_resumed = len(known) > 1

    def __call__(
        self,
        net: Net,
        own_E: Tensor,
        arrivals: Iterable[Tensor],
        weights: Iterable[float] = (),
        *,
        is_adopted: bool = False,
    ) -> AbstractContextManager[None]:
        """Returns the context in which to merge the `arrivals` into `own_E`.

        An arrival that `is_adopted` replaces the node's generator. It may be a coordinator's mean,
        whose rows have shrunk, so its site table is trusted as its weights are.
        `weights` says how much each arrival counts, where a node that keeps up counts 1.
        """
        if net != "G" or not has_clocks(self._plan):
            return nullcontext()
        assert self._plan.size_table is not None
        model, slot = self._plan.model, self._plan.size_table.slot(self._node)
        own, *others = (one[: model.generator.size] for one in (own_E, *arrivals))
        faint = [place for place, weight in enumerate(weights) if weight < _FAINT]
        merger = Merger(slot, self._is_resumed, is_adopted, faint)
        return model.family.keeping_rows([own], others, merger)


class MergeNotes:
    """Notes what one node's mixers have made of the networks in each received message."""

    def __init__(self) -> None:
        self._shares: dict[str, dict[Net, float]] = {}
        self._excess: dict[str, float] = {}

    def judged(self, message: str, verdict: Verdict) -> None:
        if verdict.factor < 1:
            self._excess[message] = verdict.excess

    def drop(self, message: str, nets: Iterable[Net]) -> None:
        """Notes a message that no mixer has seen."""
        self._shares[message] = dict.fromkeys(nets, 0.0)

    def add(self, net: Net, messages: Sequence[str], shares: Sequence[float]) -> None:
        """Notes that a merge of `net` gave `shares` to the messages with these keys."""
        for message, share in zip(messages, shares, strict=True):
            self._shares.setdefault(message, {})[net] = float(share)

    def weights(self) -> dict[str, float]:
        """Returns each message's weight: the least of its networks' shares, or NaN if one is."""
        return {message: _least(shares) for message, shares in self._shares.items()}

    def details(self) -> dict[str, Details]:
        """Returns the details of the messages that their weight does not describe in full."""
        details: dict[str, Details] = {}
        for message, shares in self._shares.items():
            known = {net: share for net, share in shares.items() if not math.isnan(share)}
            if {*known.values()} - {_least(shares)}:
                details.setdefault(message, {})["weights"] = known
        for message, excess in self._excess.items():
            details.setdefault(message, {})["excess"] = excess
        return details


def _least(shares: Mapping[Net, float]) -> float:
    return math.nan if any(map(math.isnan, shares.values())) else min(shares.values())


class Round:
    """Does the bookkeeping before and after each round of local training, for some nodes.

    `cohort` holds the networks of several nodes, one per row, and `rows` selects the nodes. A
    lockstep simulation uses one instance for all nodes; an asynchronous node has its own.
    """

    STATE: ClassVar = {"tracked": "tracked"}

    def __init__(
        self, plan: Plan, cohort: Trainees, rows: range, nodes: Sequence[str] = ()
    ) -> None:
        """`nodes` are the ids of the `rows`, by which simulated attackers are known."""
        self._plan, self._cohort, self._rows = plan, cohort, rows
        self._slice = slice(rows.start, rows.stop)
        self.tracked = {
            net: Tracking(cohort.exchanged[net][self._slice], corrections[self._slice])
            for net, corrections in cohort.corrections.items()
        }
        """Gradient tracking of each network; empty without `train.tracking`."""
        attack = plan.config.attack
        self._overshooting = [
            cohort.vectors[net][row, : plan.model.networks[net].parameters].detach()
            for row, node in zip(rows, nodes, strict=False)
            for net in attack.poisoned
            if attack.kind == "long-steps" and node in plan.attackers
        ]
        """The weights of the attackers whose steps are too long."""
        self._before: list[Tensor] = []

    def start(self, finished: int, replaying: Collection[int]) -> None:
        """Prepares the nodes for a round of training, after an exchange.

        Depending on the settings, it resets Adam's moments, generates new images for replay,
        updates gradient tracking, and saves the weights that FedProx pulls toward.

        Args:
            finished: the number of completed rounds, including their exchanges.
            replaying: the row indices of the nodes that train in this round and have trained
                before.
        """
        plan, cohort = self._plan, self._cohort
        exchanged = plan.exchanged(finished)
        if forgotten := plan.forgotten(finished):
            cohort.forget(self._rows, forgotten)
        if plan.replays and "G" in exchanged and replaying:
            cohort.replay(replaying)
        for tracking in self.tracked.values():
            tracking.depart()
        for net in cohort.anchors.keys() & exchanged:
            cohort.anchors[net][self._slice].copy_(cohort.vectors[net][self._slice])
        self._before = [own_P.clone() for own_P in self._overshooting]

    def end(self, iterations: int) -> None:
        """Updates gradient tracking after a round of `iterations` steps, before the exchange."""
        for own_P, before_P in zip(self._overshooting, self._before, strict=False):
            own_P.copy_(before_P.lerp_(own_P, strength_of(self._plan.config.attack)))
        for tracking in self.tracked.values():
            tracking.arrive(iterations)


class OwnHooks:
    """Calls the user's `draw`, `send` and `mix` for one node. They share the `state`."""

    def __init__(self, plan: Plan, node: str) -> None:
        self._plan, self._node, self.state = plan, node, OwnState()
        self._overlay: Adjacency | None = None

    def draw(self, order: Draw, own: Mapping[Net, Tensor]) -> Drawn:
        """Returns the receivers and the message of each bundle of networks, if the user's code
        chooses them. `own` holds the node's networks."""
        exchange, messages, scene = self._plan.own_exchange, self._plan.own_messages, order.scene
        us, now, state = self._node, self._overlay_at(scene), self.state
        receivers, payloads = [], []
        for nets in order.bundles:
            is_sent = True  # the permutation may find its receiver connected only afterward
            if self._plan.algorithm.has_own_draw:
                peers = exchange.targets(us, state, scene.round, nets, scene.ready, now)
                receivers.append(tuple(peers))
                is_sent = bool(peers)
            at = partial(exchange.at, us, scene.round, ready=scene.ready, now=now, state=state)
            calls = [(at((net,)), own[net]) for net in nets]
            payloads.append(messages.write(calls) if messages and is_sent else b"")
        return Drawn(receivers=tuple(receivers), payloads=tuple(payloads))

    def _overlay_at(self, scene: Scene) -> Adjacency:
        self._overlay = scene.overlay or self._overlay or self._plan.own_exchange.first
        return self._overlay

    def mix(
        self,
        order: Mix,
        net: Net,
        own_E: Tensor,
        incoming: Mapping[str, Incoming],
        merit: Callable[[Tensor], float],
        values: Mapping[str, Mapping[str, float]],
    ) -> list[float]:
        """Merges `incoming`, keyed by message id, into `own_E`. Returns each message's share.

        `values` holds the numbers that came with the messages.
        """
        exchange, scene = self._plan.own_exchange, order.scene
        assert scene is not None
        now = self._overlay_at(scene)
        sent = {arrival.exchange: arrival for arrival in order.arrivals}
        came = [
            Came(sent[key].peer, sent[key].round, one, values.get(key, {}))
            for key, one in incoming.items()
        ]
        at = exchange.at(self._node, scene.round, (net,), scene.ready, now, self.state)
        return exchange.mix(at, own_E, came, order.own, merit)

    def memory(self) -> dict[str, Tensor]:
        """Returns copies of all entries of the memory, keyed by their names in a checkpoint."""
        tensors = {}
        for net, memory in self.state.memories.items():
            for name, kept in memory.items():
                if isinstance(kept, Tensor):
                    copy = kept.detach().clone(memory_format=torch.contiguous_format)
                    tensors[f"{net}.memory.{name}"] = copy
                else:
                    dtype = torch.float64 if isinstance(kept, float) else None
                    tensors[f"{net}.number.{name}"] = torch.tensor(kept, dtype=dtype)
        return tensors

    def recall(self, net: Net, saved: Mapping[str, Tensor], device: torch.device) -> None:
        """Restores the memory for `net` from a checkpoint's tensors."""
        memory = self.state.memories[net]
        memory.clear()
        for key, kept in saved.items():
            if key.startswith(prefix := f"{net}.memory."):
                memory[key.removeprefix(prefix)] = kept.to(device, copy=True)
            elif key.startswith(prefix := f"{net}.number."):
                memory[key.removeprefix(prefix)] = kept.item()


def without_negative_moments(vector_E: Tensor, network: Network) -> None:
    """Clamps Adam's second moments, if present, to 0 or more, in place.

    Adam divides by their square root. A negative one would make a weight NaN, and the next exchange
    would spread it.

    Args:
        vector_E: a network's P weights, optionally followed by P first and P second moments; or a
            matrix of such rows.
    """
    if vector_E.shape[-1] > 2 * network.size:
        vector_E[..., 2 * network.size : 3 * network.size].clamp_(min=0)
