"""Types and constants that all layers share."""

from enum import StrEnum
from typing import Literal

Net = Literal["G", "D"]
"""A network of the pair: generator or discriminator."""

NETS: tuple[Net, Net] = ("G", "D")

COORDINATOR = "coordinator"
"""Id of the coordinator, in overlays and in the log."""

LEAST_WEIGHT = 2.0**-512
"""The minimum mixing weight of a node, in algorithms that send weights. A node that only sends
reaches it after about 500 rounds. The ratio of any two weights still fits well within float64."""

MOST_WEIGHT = 2.0**40
"""The maximum mixing weight that a vector may carry. The weights of a run sum to far less: the
number of nodes, plus one for each restart."""

SUMMANDS_MIN = 3
"""Minimum number of nodes in a sum of statistics. With two, each could infer the other's."""

SITE_SEPARATOR = "|"
"""Ends each path in a `sites:` data set that lists its sites instead of naming their folder."""


class Role(StrEnum):
    """The role of a node in a run."""

    auto = "auto"
    coordinator = "coordinator"
    worker = "worker"
