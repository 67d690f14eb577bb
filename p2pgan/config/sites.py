"""What all layers know of sites: their names, those that take no calls, and a group's editions."""

from collections.abc import Collection, Mapping
from pathlib import PurePath

from p2pgan.types import COORDINATOR, SITE_SEPARATOR


def listed_names(dataset: object) -> list[str]:
    """Returns the names of the sites that `dataset` lists by their paths, in the nodes' order.

    A name is the last part of the path, or the whole path if two names would be equal.
    """
    kind, _, listed = str(dataset).partition(":")
    if kind != "sites" or not listed.endswith(SITE_SEPARATOR):
        return []
    paths = [PurePath(part) for part in listed.split(SITE_SEPARATOR) if part]
    names = [path.name for path in paths]
    return names if len(set(names)) == len(names) else [str(path) for path in paths]


def is_of_users(dataset: str) -> bool:
    """Returns whether `dataset` stands for a user's images, and not for a built-in data set."""
    return dataset == "own" or ":" in dataset


def dataset_text(dataset: object) -> str:
    """Returns a data set as users know it: the names of the listed sites, or else the setting."""
    return ", ".join(listed_names(dataset)) or str(dataset)


def names_by_node(dataset: object, nodes: Collection[str]) -> dict[str, str]:
    """Returns the name of each listed site by node id, if the nodes are numbered as usual."""
    names = {str(number): name for number, name in enumerate(listed_names(dataset))}
    return unlike_ids(names) if names.keys() == set(nodes) - {COORDINATOR} else {}


def unlike_ids(names: dict[str, str]) -> dict[str, str]:
    """Returns the sites' names by node id, so that no name is the id of another node.

    If one is, as with the folders `1`, `2` and `3`, all names begin with `site-`.
    """
    if any(name != node and name in (*names, COORDINATOR) for node, name in names.items()):
        return {node: f"site-{name}" for node, name in names.items()}
    return names


def node_of(names: Mapping[str, str], given: str) -> str:
    """Returns the id of the site that is called `given` in `names`, or else `given` itself."""
    return next((node for node, name in names.items() if name == given), given)


DIALS_OUT = ".dials-out.invalid"
"""The end of the host name of a site that takes no calls. Such a name never resolves."""


def edition_number(code: str) -> int:
    """Returns the number in the code of a group file's edition, or 0 if it is no such code."""
    number = code.partition("-")[0]
    return int(number) if number.isdecimal() else 0
