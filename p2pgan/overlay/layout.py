"""Computes node positions and edge curves for drawing an overlay.

A family with a natural form (circle, star, grid) keeps it; networkx lays out the others.
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal

import networkx as nx
import numpy as np
import numpy.typing as npt

from p2pgan.overlay.graph import Overlay
from p2pgan.types import COORDINATOR

# Edge routing: curves that avoid nodes and each other.
#
# N nodes, E edges, K points along an edge. A bent edge is a quadratic Bézier curve.

Points = npt.NDArray[np.float64]

Form = Literal["circle", "star", "grid", "torus", "free"]
"""The kind of arrangement of the nodes."""

Bend = list[list[float]]
"""An edge's shape: no point if straight, one control point, or the tips of two stubs."""

NODE_SHARE: Final[dict[Form, float]] = {
    "circle": 0.36, "star": 0.36, "grid": 0.29, "torus": 0.29, "free": 0.25,
}  # fmt: skip
"""Maximum node radius as a fraction of `gap`; smaller where edges pass between nodes."""

PULL: Final = 0.6
"""Fraction of the way to the center by which the longest chords' control points are moved."""

STUB: Final = 0.65
"""Length of the stubs that stand for a torus's wraparound edges, in grid steps."""

DODGING_MAX: Final = 2000
"""Maximum number of edges that are bent around nodes; routing more would be too slow."""

_SWERVES: Final = (0.0, 0.1, -0.1, 0.2, -0.2, 0.35, -0.35, 0.5, -0.5)
"""The sideways offsets to try for a control point, as fractions of the edge's length."""


def kd_tree(where_N2: Points) -> Any:
    """Returns a k-d tree of the 2D points, for nearest-neighbor queries.

    SciPy is imported only here, since circular layouts do not need it.
    """
    from scipy.spatial import KDTree

    return KDTree(where_N2)


def gap(where_N2: Points) -> float:
    """Returns the smallest distance between two node positions, in the maximum norm.

    It is infinite if there is only one node.
    """
    return float(kd_tree(where_N2).query(where_N2, k=[2], p=np.inf)[0].min())


def bends(form: Form, where_N2: Points, ends_E22: Points, center: float = 0.0) -> list[Bend]:
    """Returns how to draw each edge, given the layout kind, node positions and edge end points.

    An edge gets no points if it is straight, one Bézier control point if it is curved, or the tips
    of two short lines if it wraps around a torus. A circular layout is centered at `(center,
    center)`.
    """
    if not len(ends_E22):
        return []
    if form == "circle":
        return [[point] for point in (center + _inward(ends_E22 - center)).tolist()]
    if form == "torus":
        step = float(np.linalg.norm(where_N2[1] - where_N2[0]))
        return [_stubs(ends, step) for ends in ends_E22]
    if len(ends_E22) > DODGING_MAX:
        return [[] for _ in ends_E22]
    return _dodging(where_N2, ends_E22, NODE_SHARE[form] * gap(where_N2))


def curves(ends_22: Points, bend: Bend) -> list[Points]:
    """Returns the quadratic Bézier curves that draw one edge, each as start, control point and end.

    `ends_22` holds the edge's two end points, and `bend` is its entry from `bends`.
    """
    if len(bend) == 2:
        return [np.linspace(end, tip, 3) for end, tip in zip(ends_22, bend, strict=True)]
    return [np.array([ends_22[0], bend[0] if bend else ends_22.mean(axis=0), ends_22[1]])]


def along(curve_32: Points, count: int) -> Points:
    """Samples `count` points on a quadratic Bézier curve, given as start, control point and end.

    The result has shape (count, 2), or (curves, count, 2) for a stack of curves.
    """
    t_K = np.linspace(0, 1, count)
    weights_K3 = np.column_stack([(1 - t_K) ** 2, 2 * t_K * (1 - t_K), t_K**2])
    return np.asarray(weights_K3 @ curve_32)


def _inward(ends_E22: Points) -> Points:
    """Returns Bézier control points that bend the edges of a circular layout toward the center.

    Longer edges bend more, so that they nest.
    """
    length_E = np.linalg.norm(ends_E22[:, 1] - ends_E22[:, 0], axis=1)
    diameter_E = np.linalg.norm(ends_E22, axis=2).sum(axis=1)
    return np.asarray(ends_E22.mean(axis=1) * (1 - PULL * np.sqrt(length_E / diameter_E))[:, None])


