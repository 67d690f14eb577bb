"""What a reader of a log must know of the run's algorithm, model and overlay, without PyTorch."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from msgspec import Struct
from msgspec.json import decode

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.run import partition_of
from p2pgan.config.scorers import OF_SINGLE, scorer_of
from p2pgan.config.sites import dataset_text
from p2pgan.errors import P2PGanError
from p2pgan.record.history import RunHistory
from p2pgan.record.outcome import Facts
from p2pgan.record.rundir import EARLIER, Log, RunDirectory, earlier_runs
from p2pgan.types import COORDINATOR, NETS, Net
from p2pgan.user_code import is_own
from p2pgan.views.site_names import beginning_of, relabeled

if TYPE_CHECKING:  # `logs summary` does not wait for networkx
    from p2pgan.overlay.graph import Overlay

APART: Final[Sequence[tuple[Net, ...]]] = [("G",), ("D",)]


class LogTraits(NamedTuple):
    """The traits of an algorithm that matter for reading its log. The defaults are gossip's."""

    bundles: Sequence[tuple[Net, ...]] = (NETS,)
    """The networks that are mixed together."""
    unmixed: str = ""
    """For an algorithm that mixes no networks, a clause that says what it does instead."""
    has_coordinator: bool = False
    workers_generate: bool = True

    @property
    def is_federated(self) -> bool:
        """Whether a coordinator averages the workers' networks."""
        return self.has_coordinator and not self.unmixed


LOG_TRAITS: Final[Mapping[str, LogTraits]] = {
    "gossip": LogTraits(),
    "gossip-ind": LogTraits(bundles=APART),
    "gossip-sites": LogTraits(bundles=[("G",)]),
    "gossip-swap": LogTraits(bundles=[("G",)]),
    "gossip-feedback": LogTraits(bundles=[("G",)]),
    "gossip-samples": LogTraits(unmixed="whose nodes send images"),
    "fl-gan": LogTraits(has_coordinator=True),
    **dict.fromkeys(
        ("asgd", "adacomp"),
        LogTraits(unmixed="whose coordinator adds up changes", has_coordinator=True),
    ),
    "md-gan": LogTraits(
        unmixed="whose discriminators move between nodes unchanged",
        has_coordinator=True,
        workers_generate=False,
    ),
}


def traits_of(algorithm: object) -> LogTraits:
    """Returns how to interpret the log of the named algorithm. Unknown ones count as gossip."""
    return LOG_TRAITS.get(str(algorithm), LogTraits())


def is_of_built_in_gan(log: Log) -> bool:
    """Returns whether a log is of a built-in GAN, as is assumed if it does not begin by saying."""
    settings = beginning_of(log).config
    return not (scorer_of(settings) in OF_SINGLE or is_own(str(settings.get("model"))))


def as_used(overlay: Overlay, algorithm: object) -> Overlay:
    """Returns the graph along which the nodes actually communicate under `algorithm`.

    This is `overlay`, unless the algorithm has a coordinator: then it is a star around that.
    """
    from p2pgan.overlay.layout import star_around

    return star_around(overlay.nodes) if traits_of(algorithm).has_coordinator else overlay


def overlay_with(log: Log, nodes: Iterable[str], links: Iterable[tuple[str, str]]) -> Overlay:
    """Returns the overlay with which a run began, if any, extended by these nodes and links.

    Raises:
        OverlayError: if the run's overlay cannot be read, or a node's id is invalid.
    """
    from p2pgan.overlay.files import from_node_link, read, to_node_link

    tables: dict[str, Any] = {"graph": {"name": "exchanges"}, "nodes": [], "edges": []}
    if isinstance(log, RunDirectory) and log.overlay_json.is_file():
        tables = to_node_link(relabeled(read(log.overlay_json), log))
    known = {row["id"] for row in tables["nodes"]}
    tables["nodes"] += [{"id": node} for node in nodes if node not in known]
    joined = {frozenset((row["source"], row["target"])) for row in tables["edges"]}
    new = {frozenset(link) for link in links if link[0] != link[1]} - joined
    tables["edges"] += [{"source": one, "target": other} for one, other in sorted(map(sorted, new))]
    return from_node_link(tables, str(log))


def stored_tables(log: Log) -> dict[str, Any]:
    """Returns the tables of a run's `run.toml`, or `{}` if there is none that can be read."""
    with suppress(P2PGanError):
        if isinstance(log, RunDirectory):
            return log.read_run_toml()
    return {}


def in_words(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns settings with the data set and its partition as people call them."""
    shown = dict(settings)
    if "partition" in shown:
        shown["partition"] = partition_of(shown.get("dataset"), shown["partition"])
    if "dataset" in shown:
        shown["dataset"] = dataset_text(shown["dataset"])
    return shown


def setup_of(log: Log, history: RunHistory) -> dict[str, str]:
    """Returns the run's `overlay` and `clock` by name, as far as they are known."""
    setup = {}
    if traits_of(history.settings.get("algorithm")).has_coordinator:
        setup["overlay"] = "star"
    elif name := stored_overlay(log).graph.get("name"):
        setup["overlay"] = str(name)
    if history.starts:
        kind = "lockstep" if history.clock.is_lockstep else "daemons"
        setup["clock"] = "virtual" if history.clock.is_virtual else kind
    return setup


class _Edge(Struct):
    source: str
    target: str


class _ListedSite(Struct):
    id: str
    address: str | None = None


class StoredOverlay(Struct):
    """A run's `overlay.json`. Building its graph would take longer than a summary."""

    graph: dict[str, Any] = {}
    edges: list[_Edge] = []
    nodes: list[_ListedSite] = []


def stored_overlay(log: Log) -> StoredOverlay:
    """Returns the overlay with which a run began, or an empty one if it cannot be read."""
    with suppress(OSError, ValueError):
        if isinstance(log, RunDirectory):
            return decode(log.overlay_json.read_bytes(), type=StoredOverlay)
    return StoredOverlay()


def expected_facts(log: Log, settings: Mapping[str, Any]) -> Facts:
    """Returns the facts of a run before its first record: whom each node should meet."""
    overlay, algorithm = stored_overlay(log), settings.get("algorithm")
    members = [site.id for site in overlay.nodes if site.id != COORDINATOR]
    if traits_of(algorithm).has_coordinator:
        return Facts(settings, members, {COORDINATOR: members})
    neighbors = defaultdict(list)
    for edge in () if algorithm in ("standalone", "centralised") else overlay.edges:
        neighbors[edge.source].append(edge.target)
        neighbors[edge.target].append(edge.source)
    return Facts(settings, members, neighbors)


def edition_text(log: Log, settings: Mapping[str, Any]) -> str:
    """Returns the number of a group's edition, and where its earlier results are; else nothing."""
    number = str(settings.get("edition") or "").partition("-")[0]
    earlier = earlier_runs(log) if isinstance(log, RunDirectory) else []
    places = ", ".join(f"{EARLIER}/{one.path.name}" for one in reversed(earlier))
    return f"{number or 'latest'}, after {places}" if places else number


def has_partial_views(settings: Mapping[str, object], nodes: int) -> bool:
    membership = settings.get("membership")
    views = membership.get("views", "auto") if isinstance(membership, dict) else "auto"
    return views == "partial" or (views == "auto" and nodes > TABLE_NODES_MAX)
