"""Generates overlay families (ring, torus, small world and so on) with networkx.

Without parameters, every family but the torus works for every number of nodes: a default that is
too large for few nodes is clipped. A parameter that is given and cannot be met is an error.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass

import networkx as nx
import numpy as np

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.overlay.graph import DEFAULT_NODES, Overlay
from p2pgan.overlay.schedules import SCHEDULE, Rounds, base_graph, exponential

NODES_MAX = 1_000_000

EDGES_MAX = 5_000_000
"""Maximum number of edges, about those of a complete graph of 3,162 nodes.

Each edge takes about 1 kB while the graph is built.
"""

# --------------------------------------------------------------------------------------------------
# Specifications: `family`, `family:A` or `family:A,B`.
#
# The family's builder reads the values, since it knows their ranges. Errors name the node count
# too, since a value is often invalid only for that count.


@dataclass(frozen=True)
class FamilySpec:
    """A request for a generated graph: a text such as `ring` or `grid:3,4`, and the node count."""

    text: str
    nodes: int

    @property
    def family(self) -> str:
        return self.text.partition(":")[0].strip()

    @property
    def arguments(self) -> tuple[str, ...]:
        """The comma-separated values after the colon."""
        _, colon, rest = self.text.partition(":")
        return tuple(value.strip() for value in rest.split(",")) if colon else ()

    @property
    def at(self) -> str:
        return f"overlay `{self.text}` of {self.nodes} node" + ("s" if self.nodes != 1 else "")

    def error(self, expected: str, got: object, hint: str = "") -> OverlayError:
        return OverlayError(expected=expected, got=f"`{got}`", at=self.at, hint=hint)

    def check_count(self, parameters: tuple[str, ...]) -> None:
        """Raises `OverlayError` if more values follow the colon than there are `parameters`."""
        if len(self.arguments) > len(parameters):
            form = self.family + (
                ":" + ",".join(parameters) if parameters else " without parameters"
            )
            raise self.error(f"`{form}`" if parameters else form, self.text)

    def check_edges(self, edges: float) -> None:
        """Raises `OverlayError` if the family would have too many edges."""
        if edges > EDGES_MAX:
            raise OverlayError(
                expected=f"at most {EDGES_MAX:,} edges",
                got=f"about {edges:,.0f}",
                at=self.at,
                hint="use fewer nodes, or a sparser overlay such as `random-regular:8`",
            )

    def whole(self, position: int, name: str, *, least: int, most: int) -> int | None:
        """Parses the parameter at `position` as an integer; returns `None` if it is not given.

        Raises:
            OverlayError: if it is not an integer from `least` to `most`. The error calls it `name`.
        """
        if position >= len(self.arguments):
            return None
        text = self.arguments[position]
        # Signs, underscores and non-ASCII digits are more likely typos than intended.
        value = int(text) if text.isascii() and text.isdigit() and len(text) <= 9 else None
        if value is None or not least <= value <= most:
            raise self.error(f"{name}, a whole number {_range(least, most)}", text)
        return value

    def probability(self, position: int, name: str) -> float | None:
        """Returns the value at `position` as a probability, or `None` if it is not given.

        Raises:
            OverlayError: if the value is not a number from 0 to 1.
        """
        if position >= len(self.arguments):
            return None
        try:
            value = float(self.arguments[position])
        except ValueError:
            value = -1.0
        if not 0 <= value <= 1:
            raise self.error(f"{name}, a number from 0 to 1", self.arguments[position])
        return value


def _range(least: int, most: int) -> str:
    if most < least:
        return f"of at least {least} (impossible with so few nodes)"
    return f"from {least} to {most}" if most > least else f"equal to {least}"


Drawn = tuple[nx.Graph, tuple[int | float, ...]]
"""A graph on the nodes 0 to n - 1, and the parameter values that were used."""

REGULAR_DEGREE = 4
SMALL_WORLD_DEGREE = 4
SMALL_WORLD_REWIRING = 0.1
ATTACHED_EDGES = 2
ERDOS_RENYI_FACTOR = 3.0
"""The default edge probability, as a multiple of ln(n)/n.

