"""A group file: an overlay that also holds its daemons' shared settings, in numbered editions."""

import hashlib
import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import combinations
from typing import Annotated, Any, Final

import msgspec
import networkx as nx

from p2pgan.config.sites import DIALS_OUT
from p2pgan.config.toml import flat
from p2pgan.errors import OverlayError
from p2pgan.overlay import files
from p2pgan.overlay.addresses import address_at, host_of
from p2pgan.overlay.graph import Overlay, RawGraph, RawNode, assemble, json_text
from p2pgan.overlay.mending import adjacency_now
from p2pgan.overlay.resolve import file_of, is_family
from p2pgan.stored.settings import FORMAT, check_format, current
from p2pgan.text.escaping import printable
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR

SETTINGS: Final = "group_settings"
"""The attribute of the graph that has the settings, as nested tables."""

_FORMAT: Final = "group_format"
"""The attribute of the graph that has the version of the file."""


def listed_in(spec: str) -> Overlay | None:
    """Returns the overlay in the file `spec`; `None` for a family, or if it cannot be read."""
    if not is_family(spec):
        with suppress(OverlayError):  # preparing the run reports it
            return files.read(file_of(spec))
    return None


def is_group(overlay: Overlay) -> bool:
    return SETTINGS in overlay.graph.graph


def dials_out(address: str | None) -> bool:
    """Returns whether this is the address of a site that takes no calls."""
    return (host_of(address or "") or "").endswith(DIALS_OUT)


def caller_address(public_key: str) -> str:
    """Returns the address that stands for a site which only dials out. Nobody can call it."""
    return address_at(f"{hashlib.sha256(public_key.encode()).hexdigest()[:12]}{DIALS_OUT}", "")


def check_callable(group: Overlay) -> None:
    """Raises `OverlayError` if the sites cannot meet, because too many of them only dial out."""
    callers = [node for node in group.nodes if dials_out(group.address(node))]
    graph = nx.Graph(group.graph)
    graph.remove_edges_from(group.graph.subgraph(callers).edges)
    if nx.number_connected_components(graph) > len(group.components()):
        raise OverlayError(
            message=f"the sites cannot all meet, since {names_text(callers)} only dial out",
            at=f"overlay `{group.name}`",
            hint="let a site open a port, and link the others to it",
        )


def settings_in(overlay: Overlay, at: str) -> Mapping[str, Any]:
    """Returns the settings of a group. Raises `OverlayError` if they are no table."""
    check_format(overlay.graph.graph.get(_FORMAT), at)
    tables = overlay.graph.graph[SETTINGS]
    if not isinstance(tables, dict):
        raise OverlayError(
            expected=f"a table of settings as `{SETTINGS}`",
            got=f"`{json_text(tables)}`",
            at=at,
            hint="use the JSON file that `p2pgan overlay new` has made",
        )
    return current(tables, at)


def settings_text(tables: Mapping[str, Any]) -> str:
    """Returns settings as `--set` takes them, such as `minutes=30, train.loss=hinge`."""
    texts = (f"{key}={value_text(value)}" for key, value in flat(tables).items())
    return printable(", ".join(texts)) or "the defaults"


def value_text(value: object) -> str:
    if isinstance(value, str):
        return value
    return json.dumps(value, ensure_ascii=False).removesuffix(".0")


def as_group(overlay: Overlay, settings: Mapping[str, Any]) -> Overlay:
    """Returns a copy of `overlay` that holds these settings."""
    graph = nx.Graph(overlay.graph)
    graph.graph |= {SETTINGS: dict(settings), _FORMAT: FORMAT}
    return Overlay(overlay.name, graph)


def checked_sites(sites: Sequence[RawNode], at: str) -> dict[str, dict[str, Any]]:
    """Returns the attributes of each site by its id.

    Raises:
        OverlayError: if there is none, or an id, address or key is invalid or repeated.
    """
    if not sites:
        hint = "each site prints its line with `p2pgan keys new NAME --host HOST`"
        raise OverlayError(message="the list has no site", at=at, hint=hint)
    return dict(assemble(RawGraph({}, sites, ()), at).nodes(data=True))


