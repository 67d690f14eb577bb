"""Mixing analysis from the log: influence, reach, spectral gap and consensus distance.

Shape letters: N nodes.
"""

import math
import sys
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec
import numpy as np

from p2pgan.config.model_kind import model_kind
from p2pgan.config.robust import RobustConfig
from p2pgan.errors import RecordError
from p2pgan.files import natural
from p2pgan.overlay.analysis import metropolis_hastings, spectral_gap, steady_distance
from p2pgan.overlay.files import read as read_overlay
from p2pgan.record import schema
from p2pgan.record.rundir import Log, RunDirectory, skimmed
from p2pgan.record.schema import Record
from p2pgan.seeds import stream
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, names_text, number_text
from p2pgan.types import COORDINATOR, NETS, Net
from p2pgan.user_code import is_own
from p2pgan.views.algorithms import APART, LOG_TRAITS, traits_of
from p2pgan.views.summary import RunState
from p2pgan.views.terminal.tables import MATRIX_NODES_MAX, table
from p2pgan.views.vectors.exchanges import DENSE_NODES_MAX
from p2pgan.views.vectors.remix import FOLLOWED, Lineage, Matrix, MixingMode, Remix, Vector

# --------------------------------------------------------------------------------------------------
# The consensus distance that mixing alone predicts.
#
# If each round of training moved every node equally far in an independent direction, the distance
# would follow from the mixing. So the logged exchanges are replayed on random walks, and one step
# size is fitted for the whole run. A deviation from the prediction shows that training has changed,
# not mixing.
#
# Source: Xiao, Boyd and Kim, *Distributed average consensus with least-mean-square deviation*,
# 2007: `x <- W x + v` with independent `v`. Their `W` is constant (`overlay/analysis.py`); here it
# is the logged mixing.
#
# Shape letters: N nodes, S values of a vector.

VALUES_OF_ALL: Final = 2560
"""The minimum of N × S. The relative error of a distance is `1 / sqrt(2 N S)`, or 1.4 %."""

VALUES_MIN: Final = 32


class DistancePoint(msgspec.Struct, frozen=True, kw_only=True):
    """The measured and predicted distance of the nodes' weights from their mean in one round."""

    round: int
    logged: float
    predicted: float
    """The distance if every round moved every node by the fitted step."""


class DistanceFit(msgspec.Struct, frozen=True, kw_only=True):
    """A random-walk model fitted to how far the nodes' weights were from their mean over a run."""

    step: float
    """The least-squares estimate of how far a round of training moves a node."""
    looks: list[DistancePoint]