Above 1, a large graph is almost surely connected (Erdős and Rényi 1960). With 3, about one draw in
n² is disconnected, even with few nodes.
"""

PAIRWISE_NODES_MAX = 10_000
"""Maximum size at which Erdős-Rényi draws once per node pair; above it, once per edge."""


@dataclass(frozen=True)
class OverlayFamily:
    """A kind of graph that can be generated, such as `ring`, with its parameters and generator."""

    name: str
    parameters: tuple[str, ...]
    description: str
    draw: Callable[[FamilySpec, np.random.Generator], Drawn]
    aliases: tuple[str, ...] = ()

    @property
    def usage(self) -> str:
        """The family's syntax, such as `watts-strogatz:K,P`."""
        return self.name + (":" + ",".join(self.parameters) if self.parameters else "")


def families() -> list[OverlayFamily]:
    """Returns all kinds of graph that can be generated, in the order of `p2pgan overlay list`."""
    return list(_FAMILIES)


def names() -> dict[str, OverlayFamily]:
    """Returns all kinds of graph that can be generated, keyed by name and by alias."""
    return {name: family for family in _FAMILIES for name in (family.name, *family.aliases)}


def generate(spec: str, nodes: int, rng: np.random.Generator) -> Overlay:
    """Generates the graph that `spec` names, such as `ring`, with node ids `0` to `nodes - 1`.

    The graph's `family` attribute stores `spec` with the parameter values that were used. A random
    graph may be disconnected; `Overlay.check_connected` detects that.

    Raises:
        OverlayError: for an unknown kind of graph, or values that are impossible for this node
            count.
    """
    asked = FamilySpec(spec, nodes)
    family = names().get(asked.family)
    if family is None:
        raise unknown_name(OverlayError, "an overlay family", asked.family, names(), "overlay")
    if nodes < 1:
        raise OverlayError(expected="at least 1 node", got=f"`{nodes}`", at=f"overlay `{spec}`")
    if nodes > NODES_MAX:
        expected = f"at most {NODES_MAX:,} nodes"
        raise OverlayError(expected=expected, got=f"{nodes:,}", at=f"overlay `{spec}`")
    asked.check_count(family.parameters)
    drawn, values = family.draw(asked, rng)
    # Generators order nodes and edges arbitrarily, which must not affect the node indices.
    graph = nx.empty_graph(nodes)
    graph.add_edges_from(sorted(tuple(sorted(edge)) for edge in drawn.edges))
    graph.graph["description"] = family.description
    if SCHEDULE in drawn.graph:
        graph.graph[SCHEDULE] = drawn.graph[SCHEDULE]
    graph.graph["family"] = family.name + (":" + ",".join(map(str, values)) if values else "")
    drawn.clear()  # free memory before `Overlay` makes a third copy
    return Overlay(f"{family.name}-{nodes}", graph)


def default_nodes(spec: str) -> int:
    """Returns the default node count: the product of a grid's sides if given, otherwise 10."""
    asked = FamilySpec(spec, DEFAULT_NODES)
    if asked.family in ("grid", "torus") and len(asked.arguments) == 2:
        return math.prod(_sides_given(asked, least=1) or (DEFAULT_NODES,))
    return DEFAULT_NODES