def with_sites(overlay: Overlay, sites: Mapping[str, Mapping[str, Any]]) -> Overlay:
    """Returns `overlay` with the sites' attributes. Numbered nodes become the sites, in order.

    Raises:
        OverlayError: if the overlay's nodes are neither numbered nor called like the sites.
    """
    unmatched = [node for node in overlay.nodes if node not in sites]
    if not all(map(str.isdecimal, unmatched)):
        raise OverlayError(
            message=f"no site is called `{next(n for n in unmatched if not n.isdecimal())}`",
            at=f"overlay `{overlay.name}`",
            hint="give its nodes the names in `--sites`, or number them",
        )
    numbered = [node for node in overlay.nodes if node.isdecimal()] if unmatched else []
    others = [site for site in sites if site in numbered or site not in overlay.nodes]
    graph = nx.relabel_nodes(overlay.graph, dict(zip(numbered, others, strict=bool(numbered))))
    nx.set_node_attributes(graph, sites)
    return Overlay(overlay.name, graph)


# The editions of a group file. Each is made from the last, and lists the codes of all before it.
#
# A first edition has no such list.


_HISTORY: Final = "group_history"
"""The attribute of the graph that has the `History`."""

_SLOTS: Final = "group_slots"
"""The attribute of the graph that has the `Slots`."""

CODE: Final = "group_code"
"""The attribute of the graph that has the code of an edition which no file describes."""

Slot = Annotated[int, msgspec.Meta(ge=0, le=255)]


class Slots(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Where the generator keeps each site's part. Only who has the group file can know that."""

    sites: dict[str, Slot] = {}
    """The slot of each present or former site."""
    moved_from: dict[str, Slot] = {}
    """The slots that have followed from the sites' names, if the generator was begun with such."""


class History(msgspec.Struct, frozen=True, kw_only=True):
    """What an edition knows of the editions before it."""

    editions: tuple[str, ...] = ()
    """Their codes, the oldest first."""
    generator_since: Annotated[int, msgspec.Meta(ge=1)] = 1
    """The number of the edition that has begun the group's present generator."""
    sites: tuple[str, ...] = ()
    """All their sites in the order of arrival, so that each keeps its slot in the generator."""
    kept: tuple[str, ...] = ()
    """The sites that have left, and whose images are still generated."""

    @property
    def number(self) -> int:
        """The number of the edition that has this history."""
        return len(self.editions) + 1

    @property
    def continues(self) -> bool:
        """Whether the edition goes on with the generator of an earlier one."""
        return self.generator_since < self.number


def history_of(overlay: Overlay) -> History:
    """Returns the history of any overlay. Raises `OverlayError` if it is damaged."""
    return _attribute(overlay, _HISTORY, History, "the list of earlier editions")


def slots_of(overlay: Overlay) -> Slots:
    """Returns the secret slots of any overlay. Raises `OverlayError` if they are damaged."""
    return _attribute(overlay, _SLOTS, Slots, "the list of slots")


def _attribute[Content](overlay: Overlay, name: str, kind: type[Content], words: str) -> Content:
    try:
        return msgspec.convert(overlay.graph.graph.get(name, {}), kind)
    except msgspec.ValidationError as error:
        raise OverlayError(
            message=f"{words} is damaged: {error}",
            at=f"overlay `{overlay.name}`: {name}",
            hint="use the JSON file that `p2pgan overlay new` has made",
        ) from None


def with_slots(group: Overlay, slots: Slots) -> Overlay:
    graph = nx.Graph(group.graph)
    graph.graph[_SLOTS] = msgspec.to_builtins(slots)
    return Overlay(group.name, graph)


def code_of(group: Overlay) -> str:
    """Returns an edition's number, a digest of its members and one of its terms, as `2-…-…`.

    Addresses do not count, so a site can move within an edition.
    """
    about = group.graph.graph
    if CODE in about:
        return str(about[CODE])
    history, edges = history_of(group), sorted(map(sorted, group.graph.edges))
    members = {node: group.public_keys.get(node) for node in group.nodes}
    terms = [edges, about.get(SETTINGS), msgspec.to_builtins(history)]
    terms += [about[_SLOTS]] if _SLOTS in about else []
    return f"{history.number}-{_digest(members)}-{_digest(terms)}"


def short_code(group: Overlay) -> str:
    """Returns twenty digits that sites can read to each other to check that their files agree.

    They cover the keys, links, settings and history, but not the addresses.
    """
    about = {key: group.graph.graph.get(key) for key in (SETTINGS, _HISTORY, _SLOTS)}
    members = {node: group.public_keys.get(node) for node in group.nodes}
    content = json.dumps([members, sorted(map(sorted, group.graph.edges)), about], sort_keys=True)
    digits = f"{int.from_bytes(hashlib.sha256(content.encode()).digest()) % 10**20:020}"
    return " ".join(digits[place : place + 5] for place in range(0, 20, 5))


def _digest(value: object) -> str:
    return hashlib.blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=4).hexdigest()