class DistanceModel:
    """Predicts how far apart the nodes' weights would be if training were a random walk.

    It replays the logged averaging on small stand-in arrays, which take one random unit step per
    round.

    Args:
        state: tells the attackers, and the distances that the training alone has given.
        course: which networks to follow, and how the run was synchronized.
        window: the rounds in which distances are compared with the logged ones.
        nodes: the approximate number of nodes, which determines the size of the arrays.
    """

    def __init__(self, state: RunState, course: MixingMode, window: range, nodes: int) -> None:
        looks = (one for one in reversed(state.curves().consensus) if not one.is_after)
        self._looks = {one.round: one for one in looks if one.round in window}
        self._left_out = {*state.history.hostile, COORDINATOR}
        self._values = max(VALUES_MIN, -(-VALUES_OF_ALL // nodes))
        self._streams: dict[str, np.random.Generator] = {}
        self._remix = Remix(course, lambda node: np.zeros(self._values), self._train)
        self._nodes: set[str] = set()
        self._steps: dict[int, float] = {}
        """By round, the consensus distance of vectors that a round of training moves by 1."""

    def add(self, record: Record) -> None:
        self._remix.add(record)
        match record.body:
            case schema.RoundFinished():
                self._nodes.add(record.node)
            case schema.Consensus(round=round_) if round_ in self._looks:
                if round_ not in self._steps:  # a last step may measure the last round again
                    self._steps[round_] = self._distance()

    def _train(self, node: str, vector: Vector) -> Vector:
        if node not in self._streams:
            self._streams[node] = stream(0, node, "mixing-steps")
        moved: Vector = self._streams[node].standard_normal(self._values)
        moved += vector
        return moved

    def _distance(self) -> float:
        """Returns the root-mean-square distance of the nodes' stand-in arrays from their mean.

        Attackers and the coordinator are left out, as they are in the logged consensus distance.
        """
        nodes = self._nodes - self._left_out
        if not nodes:
            return 0.0
        vectors_NS = np.stack([self._remix.held(node) for node in sorted(nodes)])
        return math.sqrt(np.square(vectors_NS - vectors_NS.mean(0)).sum() / vectors_NS.size)

    @property
    def steps(self) -> float | None:
        """The predicted distance of nodes from their mean, in units of one round's training step.

        It is averaged over the rounds with a logged distance, and is `None` if there are none.
        """
        return float(np.mean([*self._steps.values()])) if self._steps else None

    def of(self, net: Net) -> DistanceFit | None:
        """Fits the random walk's step size to the logged distances of generators or discriminators.

        Returns `None` if no distance was logged for `net`, or if all predicted distances are 0.
        """
        known = [
            (round_, logged, steps)
            for round_, steps in sorted(self._steps.items())
            if (logged := getattr(self._looks[round_], net.lower())) is not None
        ]
        squares = sum(steps**2 for _, _, steps in known)
        if not squares:
            return None
        step = sum(logged * steps for _, logged, steps in known) / squares
        looks = [DistancePoint(round=r, logged=x, predicted=step * steps) for r, x, steps in known]
        return DistanceFit(step=step, looks=looks)


LEAST_SHARE: Final = 1e-6
"""The smallest remaining share of a difference that gives a gap; less is rounding noise."""

TRAINING: Final = range(1, sys.maxsize)
"""All rounds in which nodes train."""


class Mixing(msgspec.Struct, frozen=True, kw_only=True):
    """An analysis of how averaging spread the nodes' weights among them over a range of rounds.

    It covers the generators, the discriminators, or both if they are sent together.
    """

    nets: tuple[Net, ...]
    """The networks of the group, which are sent together and so are mixed alike."""
    first_round: int
    last_round: int
    nodes: list[str]
    """Ids in the order of rows and columns."""
    w_NN: Matrix
    """The effective mixing matrix: the share of each node's initial networks (column) in each
    node's final ones (row). Rows sum to 1."""
    influence_NN: Matrix
    """Each node's share (column) of the training contained in each node's networks (row). Rows sum
    to 1, or to 0 without training."""
    heard: dict[str, float]
    """Each node's mean influence on the others; 1 is an even share."""
    reach: dict[str, int | None]
    """Rounds until a node's training reached all nodes still running; `None`: never."""
    median_reach: float | None
    """The median of `reach`; `None` if half of the nodes never reached all others."""
    gap: float
    """The spectral gap per round: at 1 all nodes agree after one round, at 0 never."""
    gap_rounds: int
    """The number of leading rounds from which `gap` is estimated."""
    overlay_gap: float | None = None
    """The gap of the overlay's Metropolis-Hastings matrix; `None` without an overlay or with a
    coordinator."""
    spread: dict[Net, DistanceFit] = {}
    """The logged consensus distances, and those that mixing alone predicts."""
    steps: float | None = None
    """The mean consensus distance in training steps; `None` without measurements."""
    overlay_steps: float | None = None
    """The steady-state `steps` under the overlay's matrix; `None` without one, or if the nodes
    would never agree."""
    staleness: dict[int, int] = {}
    """Counts of mixed vectors by staleness in rounds."""
    notes: list[str] = []
    """Caveats about the analysis."""

    def to_dict(self) -> dict[str, Any]:
        """Returns the analysis as plain values for JSON."""
        fields = {name: getattr(self, name) for name in self.__struct_fields__}
        plain: dict[str, Any] = msgspec.to_builtins(
            fields, enc_hook=lambda array: array.tolist(), str_keys=True
        )
        return plain


def mixing_of(
    state: RunState, window: range = TRAINING, nets: Sequence[Net] = NETS
) -> list[Mixing]:
    """Analyzes how averaging spread the nodes' weights among them during the rounds in `window`.

    Returns one analysis for each of `nets`, or a shared one if generator and discriminator are sent
    together. It replays the logged weights, which the state does not keep.

    Raises:
        RecordError: if the log lacks a node or has none of these rounds, if the algorithm does
            not take weighted means, or if there are more than `DENSE_NODES_MAX` nodes.
        OverlayError: if the run's `overlay.json` cannot be read.
    """
    log, window = state.log, range(max(window.start, TRAINING.start), window.stop)
    if not state.history.starts:
        raise RecordError(
            message="cannot analyze weight averaging: the log's `run_started` record is missing",
            at=str(log),
            hint="pass the whole run directory",
        )
    _check(state.history.settings, str(log))
    traits = traits_of(state.history.settings["algorithm"])
    watches = [
        MixingAnalysis(
            state, MixingMode(bundle, state.clock.is_lockstep, traits.is_federated), window
        )
        for bundle in _bundles(state)
        if not {*bundle}.isdisjoint(nets)
    ]
    if not watches:
        raise RecordError(
            message=f"this run does not average the weights of network `{', '.join(nets)}`",
            at=str(log),
        )
    for record in skimmed(log):
        if isinstance(record.body, schema.VectorMixed) and _is_unweighted(record.body):
            raise RecordError(
                message="cannot analyze this run: its nodes merged networks without averaging them",
                at=str(log),
                hint="use `p2pgan logs exchanges` to see which nodes sent to which",
            )
        if isinstance(record.body, (*FOLLOWED, schema.Consensus)):
            for watch in watches:
                watch.add(record)
    if unlogged := {link.sender for link in state.links() if link.received} - state.tally.writers:
        raise RecordError(
            message=f"cannot analyze weight averaging without the logs of {names_text(unlogged)}",
            at=str(log),
            hint="gather all logs with `p2pgan logs fetch`",
        )
    if not all(watch.lineage.last_round for watch in watches):
        raise RecordError(
            message=f"cannot analyze weight averaging: no node has finished round {window.start}",
            at=str(log),
        )
    overlay_NN = None if traits.has_coordinator else _overlay_matrix(log)
    return [watch.result(overlay_NN) for watch in watches]


def _is_unweighted(merge: schema.VectorMixed) -> bool:
    return merge.weight is None and merge.purpose is None


def _overlay_matrix(log: Log) -> Matrix | None:
    """Returns the overlay's Metropolis-Hastings matrix; `None` without an overlay."""
    if not isinstance(log, RunDirectory) or not log.overlay_json.is_file():
        return None
    return metropolis_hastings(read_overlay(log.overlay_json))


def _check(config: Mapping[str, Any], at: str) -> None:
    """Raises `RecordError` unless nodes combine weights by weighted means and are few enough.

    `config` is the run's configuration, and `at` names the log in the error.
    """
    if unmixed := traits_of(name := config["algorithm"]).unmixed:
        raise RecordError(
            message=f"there is no weight averaging to analyze in `{name}`, {unmixed}",
            at=at,
            hint="use `p2pgan logs exchanges` to see which nodes sent to which",
        )
    if config["nodes"] > DENSE_NODES_MAX:
        raise RecordError(
            message=f"weight averaging can be analyzed for at most {DENSE_NODES_MAX:,} nodes, "
            f"but the run has {config['nodes']:,}",
            at=at,
            hint="use `p2pgan logs summary` to see how far apart the nodes' weights are",
        )
    robust = msgspec.convert(config.get("robust", {}), RobustConfig)
    for key, rule in map(robust.rule, NETS):
        # The log says of a user's own rule whether it has taken means.
        if not is_own(rule) and rule.partition(":")[0] not in ("mean", "clipped-gossip"):
            raise RecordError(
                message=f"cannot analyze this run: its rule `{rule}` is not a weighted mean; "
                "only `mean` and `clipped-gossip` are supported",
                at=f"{at}: {key}",
            )


def _bundles(state: RunState) -> Sequence[tuple[Net, ...]]:
    """Returns the networks that are sent together. Of a user's algorithm, only the log tells."""
    if traits := LOG_TRAITS.get(state.history.settings["algorithm"]):
        return traits.bundles
    merges = (one.body for one in skimmed(state.log) if isinstance(one.body, schema.VectorMixed))
    bundles = {tuple(merge.nets) for merge in merges if merge.purpose is None}
    return [group for group in APART if group in bundles] or [NETS]


class MixingAnalysis:
    """Builds a `Mixing` analysis from log records, for networks that are sent together."""

    def __init__(self, state: RunState, course: MixingMode, window: range) -> None:
        self._course, self._window, self._history = course, window, state.history
        self.lineage = Lineage(course, window, nodes := state.history.settings["nodes"])
        self._spreading = DistanceModel(state, course, window, nodes)
        self._is_alike = not (course.is_federated or state.history.has_stand_ins)
        """Whether nodes begin alike, and training alone moves them apart."""
        self._staleness: Counter[int] = Counter()
        self._sizes: set[int | None] = set()
        """The bytes of the mixed messages. Those of a `joint-` model differ only as changes."""

    def add(self, record: Record) -> None:
        self.lineage.add(record)
        if self._is_alike:
            self._spreading.add(record)
        body = record.body
        if not isinstance(body, schema.VectorMixed) or (late := body.staleness_rounds) is None:
            return
        if {*self._course.nets} <= {*body.nets} and body.round + late in self._window:
            self._staleness[late] += 1
            if body.purpose is None:
                self._sizes.add(body.bytes)

    def result(self, overlay_NN: Matrix | None) -> Mixing:
        """Returns the analysis; `overlay_NN` is the overlay's Metropolis-Hastings matrix, if
        any."""
        lineage, spreading = self.lineage, self._spreading
        w_NN, influence_NN, reach = lineage.matrix(), _shares(lineage.training()), lineage.reach()
        rounds = self._rounds_of_gap()
        return Mixing(
            nets=self._course.nets,
            first_round=self._window.start,
            last_round=lineage.last_round,
            nodes=lineage.nodes,
            w_NN=w_NN,
            influence_NN=influence_NN,
            heard=dict(zip(lineage.nodes, _heard(influence_NN).tolist(), strict=True)),
            reach=reach,
            median_reach=_median(reach.values()),
            gap=gap_of(lineage.matrix(rounds), rounds),
            gap_rounds=rounds,
            overlay_gap=None if overlay_NN is None else spectral_gap(overlay_NN),
            spread={net: seen for net in self._course.nets if (seen := spreading.of(net))},
            steps=spreading.steps,
            overlay_steps=None if overlay_NN is None else _finite(steady_distance(overlay_NN)),
            staleness=dict(sorted(self._staleness.items())),
            notes=list(self._notes()),
        )

    def _rounds_of_gap(self) -> int:
        """Returns the number of rounds, a power of 2, from which to estimate the spectral gap.

        It is the largest after which differences between nodes still exceed floating-point noise,
        unless those rounds have not joined all nodes: two rounds of pairs make four nodes equal,
        while one alone has no gap.
        """
        rounds, played = 1, self.lineage.last_round - self._window.start + 1
        matrix = self.lineage.matrix
        while 2 * rounds <= played and (
            left(matrix(2 * rounds)) > LEAST_SHARE or spectral_gap(matrix(rounds)) == 0
        ):
            rounds *= 2
        return rounds

    def _notes(self) -> Iterator[str]:
        config = self._history.settings
        robust = config.get("robust", {})
        rules = {robust.get("generator", "mean"), robust.get("discriminator", "same")}
        if rules - {"mean", "same"} or robust.get("score_gate"):
            lesser = "; the log has the smaller of the generator's and discriminator's weights"
            together = len(self._course.nets) > 1
            yield f"weights depended on the networks{lesser if together else ''}"
        if is_own(config["algorithm"]) and len(self._course.nets) > 1:
            yield "if generator and discriminator got different weights, the smaller is logged"
        if (final := config.get("final", "none")) != "none":
            yield f"only training is counted, not the last step (`final={final}`) that follows it"
        if self._history.hostile:
            yield "attackers sent forged networks: the columns show whose vectors were mixed in"
        if self._course.is_federated and config.get("fl", {}).get("momentum"):
            yield "the coordinator's momentum is left out"
        if self._course.is_federated and config.get("fl", {}).get("elastic"):
            yield "what workers keep of their own networks (`fl.elastic`) is left out"
        if (traits := model_kind(config.get("model")).traits).has_outer_momentum:
            yield "the generators' momentum between rounds is left out"
        had_slow_link = len(self._sizes) > 1 and traits.is_paced
        if had_slow_link or ":" in config.get("codec", {}).get("sparse", ""):
            yield "weights hold for the values that were sent (`codec.sparse`); others mix less"
        if unknown := self.lineage.remix.unknown:
            yield (
                f"the log is incomplete for {count_text(unknown, 'received vector')}: each is "
                "assumed to equal its sender's networks at the time of mixing"
            )


def left(w_NN: Matrix) -> float:
    """Returns the fraction of the nodes' disagreement that remains after mixing with `w_NN`.

    Disagreement is the distance from the mean, for independent random initial values.
    """
    count = len(w_NN)
    return float(np.linalg.norm(w_NN - w_NN.mean(0))) / math.sqrt(max(1, count - 1))


def gap_of(w_NN: Matrix, rounds: int) -> float:
    """Returns the spectral gap of one round, given the combined mixing matrix of `rounds` rounds.

    It assumes that every round used the same matrix.
    """
    return float(1 - (1 - spectral_gap(w_NN)) ** (1 / rounds))


def _shares(rounds_NN: Matrix) -> Matrix:
    """Divides each row by its sum."""
    sums_N1 = rounds_NN.sum(1, keepdims=True)
    shares_NN: Matrix = rounds_NN / np.where(sums_N1 > 0, sums_N1, 1)
    return shares_NN


def _heard(influence_NN: Matrix) -> Matrix:
    """Returns each node's mean influence on the others, `(N,)`; 1 for a single node."""
    count = len(influence_NN)
    if count == 1:
        return np.ones(1)
    others_N = influence_NN.sum(0) - influence_NN.diagonal()
    heard_N: Matrix = others_N * count / (count - 1)
    return heard_N


def _median(reach: Collection[int | None]) -> float | None:
    return _finite(float(np.median([math.inf if r is None else r for r in reach])))


def _finite(value: float) -> float | None:
    return value if math.isfinite(value) else None


# --------------------------------------------------------------------------------------------------
# Text output

NAMED_MAX: Final = 5
"""The number of nodes named at each end of a ranking."""

LOOKS_MAX: Final = 12
"""The most rows in the table of distances."""


_IDEALLY: Final = "if all averaged with all their neighbors in every round"


def mixing_text(bundles: Sequence[Mixing]) -> str:
    """Formats analyses of weight averaging for the terminal, one section for each of `bundles`."""
    return "\n\n\n".join("\n\n".join(_parts(mixing)) for mixing in bundles)


def _parts(mixing: Mixing) -> Iterator[str]:
    rounds = f"rounds {mixing.first_round} to {mixing.last_round}"
    head = f"{' and '.join(mixing.nets)}: {rounds} of {count_text(len(mixing.nodes), 'node')}"
    yield "\n".join([head, *mixing_facts(mixing)])
    if len(mixing.nodes) <= MATRIX_NODES_MAX:
        yield "Share of each node's networks (row) that each node (column) has trained, in %:"
        rows = zip(mixing.nodes, mixing.influence_NN.tolist(), strict=True)
        cells = [[node, *(f"{100 * share:.0f}" for share in shares)] for node, shares in rows]
        yield table(["", *mixing.nodes], cells)
    if mixing.spread:
        steps = " and ".join(f"{number_text(s.step)} ({net})" for net, s in mixing.spread.items())
        yield (
            "Consensus distances, and what they would be if a round of training always moved\n"
            f"nodes equally far, {steps}, each in a direction of its own:"
        )
        yield _distances(mixing)
        times = number_text(mixing.steps)
        line = f"On average, nodes are {times} times as far from their mean as a round moves them."
        ideal = mixing.overlay_steps
        yield line if ideal is None else f"{line}\n  {number_text(ideal)} {_IDEALLY}"
    if len(mixing.staleness) > 1:
        yield "Vectors that were mixed, by how many rounds old they were:"
        yield table(*staleness_table(mixing.staleness))
    if mixing.notes:
        yield "\n".join(f"note: {printable(note)}" for note in mixing.notes)


def mixing_facts(mixing: Mixing) -> Iterator[str]:
    """Yields a line on the spectral gap, on the reach, and on the nodes' influence."""
    rounds = count_text(mixing.gap_rounds, "round").removeprefix("1 ")
    is_partial = mixing.gap_rounds <= mixing.last_round - mixing.first_round
    yield f"spectral gap: {number_text(mixing.gap)} a round (0: never equal, 1: at once)"
    yield f"  by the first {rounds} only" if is_partial else f"  by all {rounds}"
    if mixing.overlay_gap is not None:
        yield f"  {number_text(mixing.overlay_gap)} {_IDEALLY}"
    if (median := mixing.median_reach) is not None:
        rounds = f"{number_text(median)} {'round' if median == 1 else 'rounds'}"
        yield f"reach: a node's training has reached all nodes after {rounds} (median)"
    if missed := [node for node, rounds in mixing.reach.items() if rounds is None]:
        yield f"  {len(missed)} did not reach all nodes: {names_text(missed)}"
    if len(mixing.nodes) > 1:
        yield "influence on the others, 1 being an even share (all nodes may have less):"
        ranked = sorted(mixing.heard.items(), key=lambda item: (-item[1], natural(item[0])))
        if len(ranked) <= 2 * NAMED_MAX:
            yield f"  {_scored(ranked)}"
        else:
            yield f"  most: {_scored(ranked[:NAMED_MAX])}"
            yield f"  least: {_scored(ranked[: -NAMED_MAX - 1 : -1])}"


def _scored(nodes: Sequence[tuple[str, float]]) -> str:
    return ", ".join(f"`{printable(node)}`: {heard:.2f}" for node, heard in nodes)


def _distances(mixing: Mixing) -> str:
    looks = {
        net: {look.round: (look.logged, look.predicted) for look in spread.looks}
        for net, spread in mixing.spread.items()
    }
    rounds = sorted({round_ for of_net in looks.values() for round_ in of_net})
    every = -(-len(rounds) // LOOKS_MAX)
    shown = rounds[::-1][::every][::-1]  # the last one always
    header = ["round", *(f"{net} {what}" for net in looks for what in ("logged", "predicted"))]
    rows = [
        [str(one), *(number_text(x) for of in looks.values() for x in of.get(one, (None, None)))]
        for one in shown
    ]
    return table(header, rows)


def staleness_table(counts: Mapping[int, int]) -> tuple[list[str], list[list[str]]]:
    """Returns the header and the rows of a table of the mixed vectors, by their age in rounds."""
    total = sum(counts.values())
    rows = [[str(age), str(n), f"{100 * n / total:.1f} %"] for age, n in sorted(counts.items())]
    return ["rounds", "vectors", "share"], rows
