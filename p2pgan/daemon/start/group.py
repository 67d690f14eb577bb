"""The settings of a group file: which ones it may hold, and how a daemon takes them."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import numpy as np

from p2pgan.config.image_form import ANY, MEANING_KEYS
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import CODE_KEYS, LOCAL_KEYS, config_from, flat, with_settings
from p2pgan.daemon.network.keys import KEYS_FOLDER
from p2pgan.data.datasets import DATASETS, OWN
from p2pgan.data.surveys import Survey
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.gan.losses import loss
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import (
    check_callable,
    history_of,
    is_group,
    listed_in,
    settings_in,
    settings_text,
)
from p2pgan.plan import compatibility
from p2pgan.plan.inheritance import (
    cannot_change,
    check_unchanged,
    renames_classes,
    with_new_classes,
)
from p2pgan.plan.settling import check_without_images
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.planning import Daemon, Request, choose_settings
from p2pgan.request.sources import Sources
from p2pgan.text.escaping import printable
from p2pgan.text.notes import Say, unheard
from p2pgan.text.wording import names_text
from p2pgan.user_code import is_own

_OF_ONE_SITE: Final = (
    *("data", "keys", "start_from", "device", "site.labels", "daemon.http", "daemon.threads"),
    "daemon.readers",
)
"""Settings that name a site's files, ports, hardware or readers, which only it may choose."""

_OF_THE_FILE: Final = ("overlay", "nodes")

_UNSHARED: Final = {
    ("virtual.", "engine.threads", "engine.block_nodes"): "only a simulation reads it",
    ("attack.",): "it would make sites attack their group",
    ("edition", "start_fingerprint", "withdrawn_slots", "privacy.from_images"): "each node sets it",
    ("site.share_classes", "daemon.inherit", "daemon.tape_mb"): "each site chooses it for itself",
}
"""Further settings and tables that a new file cannot get, and why. Stored files may have them."""

_IMAGES: Final = 10_000

_SITES: Final = [
    Survey(shape, Counter(dict.fromkeys(classes, _IMAGES)), _IMAGES, mask_marks=frozenset({ANY}))
    for shape in ((3, 64, 64), (1, 28, 28), (1, 8, 8))
    for classes in ("ab", "")
]
"""Sites of every kind of image that leads to other defaults."""


def new_settings(sources: Sources, *, has_sites: bool, has_hub: bool) -> dict[str, Any]:
    """Returns the settings for a new group file, once they are checked as far as that is possible.

    Listed sites, and those with masks, train on their own images unless a data set is named.

    Raises:
        ConfigError: if they are invalid, belong to one site, or do not suit the overlay.
    """
    if sources.is_stored:
        raise ConfigError(
            message="this is the `run.toml` of a run, which has the settings of one machine too",
            at=f"--config {sources.file}",
            hint="copy the settings that the group should share into a new file",
        )
    has_masks = any(map(sources.given().get, ("masks", *MEANING_KEYS)))
    tables = ({"dataset": OWN} if has_sites or has_masks else {}) | sources.given()
    _check_shared(tables, "the group's settings")
    for key, (starts, why) in product(
        flat(replace(sources, _group=None).given()), _UNSHARED.items()
    ):
        if key.startswith(starts):
            message = f"a group file cannot hold `{key}`, since {why}"
            raise ConfigError(message=message, at="the group's settings", hint="leave it out")
    config = config_from(tables, at="the group's settings")
    chosen = algorithm(config.algorithm)
    compatibility.check(RunConfig(algorithm=config.algorithm), "daemons", chosen)
    loss(config.train.loss)
    if config.model is not None:
        model(config.model)
    if chosen.has_coordinator != has_hub:
        raise ConfigError(
            message=f"`{chosen.name}` {'has no' if has_hub else 'needs a'} coordinator",
            at="algorithm",
            hint="choose one that has, such as `--set algorithm=fl-gan`"
            if has_hub
            else "add `--hub`; in a list of sites, call one of them `coordinator`",
        )
    return tables


def _check_shared(tables: Mapping[str, Any], at: str) -> None:
    for key, value in flat(tables).items():
        if key in _OF_THE_FILE:
            message = f"`{key}` cannot be set, since the group file itself is the overlay"
            raise ConfigError(message=message, at=at, hint="leave it out")
        if what := _own_choice(key, str(value)):
            raise ConfigError(
                message=f"a group file cannot hold {what}, which each site chooses for itself",
                at=at,
                hint="leave it out, and give it to `p2pgan node start` at each site",
            )


