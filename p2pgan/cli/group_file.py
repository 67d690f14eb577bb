"""Makes a group file for `p2pgan overlay new`: the first edition, or the next one from the last."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from p2pgan.cli.terminal import say
from p2pgan.config.model_kind import model_kind
from p2pgan.config.toml import config_from, flat, merge, nested
from p2pgan.daemon.network.site_lines import place_text, read_sites
from p2pgan.daemon.start.group import new_settings
from p2pgan.daemon.start.protection import weakenings
from p2pgan.daemon.start.servers import machine_of
from p2pgan.errors import ConfigError, OverlayError, unknown_name
from p2pgan.overlay import group_file
from p2pgan.overlay.graph import Overlay, composed
from p2pgan.overlay.group_file import (
    as_group,
    checked_sites,
    dials_out,
    settings_in,
    settings_text,
    with_sites,
)
from p2pgan.plan.inheritance import SHAPING
from p2pgan.plan.slots import with_secret_slots
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import printable
from p2pgan.text.wording import names_text
from p2pgan.types import COORDINATOR

Members = dict[str, dict[str, Any]]
"""The address and the key of each site, by its name."""


@dataclass(frozen=True, kw_only=True)
class Changes:
    """The options that only a next edition can have."""

    add: Path | None
    remove: Sequence[str]
    keep_images: Sequence[str]
    unset: Sequence[str]
    graph: Callable[[int], Overlay] | None
    """Makes the new graph for so many sites."""
    fresh: bool

    def check_none(self) -> None:
        """Raises `OverlayError` if any is given, although there is no last edition."""
        for name in (name for name, value in vars(self).items() if value):
            raise OverlayError(
                message="this option changes a group file, and none was given",
                at=f"--{name.replace('_', '-')}",
                hint="name the last edition first, as in `p2pgan overlay new group.json …`",
            )


def listed_members(sites: Path, *, hub: bool, others: Iterable[object]) -> Members:
    """Reads `--sites`.

    Raises:
        OverlayError: if a line is wrong, or one of the `others` options names the nodes too.
    """
    if any(option is not None for option in others):
        raise OverlayError(
            message="`--sites` cannot be combined with `--hosts`, `--nodes` or `--address-base`",
            at="--sites",
            hint="leave those out; the sites' lines have their addresses",
        )
    members = checked_sites(read_sites(sites), str(sites))
    if len(members) < 2:
        hint = "list all sites of the group; `--add` takes only new or changed lines"
        expected = "the lines of at least two sites"
        raise OverlayError(expected=expected, got="1", at=str(sites), hint=hint)
    if hub and COORDINATOR not in members:
        hint = f"its machine prints one with `p2pgan keys new {COORDINATOR} --host HOST`"
        raise OverlayError(message="the coordinator has no line", at=str(sites), hint=hint)
    return members


def first_edition(overlay: Overlay, members: Members, sources: Sources) -> Overlay:
    """Returns `overlay` with the sites in `members`, if any, and with the settings of `sources`."""
    settings = new_settings(sources, has_sites=bool(members), has_hub=COORDINATOR in overlay.nodes)
    placed = with_sites(overlay, members) if members else overlay
    return with_secret_slots(as_group(placed, settings))


def next_edition(
    last: Overlay, overlay: Overlay, listed: Members, sources: Sources, changes: Changes
) -> Overlay:
    """Returns the edition after `last`. If only addresses change, it is the same edition.

    Args:
        overlay: the graph of `last`, with any changes by the options for plain overlays.
        listed: all sites of the next edition; empty if those of `overlay` stay.
    """
    if listed and not overlay.public_keys:
        overlay = with_sites(overlay.first(len(listed)), listed)
    members = listed or {node: dict(about) for node, about in overlay.graph.nodes(data=True)}
    added = checked_sites(read_sites(changes.add), str(changes.add)) if changes.add else {}
    former = group_file.history_of(last).kept
    removed = _known(changes.remove, [*last.nodes, *former], "--remove")
    if both := removed & added.keys():
        raise OverlayError(
            message=f"cannot both add and remove {names_text(both)}",
            at="--add, --remove",
            hint="to replace a site's key or address, give only `--add`",
        )
    members = {node: about for node, about in (members | added).items() if node not in removed}
    if len(members) < 2 <= len(last.nodes):
        raise OverlayError(message="a group needs at least two sites", at="--remove")
    kept = _known(changes.keep_images, [*last.nodes, *former], "--keep-images")
    if kept and (changes.fresh or kept & members.keys()):
        raise OverlayError(
            message="only the images of a site that leaves can be kept, and not with `--fresh`",
            at="--keep-images",
            hint="name the site with `--remove` too",
        )
    if changes.graph:
        if COORDINATOR in members:
            raise OverlayError(message="a coordinator's group is always a star", at="--graph")
        overlay = with_sites(changes.graph(len(members)), members)
    overlay = group_file.with_terms_of(group_file.with_members(overlay, members), last)
    inherited = replace(sources, _group=(_inherited(last, changes), "the last edition"))
    settings = new_settings(inherited, has_sites=bool(listed), has_hub=COORDINATOR in members)
    group = as_group(overlay, settings)
    is_same = group_file.code_of(group) == group_file.code_of(last)
    is_asked = changes.fresh or removed or sources.given()
    if is_same and not is_asked and any(group_file.changes(last, group)):
        return group
    kept |= {*former} - removed
    return with_secret_slots(group_file.following(last, group, kept, is_fresh=changes.fresh))


def _known(names: Sequence[str], sites: Sequence[str], at: str) -> set[str]:
    for name in map(composed, names):
        if name not in sites:
            raise unknown_name(OverlayError, "a site of the group", name, sites, at)
    return {*map(composed, names)}


def _inherited(last: Overlay, changes: Changes) -> dict[str, Any]:
    """Returns the settings of the last edition that the next one keeps."""
    settings, keys = flat(settings_in(last, last.name)), [*changes.unset]
    if model_kind(model := str(settings.get("model"))).is_read_only:
        if not changes.fresh:
            raise ConfigError(
                message=f"a generator of the model `{model}` cannot be trained further",
                at="model",
                hint="begin a new one with `--fresh`; each site keeps the last result",
            )
        keys.append("model")
    for key in keys:
        if key not in settings:
            raise unknown_name(ConfigError, "a setting of the group", key, settings, "--unset")
    return merge(*(nested(key, value) for key, value in settings.items() if key not in keys))


def group_lines(group: Overlay, last: Overlay | None) -> Iterator[str]:
    """Yields a new file's sites as they were read, its settings, and what has changed."""
    for node in group.public_keys:
        yield printable(f"site `{node}`: {place_text(group.address(node) or 'no address')}")
    yield f"settings: {settings_text(settings_in(group, group.name))}"
    if last is not None:
        is_same = group_file.code_of(last) == group_file.code_of(group)
        number = group_file.history_of(group).number
        yield f"this is still edition {number}" if is_same else group_file.edition_text(group)
        yield from (printable(f"  {line}") for line in group_file.changes(last, group))


