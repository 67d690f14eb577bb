"""Edge routing: curves that avoid nodes and each other.

N nodes, E edges, K points along an edge. A bent edge is a quadratic Bézier curve.
"""

from typing import Any, Final, Literal

import numpy as np
import numpy.typing as npt

Points = npt.NDArray[np.float64]

Form = Literal["circle", "star", "grid", "torus", "free"]
"""How the nodes are arranged."""

Bend = list[list[float]]
"""No point: a straight edge. One: its control point. Two: the tips of a stub at each end."""

NODE_SHARE: Final[dict[Form, float]] = {
    "circle": 0.36, "star": 0.36, "grid": 0.29, "torus": 0.29, "free": 0.25,
}  # fmt: skip
"""Greatest radius of a node, as a share of `gap`; less where edges pass between nodes."""

PULL: Final = 0.6
"""Share of the way to the center by which the control points of the longest chords move."""

STUB: Final = 0.65
"""Length of a stub of a torus, in steps of its grid."""

DODGING_MAX: Final = 2000
"""With more edges, all stay straight: routing would delay the drawing."""

_SWERVES: Final = (0.0, 0.1, -0.1, 0.2, -0.2, 0.35, -0.35, 0.5, -0.5)
"""Sideways offsets of a control point that are tried, in lengths of the edge."""


def kd_tree(where_N2: Points) -> Any:
    """A nearest-neighbor index. SciPy loads slowly, and a circle is drawn without it."""
    from scipy.spatial import KDTree

    return KDTree(where_N2)


def gap(where_N2: Points) -> float:
    """Side of the largest squares around the nodes that do not overlap; infinite for one node."""
    return float(kd_tree(where_N2).query(where_N2, k=[2], p=np.inf)[0].min())


def bends(form: Form, where_N2: Points, ends_E22: Points, center: float = 0.0) -> list[Bend]:
    """Routes the edges with these end points; a circle's center is `(center, center)`."""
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
    """Start, control point and end of each piece of an edge."""
    if len(bend) == 2:
        return [np.linspace(end, tip, 3) for end, tip in zip(ends_22, bend, strict=True)]
    return [np.array([ends_22[0], bend[0] if bend else ends_22.mean(axis=0), ends_22[1]])]


def along(curve_32: Points, count: int) -> Points:
    """`count` points on a curve, shape (K, 2); for several curves, (E, K, 2)."""
    t_K = np.linspace(0, 1, count)
    return np.column_stack([(1 - t_K) ** 2, 2 * t_K * (1 - t_K), t_K**2]) @ curve_32


def _inward(ends_E22: Points) -> Points:
    """Control points of chords: longer ones bend deeper, so that they nest."""
    length_E = np.linalg.norm(ends_E22[:, 1] - ends_E22[:, 0], axis=1)
    diameter_E = np.linalg.norm(ends_E22, axis=2).sum(axis=1)
    return np.asarray(ends_E22.mean(axis=1) * (1 - PULL * np.sqrt(length_E / diameter_E))[:, None])


def _stubs(ends_22: Points, step: float) -> Bend:
    """An edge around a torus leaves at both borders."""
    way_2 = ends_22[1] - ends_22[0]
    if np.abs(way_2).max() < 1.5 * step or np.abs(way_2).min() > 1e-6:
        return []
    stub_2 = STUB * step * way_2 / np.linalg.norm(way_2)
    return [(ends_22[0] - stub_2).tolist(), (ends_22[1] + stub_2).tolist()]


def _dodging(where_N2: Points, ends_E22: Points, radius: float) -> list[Bend]:
    """For each edge the flattest curve among those that touch other nodes least."""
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