def _own_choice(key: str, value: str) -> str:
    """Names a setting if only a site itself may make it, and returns "" otherwise."""
    if key in CODE_KEYS and (is_own(value) or ".py:" in value):
        return f"own code as `{key}`"
    if key == "dataset" and value not in (OWN, *DATASETS):
        return f"a `dataset` other than {names_text([OWN, *DATASETS], 16)}"
    if (key, value) == ("site.burned_in_text", "keep"):
        return f"`{key}={value}`"
    return f"`{key}`" if key in _OF_ONE_SITE else ""


def check_group(group: Overlay, last: Overlay | None) -> None:
    """Raises the error with which nodes would refuse a group file, whatever their images are.

    `last` is the edition that it was made from, if any.
    """
    check_callable(group)
    tables, history = settings_in(group, group.name), history_of(group)
    config = config_from(tables, at="the group's settings")
    if last is not None and history.continues:
        before = settings_in(last, last.name)
        off = {"masks": False}
        check_unchanged(off | flat(before), flat(tables))
        was = config_from(before, at=last.name)
        if was.privacy.is_on != config.privacy.is_on:
            raise cannot_change("whether it has differential privacy", "privacy")
        if was.dataset != config.dataset:
            raise cannot_change("its data set", "dataset")
        is_known = config.model and was.classes and not config.privacy.is_on
        if is_known and not renames_classes(config, was.classes, config.classes):
            with_new_classes(config, was.classes, config.classes)
    with TemporaryDirectory() as folder:
        files.write(group, path := Path(folder, "group.json"))
        config, errors = with_settings(config, {"overlay": str(path)}), []
        for site in _SITES if config.dataset == OWN else [None]:
            try:
                return _try(config, group, site)
            except P2PGanError as error:
                errors.append(error)
    raise errors[0]


def _try(config: RunConfig, group: Overlay, site: Survey | None) -> None:
    request = Request(
        sources=Sources({}),
        clock="daemons",
        config=config,
        given=flat(settings_in(group, group.name)),
        is_new=True,
        daemon=Daemon("", [site] * len(group.nodes) if site else []),
    )
    resolved = choose_settings(request, unheard, fetches=False).run
    check_without_images(resolved.config, [np.arange(_IMAGES)])
    is_replayed = resolved.model.kind.traits.relays_rows and resolved.config.robust.is_trusting
    if (kept := history_of(group).kept) and not is_replayed:
        raise ConfigError(
            message=f"cannot go on generating the images of {names_text(kept)}: that takes a "
            "`joint-` model, and no robust rule",
            at="--keep-images",
            hint="leave it out, or let these images go with `--remove`",
        )


def terms_of(config: RunConfig) -> str:
    """Returns what must be equal in all sites' copies of a group file; "" for other overlays."""
    if config.edition:
        return config.edition
    overlay = listed_in(config.overlay)
    if overlay is None or not is_group(overlay):
        return ""
    edges = sorted(map(sorted, overlay.graph.edges))
    return repr((edges, sorted(flat(settings_in(overlay, config.overlay)).items())))


def with_group(sources: Sources, say: Say, out: Path | None = None) -> Sources:
    """Returns `sources` with the settings of their overlay beneath all others, if it has any.

    The keys are in the usual folder, unless only the run directory `out` has one.

    Raises:
        ConfigError, OverlayError: if those are invalid, or a group file is given as `--config`.
    """
    if str(sources.file).lower().endswith(".json") and listed_in(str(sources.file)) is not None:
        message, hint = "this file is an overlay", "give it with `--overlay`"
        raise ConfigError(message=message, at=f"--config {sources.file}", hint=hint)
    own = flat(sources.given())
    at = str(own.get("overlay", RunConfig().overlay))
    if (overlay := listed_in(at)) is None or not is_group(overlay):
        return sources
    tables = settings_in(overlay, at)
    _check_shared(tables, at)
    if "privacy.epsilon" in own and "privacy.delta" in flat(tables).keys() - own.keys():
        raise ConfigError(
            message="the group file sets `privacy.delta`, on which your own ε depends",
            at=at,
            hint="set `privacy.delta` yourself too",
        )
    folder = Path(KEYS_FOLDER)
    if out is not None and not folder.is_dir() and RunDirectory(out).keys.is_dir():
        folder = RunDirectory(out).keys
    keys = {"keys": str(folder)} if overlay.public_keys else {}
    merged = replace(sources, _group=({**tables, **keys}, at))
    given = flat(merged.given())
    say(printable(f"settings of {at}: {settings_text(tables)}"))
    changed = [key for key, value in flat(tables).items() if given.get(key) != value]
    if shared := [key for key in changed if key.partition(".")[0] not in LOCAL_KEYS]:
        say(
            f"warning: your settings override the group's {names_text(shared)}; the other sites "
            "may refuse this one"
        )
    return merged
