"""Resolves a family, a ready name, a path or a networkx graph to an overlay."""

import hashlib
import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any

import networkx as nx
import numpy as np
from platformdirs import user_cache_path

from p2pgan.errors import OverlayError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.overlay import files, generate
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay, assemble, take_apart
from p2pgan.overlay.properties import without_parallel_links
from p2pgan.overlay.schedules import ROUNDS_MAX, SCHEDULE, schedule_of
from p2pgan.user_code import blamed, defined_at

# Overlays from networkx graphs that a Python program passes in.
#
# Settings refer to such a graph as `graph:NAME-DIGEST`. It is stored in the user's cache, so that
# another process can replay its run or resume its comparison.


def overlay_of_graph(graph: object) -> Overlay:
    """Builds an overlay from a networkx graph, or from a list of graphs with one for each round.

    `graph` may also be a function that returns or yields the graphs. A tuple node such as `(0, 1)`
    gets the id `0-1`. Attributes that JSON cannot hold, such as sets, are dropped.

    Raises:
        OverlayError: if `graph` is none of these, two nodes get the same id, or the overlay is
            invalid.
    """
    if callable(graph):
        with blamed("a function that makes graphs", defined_at(graph) or "overlay"):
            graph = graph()
            graph = list(islice(graph, ROUNDS_MAX + 1)) if isinstance(graph, Iterator) else graph
    if isinstance(graph, list | tuple) and graph and all(isinstance(g, nx.Graph) for g in graph):
        scheduled = overlay_of_graph(_union(graph))
        schedule_of(scheduled, 0)
        return scheduled
    if not isinstance(graph, nx.Graph):
        expected = "a networkx graph, a list of them, an overlay name such as `ring`, or a path"
        raise OverlayError(expected=expected, got=f"`{type(graph).__name__}`", at="overlay")
    copy = type(graph)()
    copy.graph.update(_plain(graph.graph))
    for node, about in graph.nodes(data=True):
        if _id(node) in copy:
            message = f"two nodes have the same id `{_id(node)}` when converted to text"
            raise OverlayError(message=message, at="overlay")
        copy.add_nodes_from([(_id(node), _plain(about))])
    copy.add_edges_from((_id(a), _id(b), _plain(about)) for a, b, about in graph.edges(data=True))
    name = str(graph.name or "graph")
    if copy.is_multigraph():
        at = f"overlay `{name}`"
        return Overlay(name, assemble(without_parallel_links(take_apart(copy, at)), at))
    return Overlay(name, copy)


def _union(rounds: Sequence[nx.Graph]) -> nx.Graph:
    """Merges one graph per round into a single graph that has all of their edges.

    Its `schedule` attribute lists who sends to whom in each round. An undirected edge sends in both
    directions, and its `share` attribute is the mixing weight.
    """
    union = nx.Graph(name="schedule", **{SCHEDULE: []})
    for graph in rounds:
        union.add_nodes_from(graph.nodes(data=True))
        union.add_edges_from(graph.edges())
        union.graph[SCHEDULE].append(
            [
                [_id(a), _id(b), *([] if share is None else [float(share)])]
                for a, b, share in graph.to_directed().edges(data="share")
            ]
        )
    return union


def keep(overlay: Overlay) -> str:
    """Saves an overlay in the user's cache, and returns a name `graph:…` that settings can refer
    to.

    Raises:
        OSError, OverlayError: if the file cannot be written.
    """
    content = nodelink.render(overlay)
    label = re.sub(r"\W+", "_", overlay.name, flags=re.ASCII)[:32]
    digest = hashlib.blake2b(content, digest_size=5).hexdigest()
    spec = f"graph:{digest}" if label == "graph" else f"graph:{label}-{digest}"
    path = Path(file_of(spec))
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomic(path, content, OverlayError)
    return spec


def file_of(spec: str) -> str:
    """Returns the cache file for an overlay name `graph:…`, and any other `spec` unchanged."""
    if (match := re.fullmatch(r"graph:([\w-]+)", spec)) is None:
        return spec
    return str(user_cache_path("p2pgan", appauthor=False) / "overlays" / f"{match[1]}.json")


def _id(node: object) -> str:
    return "-".join(map(_id, node)) if isinstance(node, tuple) else str(node)


def _plain(attributes: Mapping[Any, Any]) -> dict[str, Any]:
    kept = {}
    for name, value in attributes.items():
        with suppress(TypeError):
            is_numpy = isinstance(value, np.generic | np.ndarray)
            kept[str(name)] = json.loads(json.dumps(value.tolist() if is_numpy else value))
    return kept


def resolve(
    spec: str, nodes: int | None, rng: np.random.Generator, *, allow_disconnected: bool
) -> Overlay:
    """Returns the overlay that `spec` names: a family, a built-in file or a path, in that order.

    Args:
        spec: such as `ring`, `watts-strogatz:4,0.1`, `small-world-50` or `my/overlay.json`.
        nodes: the number of nodes; from a larger file, the first ones are taken. `None` means all
            nodes of a file, the product of a grid's sides, or otherwise 10.
        rng: draws random families; it is not used for files.
        allow_disconnected: whether to accept a disconnected overlay.
    Raises:
        OverlayError: for an unknown name, an invalid family or file, a file with fewer
            nodes than asked for, or a disconnected overlay.
    """
    overlay = _found(spec, nodes, rng)
    if not allow_disconnected:
        overlay.check_connected()
    return overlay


def is_family(spec: str) -> bool:
    """Returns whether `spec` names a generated graph, such as `ring`, rather than a file."""
    return spec.partition(":")[0].strip() in generate.names()


def _found(spec: str, nodes: int | None, rng: np.random.Generator) -> Overlay:
    if is_family(spec):
        count = generate.default_nodes(spec) if nodes is None else nodes
        try:
            return generate.generate(spec, count, rng)
        except OverlayError as error:
            hint = (
                error.hint or "change the graph or its parameters; a run takes them as `--overlay`"
            )
            raise error.changed(hint=hint) from None
    ready, spec = files.ready(), file_of(spec)
    if spec not in ready and not files.is_overlay_file(spec):
        known = [*generate.names(), *ready]
        raise unknown_name(OverlayError, "an overlay", spec, known, "--overlay")
    overlay = files.read(ready.get(spec, spec))
    return overlay if nodes is None else overlay.first(nodes)
