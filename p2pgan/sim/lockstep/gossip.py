"""The lockstep engine of gossip and FL-GAN: all nodes train a round, then exchange and mix.

A round is one call of the cohort and, per bundle of networks, one product `W X`. Draws, rules and
the training step are those of the daemons. The same code runs on one rank or several.

Shape letters: N nodes, O nodes of this rank, P parameters, E exchanged values, K metrics, C
classes.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from functools import partial
from typing import Any, ClassVar, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.errors import ConfigError
from p2pgan.files import is_file
from p2pgan.gan.checkpoint import Checkpoint, load
from p2pgan.gan.players import follow_round
from p2pgan.gan.scoring.quality import FIGURES, MeasuredQuality
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.size_table import Merger
from p2pgan.gan.tasks import Losses
from p2pgan.mixing import last_step
from p2pgan.mixing.averaging import (
    Averaging,
    MixingMatrix,
    SumWeights,
    copying_rows,
    distances_from_mean,
    mixing_rows,
    swapping_rows,
    weighted_rows,
)
from p2pgan.mixing.drift import movement
from p2pgan.mixing.peer_selection import Arrivals, Draw, Neighbors, Tours
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import (
    Round,
    has_clocks,
    has_exact_mean,
    push_guard,
    without_negative_moments,
)
from p2pgan.plan.own_step import follow_last_step, publish_averages, step_metrics
from p2pgan.plan.reading import has_secrets
from p2pgan.protocol.gossip.shared_work import is_listable
from p2pgan.record import schema
from p2pgan.record.traffic import count_sent, count_vector
from p2pgan.results.summary import LastStepResult
from p2pgan.seeds import EVERYONE, stream
from p2pgan.sim.lockstep.exchange import (
    Attackers,
    Entry,
    ExchangeLog,
    FeedbackRequests,
    LossyExchange,
    NodewiseExchange,
    OwnStates,
)
from p2pgan.sim.lockstep.fl_gan import AsyncFederation, ChangeFederation, Federation, Weights
from p2pgan.sim.lockstep.guards import Guards, WorkerWatch
from p2pgan.sim.lockstep.last_step import Conclusion, Election
from p2pgan.sim.lockstep.simulation import Simulation
from p2pgan.sim.parallel.workers import WorkerPool, trainees
from p2pgan.types import COORDINATOR, NETS, Net

ASKING_NODES_MAX = 5000
"""The node limit of `gossip-feedback`, whose draw weighs all pairs in every iteration."""


def check_size(plan: LoadedPlan) -> None:
    """Raises `ConfigError` if `gossip-feedback`, whose cost is quadratic, has too many nodes."""
    count = len(plan.nodes)
    if plan.algorithm.asks and count > ASKING_NODES_MAX:
        expected = f"at most {ASKING_NODES_MAX:,} nodes with `gossip-feedback`"
        hint = "use fewer nodes or `algorithm=gossip`, since this one's cost grows quadratically"
        raise ConfigError(expected=expected, got=f"{count:,}", at="nodes", hint=hint)


class Senders(NamedTuple):
    """Who sent networks to each node in a round (`arrivals`), and the mixing matrix (`rows`)."""

    arrivals: Arrivals
    rows: MixingMatrix


Exchanged = Senders | Mapping[int, float]
"""The result of an exchange between peers, or the weights of a coordinator's mean."""