def _stubs(ends_22: Points, step: float) -> Bend:
    """Returns the tips of the two short lines that stand for a wraparound edge of a torus.

    Any other edge gives an empty list. `step` is the distance between adjacent nodes.
    """
    way_2 = ends_22[1] - ends_22[0]
    if np.abs(way_2).max() < 1.5 * step or np.abs(way_2).min() > 1e-6:
        return []
    stub_2 = STUB * step * way_2 / np.linalg.norm(way_2)
    return [(ends_22[0] - stub_2).tolist(), (ends_22[1] + stub_2).tolist()]


def _dodging(where_N2: Points, ends_E22: Points, radius: float) -> list[Bend]:
    """Bends edges around the nodes in their way, which are drawn with the given `radius`.

    Returns one Bézier control point for each bent edge, and none for an edge that stays straight.
    """
    tree = kd_tree(where_N2)
    own_E2 = tree.query(ends_E22)[1]
    start_E2, end_E2 = ends_E22[:, 0], ends_E22[:, 1]
    across_E2 = (end_E2 - start_E2)[:, ::-1] * [-1, 1]
    controls = [ends_E22.mean(axis=1) + swerve * across_E2 for swerve in _SWERVES]
    low_2, high_2 = where_N2.min(axis=0) - 2 * radius, where_N2.max(axis=0) + 2 * radius
    room, costs = 1.4 * radius, []
    for control_E2 in controls:
        points_EK2 = along(np.stack([start_E2, control_E2, end_E2], axis=1), 25)
        away_EK, node_EK = tree.query(points_EK2, p=np.inf, distance_upper_bound=room)
        is_other_EK = (node_EK != own_E2[:, :1]) & (node_EK != own_E2[:, 1:])
        is_outside_EK = ((points_EK2 < low_2) | (points_EK2 > high_2)).any(axis=2)
        costs.append((np.maximum(0, room - away_EK) * is_other_EK + room * is_outside_EK).sum(1))
    best_E = np.argmin(costs, axis=0)
    return [[controls[best][edge].tolist()] if best else [] for edge, best in enumerate(best_E)]


STRESS_MAX: Final = 800
"""The most nodes whose distances are fitted to their hops, at a cost that grows with their square.
A larger component is drawn by the eigenvectors of its Laplacian."""

_STEPS_MAX: Final = 40

_ROOM = 0.6
"""Gap between components, whose radii grow with the square root of their sizes."""

_PUSHES_MAX = 400_000
"""Limit on steps times nodes when crowded nodes are pushed apart."""

_GRID = re.compile(r"(?:grid|torus):(\d{1,9}),(\d{1,9})", re.ASCII)


Positions = npt.NDArray[np.float64]
"""Node positions, shape (N, 2), in arbitrary units with y pointing up."""


CIRCLE_MAX: Final = 60
"""Maximum size of a random overlay drawn on a circle, where no edge passes under a node."""

_RANDOM: Final = ("random-regular", "erdos-renyi", "barabasi-albert")


def star_around(nodes: Iterable[str]) -> Overlay:
    """Returns a star with the coordinator as its hub and the other nodes around it."""
    workers = (node for node in nodes if node != COORDINATOR)
    return Overlay("star", nx.star_graph([COORDINATOR, *workers]))


def form_of(overlay: Overlay) -> Form:
    """Chooses the layout for drawing an overlay: `circle`, `star`, `grid`, `torus` or `free`.

    In a `star` layout, the first node goes in the center.
    """
    family = overlay.family.partition(":")[0]
    count = len(overlay.nodes)
    if overlay.nodes[0] == COORDINATOR or (family == "star" and count > 2):
        return "star"
    is_complete = overlay.graph.number_of_edges() == count * (count - 1) // 2
    if is_complete or family in ("ring", "watts-strogatz"):
        return "circle"
    if sides(overlay) is not None:
        return "torus" if family == "torus" else "grid"
    is_few = family in _RANDOM and count <= CIRCLE_MAX and len(overlay.components()) == 1
    return "circle" if is_few else "free"


def positions(overlay: Overlay) -> Positions:
    """Returns the node positions, shape (N, 2), in node order."""
    form, count, shape = form_of(overlay), len(overlay.nodes), sides(overlay)
    if form == "circle":
        return _circle(count)
    if form == "star":
        return np.vstack([np.zeros((1, 2)), _circle(count - 1)])
    if shape is not None:
        row_N, column_N = np.divmod(np.arange(count), shape[1])
        return np.column_stack([column_N, -row_N]).astype(np.float64)
    return _apart(_by_pieces(overlay))