def _complete(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    spec.check_edges(math.comb(spec.nodes, 2))
    return nx.complete_graph(spec.nodes), ()


def _ring(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    # networkx closes a ring of one node with a self loop.
    return nx.cycle_graph(spec.nodes) if spec.nodes > 1 else nx.empty_graph(1), ()


def _path(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    return nx.path_graph(spec.nodes), ()


def _star(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    return nx.star_graph(spec.nodes - 1), ()


def _grid(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    rows, columns = _sides(spec, least=1) or _squarest(spec.nodes)
    return nx.convert_node_labels_to_integers(nx.grid_2d_graph(rows, columns)), (rows, columns)


TORUS_SIDE_MIN = 3
"""Minimum side of a torus. At 2, the wraparound edge would duplicate the direct edge."""


def _torus(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    rows, columns = _sides(spec, least=TORUS_SIDE_MIN) or _squarest(spec.nodes)
    if rows < TORUS_SIDE_MIN:
        raise spec.error(
            "a node count that is rows x columns, with at least 3 of each",
            f"{spec.nodes} = {rows} x {columns}",
            f"use {_torus_sizes_near(spec.nodes)} nodes, or the overlay `grid`",
        )
    drawn = nx.grid_2d_graph(rows, columns, periodic=True)
    return nx.convert_node_labels_to_integers(drawn), (rows, columns)


def _torus_sizes_near(nodes: int) -> str:
    fits = [n for n in range(max(9, nodes - 10), nodes + 10) if _squarest(n)[0] >= TORUS_SIDE_MIN]
    below, above = [n for n in fits if n < nodes][-1:], [n for n in fits if n > nodes][:1]
    return " or ".join(map(str, below + above))


def _sides(spec: FamilySpec, least: int) -> tuple[int, int] | None:
    sides = _sides_given(spec, least)
    if sides is not None and math.prod(sides) != spec.nodes:
        rows, columns = sides
        raise spec.error(
            f"ROWS x COLS to equal the number of nodes, {spec.nodes}",
            f"{rows} x {columns} = {rows * columns}",
            f"use {rows * columns} nodes, or omit ROWS and COLS",
        )
    return sides


def _sides_given(spec: FamilySpec, least: int) -> tuple[int, int] | None:
    side_max = 1_000_000
    rows = spec.whole(0, "ROWS", least=least, most=side_max)
    columns = spec.whole(1, "COLS", least=least, most=side_max)
    if rows is not None and columns is None:
        raise spec.error("both sides as `ROWS,COLS`", spec.text)
    return None if rows is None or columns is None else (rows, columns)


def _squarest(nodes: int) -> tuple[int, int]:
    """Returns the two closest factors of `nodes`, the smaller first; a prime gives one row."""
    rows = next(r for r in range(math.isqrt(nodes), 0, -1) if nodes % r == 0)
    return rows, nodes // rows


def _random_regular(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    degree = spec.whole(0, "DEGREE", least=1, most=spec.nodes - 1)
    if degree is None:
        degree = min(REGULAR_DEGREE, spec.nodes - 1)
        degree -= degree * spec.nodes % 2
    elif degree * spec.nodes % 2:
        raise spec.error(
            "DEGREE times the number of nodes to be even, as every edge has two ends",
            f"{degree} x {spec.nodes} = {degree * spec.nodes}",
            f"use a degree of {degree - 1 or 2} or add one node",
        )
    spec.check_edges(degree * spec.nodes / 2)
    return nx.random_regular_graph(degree, spec.nodes, seed=_seed(rng)), (degree,)


def _erdos_renyi(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    probability = spec.probability(0, "P, the probability of an edge")
    is_few = spec.nodes <= PAIRWISE_NODES_MAX
    if probability is None:
        usual = ERDOS_RENYI_FACTOR * math.log(spec.nodes) / spec.nodes
        probability = round(min(1.0, usual), 4 if is_few else 7)
    spec.check_edges(probability * math.comb(spec.nodes, 2))
    draw = nx.gnp_random_graph if is_few else nx.fast_gnp_random_graph
    return draw(spec.nodes, probability, seed=_seed(rng)), (probability,)


def _watts_strogatz(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    degree = spec.whole(0, "K, the neighbors before rewiring", least=2, most=spec.nodes - 1)
    rewiring = spec.probability(1, "P, the probability of rewiring an edge")
    rewiring = SMALL_WORLD_REWIRING if rewiring is None else rewiring
    if degree is None:
        degree = min(SMALL_WORLD_DEGREE, spec.nodes - 1) // 2 * 2
    elif degree % 2:
        raise spec.error(
            "an even number of neighbors K, since half are on each side in the ring",
            degree,
            f"use {degree - 1}",
        )
    if spec.nodes <= 2:  # too few for a ring with two sides
        return nx.complete_graph(spec.nodes), (degree, rewiring)
    spec.check_edges(degree * spec.nodes / 2)
    drawn = nx.watts_strogatz_graph(spec.nodes, degree, rewiring, seed=_seed(rng))
    return drawn, (degree, rewiring)


def _barabasi_albert(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    edges = spec.whole(0, "M, the edges that each new node brings", least=1, most=spec.nodes - 1)
    if edges is None:
        edges = min(ATTACHED_EDGES, max(1, spec.nodes - 1))
    if spec.nodes == 1:
        return nx.empty_graph(1), (edges,)
    spec.check_edges(edges * (spec.nodes - edges))
    return nx.barabasi_albert_graph(spec.nodes, edges, seed=_seed(rng)), (edges,)


def _exponential(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    spec.check_edges(spec.nodes * (spec.nodes - 1).bit_length())
    return _union(spec.nodes, exponential(spec.nodes), spec.family), ()


def _base(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    most = spec.whole(0, "K, the most partners in a round", least=1, most=1000) or 1
    partners = min(spec.nodes - 1, most * math.log(spec.nodes, most + 1))
    spec.check_edges(partners * spec.nodes / 2)
    return _union(spec.nodes, base_graph(spec.nodes, most), f"base:{most}"), (most,)


def _union(nodes: int, rounds: Rounds, schedule: str) -> nx.Graph:
    graph = nx.empty_graph(nodes)
    graph.add_edges_from(message[:2] for messages in rounds for message in messages)
    graph.graph[SCHEDULE] = schedule
    return graph


def _matchings(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    graph, degree = _candidates(spec, 0, rng)
    graph.graph[SCHEDULE] = "matchings"
    return graph, degree


def _epidemic(spec: FamilySpec, rng: np.random.Generator) -> Drawn:
    graph, degree = _candidates(spec, 1, rng)
    count = spec.whole(0, "S, the receivers in a round", least=1, most=max(1, int(degree[0]))) or 1
    graph.graph[SCHEDULE] = f"epidemic:{count}"
    return graph, (count, *degree)


CANDIDATES = 32
"""Default degree of random schedules, at which they average almost as on a complete graph."""


def _candidates(spec: FamilySpec, position: int, rng: np.random.Generator) -> Drawn:
    """Returns the regular graph whose edges a random schedule picks from each round, and its
    degree.

    The degree is read from the parameter of `spec` at `position`.
    """
    degree = spec.whole(position, "DEGREE", least=min(1, spec.nodes - 1), most=spec.nodes - 1)
    degree = min(CANDIDATES, spec.nodes - 1) if degree is None else degree
    spec.check_edges(degree * spec.nodes / 2)
    if degree == spec.nodes - 1:
        return nx.complete_graph(spec.nodes), (degree,)
    return _random_regular(FamilySpec(f"random-regular:{degree}", spec.nodes), rng)


def _seed(rng: np.random.Generator) -> int:
    return int(rng.integers(2**32))


_FAMILIES = (
    OverlayFamily("complete", (), "Everybody is everybody's neighbor.", _complete),
    OverlayFamily("ring", (), "Each node has the two neighbors beside it.", _ring),
    OverlayFamily("path", (), "A chain: a ring that is open at one place.", _path, ("chain",)),
    OverlayFamily("star", (), "Node 0 is everybody's only neighbor.", _star),
    OverlayFamily(
        "grid",
        ("ROWS", "COLS"),
        "Neighbors above, below, left and right; by default as square as can be.",
        _grid,
    ),
    OverlayFamily(
        "torus",
        ("ROWS", "COLS"),
        "A grid whose borders are joined, both sides at least 3.",
        _torus,
    ),
    OverlayFamily(
        "random-regular",
        ("DEGREE",),
        "Random, with DEGREE neighbors for everybody (4, fewer if nodes are few).",
        _random_regular,
    ),
    OverlayFamily(
        "erdos-renyi",
        ("P",),
        "Each pair is joined with probability P (3 ln(n)/n, at most 1).",
        _erdos_renyi,
    ),
    OverlayFamily(
        "watts-strogatz",
        ("K", "P"),
        "Small world: a ring of K neighbors (4), each edge rewired with probability P (0.1).",
        _watts_strogatz,
        aliases=("small-world",),
    ),
    OverlayFamily(
        "barabasi-albert",
        ("M",),
        "Scale free: each new node joins M others (2), likelier those with many neighbors.",
        _barabasi_albert,
    ),
    OverlayFamily(
        "one-peer-exponential",
        (),
        "A schedule: in round t each node sends to the one 2^t places on.",
        _exponential,
    ),
    OverlayFamily(
        "base",
        ("K",),
        "A schedule: the exact mean of any number of nodes, with K partners a round (1).",
        _base,
    ),
    OverlayFamily(
        "matchings",
        ("DEGREE",),
        "A schedule: new random pairs in every round, among DEGREE neighbors (32).",
        _matchings,
    ),
    OverlayFamily(
        "epidemic",
        ("S", "DEGREE"),
        "A schedule: in every round each node draws S receivers (1) of DEGREE neighbors (32).",
        _epidemic,
    ),
)