class Lockstep(Simulation):
    """A synchronous simulation in which every node trains a generator and a discriminator.

    Its arguments are those of `Simulation`.
    """

    STATE: ClassVar = {
        "askings": "_askings",
        "rng": "_rng",
        "weights": "_weights",
        "iterations": "_iterations_N",
        "tours": "_tours",
        "movements": "_movements",
        "round": "_round",
        "attackers": "_attackers",
        "lossy": "_lossy",
        "one_by_one": "_one_by_one",
        "federation": "_federation",
        "guards": "_guards",
        "watch": "_watch",
        "own_states": "_own_states",
    }

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        plan = self.plan
        self._index = {node: index for index, node in enumerate(plan.nodes)}
        self._askings = FeedbackRequests(plan) if plan.algorithm.asks else None
        self.cohort = (
            trainees(plan, [plan.nodes[i] for i in self.rank.own])
            if self._askings is None
            else plan.cohort(plan.nodes, asking=self._askings.asking)
        )
        self._draw = plan.algorithm.draw(plan.config.exchange, lockstep=True)
        self._rng = stream(plan.config.seed, EVERYONE, "draws")
        self._drawn: Arrivals = ()
        """The latest draw."""
        self._weights = _travelling_weights(plan)
        self._iterations_N = np.zeros(len(plan.nodes), dtype=np.int64)
        is_random = plan.config.swap.draw == "random"
        self._tours = Tours(len(plan.nodes), is_random=is_random)
        watched = [
            movement(plan.algorithm, plan.config.exchange, self._networks(place))
            for place in range(len(self.rank.own))
        ]
        self._movements = [one for one in watched if one is not None]
        self._silent: frozenset[int] = frozenset()
        """Nodes that send nothing in this round (`exchange.threshold`)."""
        self._diverged: frozenset[int] = frozenset()
        """The sites of a site model that are left out of all exchanges, as a daemon's gate does."""
        own = [plan.nodes[index] for index in self.rank.own]
        self._round = Round(plan, self.cohort, range(len(own)), own)
        self._guards: Guards | None = None
        self._watch: WorkerWatch | None = None
        is_seen = plan.algorithm.is_federated and not plan.config.fl.secure
        if plan.is_watchful and is_seen:
            self._watch = WorkerWatch(plan, self.rank, self.cohort.exchanged)
        if plan.is_guarded or push_guard(plan) != "off":
            self._guards = Guards(plan, self.rank, self.cohort.exchanged)
        self._attackers, self._lossy = Attackers(plan), LossyExchange(plan, self.rank)
        self._federation: Federation | None = None
        self._one_by_one: NodewiseExchange | None = None
        self._own_states = OwnStates(plan)
        if plan.algorithm.is_federated:
            kind = AsyncFederation if plan.algorithm.staleness else ChangeFederation
            self._federation = (kind if plan.sends_changes else Federation)(
                plan, self.rank, self.cohort.exchanged
            )
        elif self._attackers or not plan.algorithm.mixes_linearly(plan.config):
            self._one_by_one = NodewiseExchange(plan, self.cohort.exchanged, self._own_states)

    def state(self) -> Iterator[bytes]:
        yield from super().state()
        yield packed(self)
        yield from map(self.cohort.state, range(len(self.rank.own)))

    def restore(self, pieces: Iterator[bytes]) -> None:
        super().restore(pieces)
        restored(self, unpacked(next(pieces), self.plan.device))
        for place in range(len(self.rank.own)):
            self.cohort.restore(place, next(pieces))
        if not self.round and has_secrets(self.plan.config) and self.plan.price.is_once:
            self._keep_releases()

    def _keep_releases(self) -> None:
        """Starts from any statistics that are saved, since new noise would spend ε again."""
        plan = self.plan
        for generator_V, index in zip(self.cohort.vectors["G"], self.rank.own, strict=True):
            if is_file(path := self.directory.checkpoint(plan.nodes[index])):
                generator_V.copy_(load(path, plan.model).generator)

    @property
    def generator(self) -> Tensor:
        return self.cohort.scored[next(iter(self._places(self._sound)), 0)]

    @property
    def _sound(self) -> list[int]:
        """The nodes that have not diverged, and that the guards do not leave out."""
        plan, left_out = self.plan, set[str]()
        if self._guards is not None and any(kept_out := self._guards.kept_out):
            for decision in Conclusion(plan.overlay, kept_out, self._diverged).decisions.values():
                left_out.update(decision.missing)
        kept = (index for index, node in enumerate(plan.nodes) if node not in left_out)
        return [index for index in kept if index not in self._diverged]

    def _find_diverged(self) -> frozenset[int]:
        """Returns the nodes of a site model whose networks are not finite, unless all are so."""
        if not self.plan.model.kind.is_site_model:
            return frozenset()
        sums_O = sum(self.cohort.vectors[net].sum(1) for net in NETS)
        sums_N = self.rank.gather(torch.as_tensor(sums_O).cpu().double().numpy()[:, None])[:, 0]
        is_sound_N = np.isfinite(sums_N)
        return frozenset(np.flatnonzero(~is_sound_N).tolist() if is_sound_N.any() else ())

    def _unite(self) -> bool:
        if (united_OV := self._united()) is not None:
            self.cohort.scored.copy_(united_OV)
        return united_OV is not None

    def _united(self) -> Tensor | None:
        """Returns the generators of a site model as averaging after the training would leave them.

        It is `None` unless the run is meant to have one result, and the last step has not made it.
        """
        plan, config, sound = self.plan, self.plan.config, self._sound
        is_owed = self.last_step is None and (config.final == "average" or config.score.patience)
        is_shared = plan.model.kind.is_site_model and "G" in plan.algorithm.mixed
        is_plain = config.robust.is_trusting and not (self._attackers or self._federation)
        if not (is_owed and is_shared and is_plain and sound[1:] and not config.allow_disconnected):
            return None
        united_OV = self.cohort.scored.clone()
        with self._rows_kept(united_OV):
            self.rank.mix(mixing_rows(self._among_sound([sound] * self.rank.nodes)), united_OV)
        return united_OV

    def _rows_kept(self, generators_OV: Tensor) -> AbstractContextManager[None]:
        """Returns a context after which the generators have the newest row of each site."""
        if not has_clocks(self.plan):
            return nullcontext()
        model = self.plan.model
        buffers = generators_OV[:, model.generator.parameters :].cpu().double().numpy()
        others = torch.from_numpy(self.rank.gather(buffers)[self._sound]).float()
        own = [generators_OV[place] for place in self._places(self._sound)]
        return model.family.keeping_rows(own, others, Merger()) if own else nullcontext()

    def _among_sound(self, arrivals: Arrivals) -> Arrivals:
        """Returns each node's senders, without the messages from or to a node that has diverged."""
        if not self._diverged:
            return arrivals
        return [
            [source for source in sources if self._diverged.isdisjoint((source, node))]
            for node, sources in enumerate(arrivals)
        ]

    def _honest_generators(self) -> Iterable[Tensor]:
        nodes, hostile = self.plan.nodes, self.plan.attackers
        own = enumerate(self.rank.own)
        return (self.cohort.vectors["G"][place] for place, at in own if nodes[at] not in hostile)

    def _nodes(self) -> Iterable[str]:
        return self.plan.nodes

    def score(self) -> None:
        nodes = self.plan.nodes
        with self._timed("score_s"):
            own = [
                self._score_generator(vector_P, nodes[index])
                for vector_P, index in zip(self.cohort.scored, self.rank.own, strict=True)
            ]
            scores = self._of_all_ranks(own)
            self.distances = self._distances()
            if self.plan.config.score.discriminators:
                self.recognition = self._recognition()
        sampled = self.plan.scoring.sampled_nodes
        indices = [self._index[node] for node in sampled]
        rows = self.rank.rows(indices, self.cohort.scored)
        self._finish_scoring(scores, dict(zip(sampled, rows, strict=True)))

    def _recognition(self) -> dict[str, list[float]]:
        """Returns, by honest node and class, how well its discriminator tells real from fake."""
        plan, vectors = self.plan, self.cohort.vectors
        own_OC = [
            plan.scoring.recognition(generator_P, discriminator_P, plan.nodes[index])
            for generator_P, discriminator_P, index in zip(
                vectors["G"], vectors["D"], self.rank.own, strict=True
            )
        ]
        rows = self.rank.gather(np.array(own_OC)).tolist()
        return {
            node: classes
            for node, classes in zip(plan.nodes, rows, strict=True)
            if node not in plan.attackers
        }

    def measure(self) -> None:
        nodes = self.plan.nodes
        measured = set(self.plan.scoring.measured_nodes)
        with self._timed("score_s"):
            own_OK = np.zeros((len(self.rank.own), FIGURES + self.plan.dataset.classes))
            for row_K, vector_P, index in zip(
                own_OK, self.cohort.scored, self.rank.own, strict=True
            ):
                if nodes[index] in measured:
                    row_K[:] = self.plan.scoring.quality(vector_P, nodes[index]).numbers()
            rows = zip(nodes, self.rank.gather(own_OK).tolist(), strict=True)
        self.quality = {
            node: MeasuredQuality.of_numbers(row) for node, row in rows if node in measured
        }
        self._record_quality()

    def save(self, reason: str) -> None:
        with self._timed("log_s"):
            self._save()
            for node, count in zip(self.plan.nodes, self._iterations_N.tolist(), strict=True):
                body = schema.NodeStopped(reason=reason, iterations=count, rounds=self.round)
                self._record(body, node)

    def close(self) -> None:
        if isinstance(self.cohort, WorkerPool):
            self.cohort.close()

    def _epsilon(self, node: str) -> float | None:
        iterations = int(self._iterations_N[self._index[node]])
        return self.plan.epsilon(iterations + self.repeated, node)

    def _take_last_step(self) -> None:
        """Makes the nodes converge after training, by a vote or by averaging (the setting `final`).

        This is skipped if all nodes already hold the same networks, as after a coordinator's mean.
        """
        step = self.plan.config.final
        assert step != "none"
        agreed: int | None = len(self.plan.nodes) if step == "agree" else None
        origin: str | None = None
        before = self.standing()
        if not self._are_equal():
            with self._timed("log_s"):
                self._save()  # a failure in the last step must not lose the training
            self._publish()
            before = self.standing()
            if step == "agree":
                agreed, origin = self._agree()
            else:
                self.scored_round = None  # averaging outdates the scores
                if has_exact_mean(self.plan):
                    self._take_mean()
                else:
                    with self._rows_kept(self.cohort.vectors["G"]):
                        self._average()
                self.cohort.scored.copy_(self.cohort.vectors["G"])
            for place in range(len(self.rank.own)):
                follow_last_step(self.plan, self.cohort, place)
            self.score()
            self._keep_best()
            if self.plan.config.score.final_samples:
                self.measure()
        self.last_step = LastStepResult(
            step=step, rounds=self.last_rounds, agreed=agreed, origin=origin, before=before
        )

    def _are_equal(self) -> bool:
        """Returns whether all nodes hold identical networks, including the generator's EMA."""
        first_N = [0] * len(self.plan.nodes)
        differ_O = np.zeros((len(self.rank.own), 1))
        for matrix_OP in (self.cohort.scored, self.cohort.vectors["G"], self.cohort.vectors["D"]):
            for place, first_P in enumerate(self.rank.fetch(first_N, matrix_OP)):
                own_P = matrix_OP[place]
                differ_O[place] += not torch.allclose(own_P, first_P, 0, 0, equal_nan=True)
        return not self.rank.gather(differ_O).any()

    def _publish(self) -> None:
        """Replaces each generator by its moving average (EMA), since training is over."""
        if self._guards is not None:
            self._guards.end_training()
        self.cohort.vectors["G"].copy_(self.cohort.scored)
        for place in range(len(self.rank.own)):
            publish_averages(self.plan, self.cohort, place)
        self.distances = self._distances()

    def _distances(self) -> dict[Net, np.ndarray]:
        """Returns the distance of each honest node's networks from their mean."""
        vectors = self.cohort.vectors
        if self._attackers:
            return {
                net: distances_from_mean(self._attackers.without(vectors[net])) for net in vectors
            }
        return {net: self.rank.distances_from_mean(vectors[net]) for net in vectors}

    def _agree(self) -> tuple[int, str]:
        """Holds a vote after training, and lets every node adopt the best networks that it knows
        of.

        Returns the number of nodes that made the most common choice, and the id of the node that
        trained the networks they chose.
        """
        plan = self.plan
        self._draw = plan.algorithm.last_step_draw(plan.config)
        with self._timed("exchange_s"):
            schedule = last_step.ElectionSchedule(self._rehearsed(last_step.spreading_rounds))
        election = Election(plan, self.rank, self.cohort.vectors["G"], schedule)
        asked = last_step.judging(plan.overlay.neighbor_indices(), self._rng)
        for round_ in range(1, schedule.rounds + 1):
            self.last_rounds = round_
            arrivals = asked[round_ - 1] if round_ <= len(asked) else self._arrivals()
            log = self._exchange_log(plan.algorithm.shared)
            # Casting a vote means computing a score, which dominates the time.
            with self._timed("score_s"):
                entries = list(election.play(round_, arrivals, log))
            self._end_last_round([(log, entries)])
        origins = election.origins()
        with self._timed("exchange_s"):
            for net in plan.algorithm.shared:
                self.rank.mix(copying_rows(origins), self.cohort.vectors[net])
            self.cohort.scored.copy_(self.cohort.vectors["G"])
        for voter in election.voters():
            merit = voter.merit(voter.choice)
            body = schema.Agreed(origin=merit.origin, merit=merit.score, votes=merit.votes)
            self._record(body, voter.node)
        agreed, origin = max((count, -origin) for origin, count in Counter(origins).items())
        return agreed, plan.nodes[-origin]

    def _average(self) -> None:
        """Runs rounds of averaging without training, until all nodes' networks are nearly equal."""
        bundles = self.plan.algorithm.last_step_bundles
        with self._timed("exchange_s"):
            rounds = self._rehearsed(last_step.averaging_rounds)
        for round_ in range(1, rounds + 1):
            self.last_rounds = round_
            with self._timed("exchange_s"):
                exchanges = [(self._exchange_log(nets), self._exchange(nets)) for nets in bundles]
                self.cohort.scored.copy_(self.cohort.vectors["G"])  # scored after an interrupt
            self._end_last_round([(log, self._entries(log, heard)) for log, heard in exchanges])

    def _brought(self, net: Net) -> Tensor:
        """Returns what the nodes send for the last mean, and leaves their own networks alone."""
        sent_OE = self.cohort.exchanged[net]
        if self._attackers:
            self._attackers.poison(net, sent_OE := sent_OE.clone())
        return sent_OE

    def _forged(self, net: Net, sender: int, held_E: Tensor) -> Tensor:
        crowd = self._attackers.crowd(net, self.cohort.exchanged[net])
        return self._attackers.sent(net, sender, None, held_E, crowd)

    def _take_mean(self) -> None:
        """Gives all nodes the exact mean of their networks along a tree, as paired daemons do."""
        plan, nets = self.plan, self.plan.algorithm.shared
        brought = {net: self._brought(net) for net in nets}
        if self._guards is not None:
            self._guards.check_last(self._diverged, self._forged)
        kept_out = self._guards.kept_out if self._guards else [set()] * len(plan.nodes)
        end = Conclusion(plan.overlay, kept_out, self._diverged)
        for arrivals, rows in end.tree.steps():
            self.last_rounds += 1
            log = self._exchange_log(nets)
            self._end_last_round([(log, log.between_nodes(arrivals, rows))])
        with self._timed("exchange_s"), self._rows_kept(self.cohort.vectors["G"]):
            for net in nets:
                self.cohort.exchanged[net].copy_(brought[net])
                self.rank.mix(end.tree.mean(), self.cohort.exchanged[net])
        self._hand_out(end)

    def _hand_out(self, end: Conclusion) -> None:
        """Lets honest nodes fetch a majority's generator, and logs the mean that each holds."""
        plan, ids = self.plan, self.plan.nodes
        honest = {node for node in end.roots if ids[node] not in plan.attackers}
        fetched = {node: end.fetched[node] for node in honest & end.fetched.keys()}
        self._apart = tuple(ids[node] for node in honest if not end.decisions[node].is_result)
        if fetched:
            origins = [fetched.get(node, node) for node in range(len(ids))]
            self.rank.mix(copying_rows(origins), self.cohort.vectors["G"])
        has_shares = is_listable(ids)
        for node, root in (end.roots | fetched).items():
            members = end.tree.members[root]
            shares = {ids[one]: 1 / len(members) for one in sorted(members)} if has_shares else None
            left_out = sorted(end.decisions[node].missing) or None
            body = schema.Averaged(
                origin=ids[root], nodes=len(members), shares=shares, left_out=left_out
            )
            if node in honest or node not in end.fetched:
                self._record(body, ids[node])

    def _rehearsed(self, rounds: Callable[[Draw, Neighbors, np.random.Generator], int]) -> int:
        neighbors = self.plan.overlay.neighbor_indices()
        rng = stream(self.plan.config.seed, EVERYONE, "rehearsal")
        return rounds(self._draw, neighbors, rng)

    def _end_last_round(self, exchanges: list[tuple[ExchangeLog, Iterable[Entry]]]) -> None:
        with self._timed("log_s"):
            for log, entries in exchanges:
                self._record_entries(log, entries)
            self._flush()
        self.on_round(self)

    def _checkpoints(self, united_OV: Tensor | None = None) -> Iterator[Checkpoint]:
        matrices: dict[str, Tensor] = {net: self.cohort.vectors[net] for net in NETS}
        if self.plan.config.train.ema or united_OV is not None:
            matrices["ema"] = self.cohort.scored if united_OV is None else united_OV
        nodes, local = self.plan.nodes, []
        if self.plan.model.step == "own":
            own = (self.plan.local_state(nodes[index]) for index in self.rank.own)
            local = [state for _, state in self.rank.collect_bytes(own)]
        for index, vectors in self.rank.collect(matrices):
            networks = {net: vectors[net] for net in NETS}
            saved = self._checkpoint(nodes[index], networks, vectors.get("ema"))
            yield replace(saved, local=local[index]) if local else saved

    def _save(self) -> None:
        # A run may be killed at any time, and these checkpoints are then its result.
        for checkpoint in self._checkpoints(self._united()):
            self._write_checkpoint(checkpoint, self.plan.model)
        self.saved_iterations = self.iterations

    def _play_round(self) -> None:
        before, iterations_before = self.costs, self.iterations
        weights = self._federation.select() if self._federation else None
        trained = list(range(self.rank.nodes) if weights is None else weights)
        with self._timed("train_s"):
            if self._watch is not None:
                self._watch.begin_round()
            if self._federation and weights is not None:
                self._federation.begin(weights)
            mean_P = self.cohort.scored[0].clone() if self._has_common_average else None
            self._round.start(self.round, self._places(i for i in trained if self._iterations_N[i]))
            losses = self._train(trained)
        self.round += 1
        self._diverged = self._find_diverged()
        if weights and self._diverged and (total := sum(weights.get(i, 0) for i in self._sound)):
            weights = {i: share / total for i, share in weights.items() if i not in self._diverged}
        algorithm, config = self.plan.algorithm, self.plan.config
        bundles, swapped = (
            algorithm.due(self.round, config),
            algorithm.swaps_due(self.round, config),
        )
        with self._timed("exchange_s"):
            if algorithm.own is not None:
                own_O2 = np.array([*zip(losses.g, losses.d, strict=True)], dtype=np.float64)
                self._own_states.losses_N2 = self.rank.gather(own_O2)
            self._silent = self._without_news() if bundles else frozenset()
            self._round.end(self.iterations - iterations_before)
            exchanges = [(nets, self._exchange(nets, weights)) for nets in bundles]
            sources = self._swap(swapped) if swapped else ()
            if mean_P is not None:
                self._follow(mean_P, self.iterations - iterations_before)
        train_s = self.costs.train_s - before.train_s
        exchange_s = self.costs.exchange_s - before.exchange_s
        with self._timed("exchange_s"):  # any time here is spent waiting for other ranks
            own = [(d, g, train_s, exchange_s) for d, g in zip(losses.d, losses.g, strict=True)]
            figures_NK = self.rank.gather(np.array(own, dtype=np.float64))
        with self._timed("log_s"):
            for nets, heard in exchanges:
                log = self._exchange_log(nets)
                self._record_entries(log, self._entries(log, heard))
            if swapped:
                log = self._exchange_log(swapped)
                self._record_entries(log, log.between_partners(sources, 1 - config.swap.kept))
            for node, news in self._guards.take_news() if self._guards is not None else ():
                self._record(news, node)
            self._record_askings()
            self._record_round(figures_NK, trained)

    @property
    def _has_common_average(self) -> bool:
        """Whether the generator's moving average is the coordinator's, and not each node's own."""
        return bool(self._federation and self.plan.config.train.ema)

    def _follow(self, mean_P: Tensor, added: int) -> None:
        """Updates the coordinator's moving average after a round, and gives it to every node."""
        trained, ema = self.plan.model.generator.parameters, self.plan.config.train.ema
        follow_round(mean_P, self.cohort.vectors["G"][0], trained, ema, added, self.iterations)
        self.cohort.scored.copy_(mean_P)

    def _train(self, trained: Sequence[int]) -> Losses:
        """Trains the nodes with indices `trained` for a round; returns this process's losses."""
        left = self.length.iterations - self.iterations
        iterations = min(self.plan.exchange_every, left)
        idle = {self._index[node] for node in self.plan.idle}
        losses = self.cohort.train(iterations, self._places(i for i in trained if i not in idle))
        self.iterations += iterations
        self._iterations_N[trained] += iterations
        return losses

    def _places(self, nodes: Iterable[int]) -> list[int]:
        """Converts global node indices to this process's row indices, dropping others' nodes."""
        own = self.rank.own
        return [node - own.start for node in nodes if node in own]

    def _exchange(self, nets: tuple[Net, ...], weights: Weights | None = None) -> Exchanged:
        """Chooses receivers for the networks `nets`, and merges what each node receives.

        With a coordinator, `weights` holds the selected workers' shares, and all nodes get their
        mean. If `nets` is empty, nodes send generated images instead. Returns who contributed how
        much, for the log.
        """
        if self._federation and weights is not None:
            for net in nets:
                self._attackers.poison(net, self.cohort.exchanged[net])
            for news in self._watch.news(weights, self.round) if self._watch is not None else ():
                self._record(news, COORDINATOR)
            return self._federation.aggregate(weights)
        heard = self._heard(self._among_sound(self._arrivals(nets)))
        if not nets:
            self._send_images(heard.arrivals)
            return heard
        (arrivals, rows), guards, limited = heard, self._guards, None
        round_ = None if self.last_rounds else self.round
        if guards is not None:
            limited = partial(guards.limited, arrivals=arrivals, rows=rows, round_=round_)
        if self._one_by_one is not None:
            rows = self._one_by_one.mix(nets, rows, round_, limited)
        else:
            rows = guards.limited_as_held(nets, arrivals, rows, round_) if guards else rows
            for net in nets:
                self._lossy.mix(net, rows, self.cohort.exchanged[net], arrivals)
        if guards is not None:
            guards.merged(nets, arrivals)
        return Senders(arrivals, rows)

    def _send_images(self, arrivals: Arrivals) -> None:
        """Generates images at every sender and delivers them; `arrivals[i]` lists `i`'s senders."""
        senders = {source for sources in arrivals for source in sources}
        packets = {sender: self.cohort.pack(sender, self.round) for sender in sorted(senders)}
        for receiver, sources in enumerate(arrivals):
            for source in sources:
                self.cohort.take(receiver, packets[source])

    def _swap(self, swapped: tuple[Net, ...]) -> Sequence[int]:
        """Swaps the networks `swapped` between neighbors; returns each node's partner by index.

        A node that does not swap is its own partner.
        """
        sources = self._tours.swap(self.plan.overlay.neighbor_indices(), self._rng)
        if self._diverged:
            pairs = enumerate(sources)
            sources = [j if self._diverged.isdisjoint((i, j)) else i for i, j in pairs]
        kept = self.plan.config.swap.kept
        for net in swapped:
            exchanged_OE = self.cohort.exchanged[net]
            if self._attackers:
                self._attackers.swap(net, exchanged_OE, sources)
                without_negative_moments(exchanged_OE, self.plan.model.networks[net])
            self._lossy.mix(net, swapping_rows(sources, kept), exchanged_OE)
        return sources

    def _heard(self, arrivals: Arrivals) -> Senders:
        """Builds the mixing matrix for a round, given each node's senders (`arrivals`).

        If the algorithm sends averaging weights along, as push-sum does, they are used and updated.
        Otherwise, and always when averaging after training, all networks count equally.
        """
        if self._weights and not self.last_rounds:
            return Senders(*weighted_rows(arrivals, self._weights))
        return Senders(arrivals, mixing_rows(arrivals))

    def _arrivals(self, nets: tuple[Net, ...] = NETS) -> Arrivals:
        """Chooses who sends the networks `nets` to whom, and returns each node's senders.

        During training, nodes that have changed by less than `exchange.threshold` do not send.
        """
        drawn: Arrivals
        algorithm, draw = self.plan.algorithm, self._draw
        if algorithm.has_own_draw and not self.last_rounds:
            states = [*map(self._own_states.of, range(self.rank.nodes))]
            drawn = self.plan.own_exchange.arrivals(self.round, nets, states)
        elif self.plan.is_paired and not self.last_rounds:
            partner_of, group = self.plan.pairings.first.partner, algorithm.bundles.index(nets)
            partners = (partner_of(node, self.round, group) for node in self.plan.nodes)
            drawn = [[] if partner is None else [self._index[partner]] for partner in partners]
        else:
            if self.plan.sends_apart and nets == algorithm.bundles[1]:
                exchange = self.plan.config.exchange
                draw = algorithm.draw(exchange, lockstep=True, taken=self._drawn)
            drawn = self._drawn = draw(self.plan.overlay.neighbor_indices(), self._rng)
        if not self._silent or self.last_rounds:
            return drawn
        return [[source for source in sources if source not in self._silent] for sources in drawn]

    def _networks(self, place: int) -> dict[Net, Tensor]:
        """Returns the weights of this process's node number `place`, without Adam's moments."""
        return {net: matrix_OP[place] for net, matrix_OP in self.cohort.vectors.items()}

    def _without_news(self) -> frozenset[int]:
        """Returns the nodes that have changed by less than `exchange.threshold` since sending."""
        if not self._movements:
            return frozenset()
        own = [[one.is_news(self._networks(i))] for i, one in enumerate(self._movements)]
        is_news_N = self.rank.gather(np.array(own, dtype=np.float64))[:, 0]
        return frozenset(np.flatnonzero(is_news_N == 0).tolist())

    def _entries(self, log: ExchangeLog, heard: Exchanged) -> Iterator[Entry]:
        if isinstance(heard, Mapping):
            return log.through_coordinator(heard)
        if self._federation:  # the mean of a last step
            return log.through_coordinator()
        if self._one_by_one is not None:
            log.details = self._one_by_one.details.get(log.nets, {})
        if self.plan.algorithm.traits.trade == "pair" and not self.last_rounds:
            return log.between_pairs(heard.arrivals)
        limited = self._guards.details.get(log.nets, {}) if self._guards else {}
        log.details = {**log.details, **limited}
        is_uneven = self._weights or self._one_by_one is not None or self._guards is not None
        return log.between_nodes(heard.arrivals, heard.rows if is_uneven else None)

    def _exchange_log(self, nets: tuple[Net, ...]) -> ExchangeLog:
        size = sum(self.plan.codecs[net].bytes for net in nets)
        size = size or self.plan.images_bytes
        purpose: str | None = self.plan.algorithm.traits.purpose
        if self.last_rounds:
            purpose = "average" if self.plan.config.final == "average" else None
        log = ExchangeLog(self.plan.nodes, self._log_round, nets, size, purpose)
        if self._federation and not self.last_rounds:
            log.sizes = self._federation.sizes
        elif self._one_by_one is not None and not self.last_rounds:
            log.sizes = self._one_by_one.sizes.get(nets, {})
        return log

    def _record_entries(self, log: ExchangeLog, entries: Iterable[Entry]) -> None:
        if self.records is None:
            return
        for node, body in entries:
            self._record(body, node)
            if isinstance(body, schema.VectorSent):
                count_vector(self.kinds, node, body)
        self.messages += log.messages
        self.bytes_total += log.total_bytes

    def _record_askings(self) -> None:
        """Logs each node's total feedback traffic of this round, with `gossip-feedback` only."""
        if self._askings is None:
            return
        for node, body in self._askings.traffic(self.round):
            self._record(body, node)
            count_sent(self.kinds, body)
            self.messages += sum(tally.messages for tally in body.sent.values())
            self.bytes_total += sum(tally.payload_bytes for tally in body.sent.values())

    def _step_metrics(self, index: int) -> dict[str, float | None] | None:
        if self.plan.model.step != "own" or index not in self.rank.own:
            return None
        return step_metrics(self.cohort, index - self.rank.own.start)

    def _record_round(self, figures_NK: np.ndarray, trained: Sequence[int]) -> None:
        for index in trained:
            loss_d, loss_g, train_s, exchange_s = figures_NK[index].tolist()
            body = schema.RoundFinished(
                round=self.round,
                iterations=int(self._iterations_N[index]),
                loss_d=loss_d,
                loss_g=loss_g,
                train_s=train_s,
                exchange_s=exchange_s,
                metrics=self._step_metrics(index),
            )
            self._record(body, self.plan.nodes[index])


def _travelling_weights(plan: LoadedPlan) -> list[Averaging | SumWeights]:
    """Returns each node's averaging weight (as in push-sum), if it is sent with the networks.

    For algorithms that send no such weight, the list is empty.
    """
    algorithm, config = plan.algorithm, plan.config.exchange
    rules = [algorithm.weighting(config, plan.counted(node)) for node in plan.nodes]
    return [weights for weights in rules if weights is not None and weights.travels]