def sides(overlay: Overlay) -> tuple[int, int] | None:
    """Returns the rows and columns of a grid or torus; `None` unless they match the node count."""
    written = _GRID.fullmatch(overlay.family)
    if written is None:
        return None
    rows, columns = int(written[1]), int(written[2])
    return (rows, columns) if rows * columns == len(overlay.nodes) else None


def square_around(where_N2: Positions) -> tuple[Positions, float]:
    """Returns the center and half the side of a square that holds all nodes and edges."""
    low, high = where_N2.min(axis=0), where_N2.max(axis=0)
    # A single node has no extent. The stubs of a torus reach half a step beyond its nodes.
    return (low + high) / 2, 0.56 * max(float((high - low).max()), 1.0) + 0.06


def edge_lines(form: Form, where_N2: Positions, ends_E22: Positions) -> list[Positions]:
    """Returns the polylines that draw edges, given the layout, node positions and end points."""
    if form == "circle" and len(ends_E22):
        controls_E2 = _inward(ends_E22)
        return list(along(np.stack([ends_E22[:, 0], controls_E2, ends_E22[:, 1]], axis=1), 17))
    if form != "torus":
        return list(ends_E22)
    routes = zip(ends_E22, bends(form, where_N2, ends_E22), strict=True)
    return [curve[::2] for ends, bend in routes for curve in curves(ends, bend)]


def _apart(where_N2: Positions) -> Positions:
    """Pushes overlapping nodes apart; the layout puts nodes with equal neighbors on one spot."""
    count = len(where_N2)
    least = 0.7 * float(np.ptp(where_N2, axis=0).max()) / np.sqrt(count)
    where_N2 = where_N2 + 0.01 * least * _circle(count)
    for _ in range(min(_STEPS_MAX, _PUSHES_MAX // count)):
        away_NK, near_NK = kd_tree(where_N2).query(where_N2, k=range(2, min(count, 7) + 1))
        if away_NK.min() > 0.9 * least:
            break
        push_NK = 0.5 * np.maximum(0, least / np.maximum(away_NK, 1e-12) - 1)
        where_N2 += (push_NK[..., None] * (where_N2[:, None] - where_N2[near_NK])).sum(axis=1)
    return where_N2


def _circle(count: int) -> Positions:
    """Returns points on the unit circle, clockwise from the top; two are placed left and right."""
    if count == 2:
        return np.array([[-1.0, 0.0], [1.0, 0.0]])
    angle_N = np.pi / 2 - 2 * np.pi * np.arange(count) / max(1, count)
    return np.column_stack([np.cos(angle_N), np.sin(angle_N)])


def _by_pieces(overlay: Overlay) -> Positions:
    """Lays out each component separately, largest first, in rows that fill about a square."""
    components = sorted(overlay.components(), key=len, reverse=True)
    radii = [0.6 * np.sqrt(len(component)) for component in components]
    width = 3.0 * float(np.sqrt(sum(radius**2 for radius in radii)))
    where: dict[str, Positions] = {}
    x, y, height = 0.0, 0.0, 2 * radii[0]
    for component, radius in zip(components, radii, strict=True):
        if x > 0 and x + 2 * radius > width:
            x, y, height = 0.0, y - height - _ROOM, 2 * radius
        for node, place in _spread(overlay, component).items():
            where[node] = radius * place + [x + radius, y - radius]
        x += 2 * radius + _ROOM
    return np.array([where[node] for node in overlay.nodes])


def _spread(overlay: Overlay, component: tuple[str, ...]) -> Mapping[str, Positions]:
    """Returns the positions of a component's nodes, scaled to [-1, 1]."""
    if len(component) == 1:
        return {component[0]: np.zeros(2)}
    graph = nx.Graph()
    graph.add_nodes_from(component)  # a view of a subgraph has no fixed order
    graph.add_edges_from(overlay.graph.edges(component))
    layout = nx.kamada_kawai_layout if len(graph) <= STRESS_MAX else nx.spectral_layout
    places_N2 = np.array([*layout(graph).values()])
    places_N2 -= (places_N2.min(axis=0) + places_N2.max(axis=0)) / 2
    places_N2 /= max(float(np.abs(places_N2).max()), 1e-9)
    return dict(zip(component, places_N2, strict=True))