def with_terms_of(overlay: Overlay, group: Overlay) -> Overlay:
    """Returns `overlay` with the settings, history and slots of `group`, if that has any."""
    graph, about = nx.Graph(overlay.graph), group.graph.graph
    graph.graph |= {key: about[key] for key in (SETTINGS, _HISTORY, _SLOTS) if key in about}
    graph.graph.pop(CODE, None)
    return Overlay(overlay.name, graph)


def with_members(last: Overlay, sites: Mapping[str, Mapping[str, Any]]) -> Overlay:
    """Returns the graph of `last` for exactly these sites, with their new attributes.

    A complete graph and a coordinator's star keep their form. Any other changes as a running
    overlay does when nodes join and leave.
    """
    graph, count = nx.Graph(last.graph), len(last.nodes)
    gone = [node for node in last.nodes if node not in sites]
    joined = [*enumerate(node for node in sites if node not in last.nodes)]
    graph.remove_nodes_from(gone)
    graph.add_nodes_from(sites.items())
    if not (gone or joined):
        return Overlay(last.name, graph)
    if COORDINATOR in sites:
        graph.remove_edges_from([edge for edge in graph.edges if COORDINATOR not in edge])
        graph.add_edges_from((COORDINATOR, node) for node in sites if node != COORDINATOR)
    elif COORDINATOR in gone or last.graph.number_of_edges() == count * (count - 1) // 2:
        graph.add_edges_from(combinations(sites, 2))
    else:
        links = adjacency_now(last, joined, gone)
        graph.add_edges_from((node, peer) for node in links for peer in sorted(links[node]))
    for outdated in ("description", "family"):
        graph.graph.pop(outdated, None)
    return Overlay(f"group-{len(sites)}", graph)


def following(last: Overlay, group: Overlay, kept: Collection[str], *, is_fresh: bool) -> Overlay:
    """Returns `group` as the edition after `last`, which generates the images of `kept` too."""
    before, graph = history_of(last), nx.Graph(group.graph)
    history = History(
        editions=(*before.editions, code_of(last)),
        generator_since=before.number + 1 if is_fresh else before.generator_since,
        sites=tuple(dict.fromkeys([*before.sites, *sorted({*last.nodes} - {COORDINATOR})])),
        kept=() if is_fresh else tuple(sorted({*kept} - {*group.nodes})),
    )
    graph.graph[_HISTORY] = json.loads(msgspec.json.encode(history))
    return Overlay(group.name, graph)


def edition_text(group: Overlay) -> str:
    """Returns an edition's number, and what becomes of the generator."""
    history = history_of(group)
    what = "continues the group's generator" if history.continues else "begins a new generator"
    kept = f", which still makes the images of {names_text(history.kept)}" if history.kept else ""
    return f"edition {history.number} {what}{kept}"


def changes(last: Overlay, group: Overlay) -> Iterator[str]:
    """Yields a line for each difference between two editions."""
    staying = [node for node in group.nodes if node in last.nodes]
    yield from (f"`{node}` joins" for node in group.nodes if node not in staying)
    before, now = history_of(last).kept, history_of(group).kept
    for node in (*last.nodes, *before):
        fate = "are still generated" if node in now else "are no longer generated"
        if node in last.nodes and node not in staying:
            yield f"`{node}` leaves, and its images {fate}"
        elif node not in (*group.nodes, *now):
            yield f"the images of `{node}` {fate}"
    for node in staying:
        if last.public_keys.get(node) != group.public_keys.get(node):
            yield f"`{node}` has a new key"
        if (address := group.address(node)) != last.address(node):
            yield f"`{node}` {'only dials out' if dials_out(address) else f'moves to {address}'}"
        if (group.adjacency[node] ^ last.adjacency[node]) & {*staying}:
            yield f"`{node}` now has the neighbors {names_text(group.neighbors(node))}"
    if is_group(last):
        old, new = (flat(settings_in(one, one.name)) for one in (last, group))
        for key in old | new:
            if old.get(key) != new.get(key):
                was, value = (value_text(one.get(key, "unset")) for one in (old, new))
                yield f"`{key}` is {value}, and was {was}"