def warn_of(group: Overlay, last: Overlay | None) -> None:
    """Warns of what the organizer may not have meant."""
    called = {n: at for n in group.public_keys if (at := group.address(n)) and not dials_out(at)}
    local = [node for node, address in called.items() if not machine_of(address)]
    if 0 < len(local) < len(called):
        say(f"warning: other machines cannot call the loopback address of {names_text(local)}")
    if last is not None:
        was, now = (config_from(settings_in(one, one.name), at=one.name) for one in (last, group))
        for text in weakenings(was, now).values():
            say(f"note: each site must agree to a weaker protection when it starts: {text}")
        if was.privacy.is_on and group_file.code_of(last) != group_file.code_of(group):
            say(
                "note: sites that have trained keep their privacy accounts, even with `--fresh`. "
                "With a `mixture-` model, they accept only the ε, δ, model and classes that they "
                "trained with. Under DP-SGD, they need the same δ and a larger `privacy.budget`."
            )
        if group_file.history_of(group).continues:
            _warn_of_shapes(*(flat(settings_in(one, one.name)) for one in (last, group)))


def _warn_of_shapes(before: dict[str, Any], now: dict[str, Any]) -> None:
    """Warns of new settings that only the sites can compare with their generator."""
    for key in sorted(SHAPING.keys() & now.keys() - before.keys()):
        say(
            f"note: a trained generator cannot change {SHAPING[key]}, so the sites refuse "
            f"another `{key}` than theirs; in that case, take it out again with `--unset {key}`"
        )
    if "classes" in now and now["classes"] != before.get("classes"):
        say("note: a trained generator keeps all its classes, so `classes` can only add to them")
