"""Tries a new group file as `node start` would, before the organizer hands it out."""

from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import numpy as np

from p2pgan.config._mask_labels import ANY
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat
from p2pgan.data.datasets import OWN
from p2pgan.data.images.sources import Survey
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.library.paths import data_dir
from p2pgan.overlay import files
from p2pgan.overlay._editions import history_of
from p2pgan.overlay._group import check_callable, settings_in
from p2pgan.overlay.graph import Overlay
from p2pgan.run._inheritance import (
    cannot_change,
    check_unchanged,
    renames_classes,
    with_new_classes,
)
from p2pgan.run._resolver import resolve
from p2pgan.run._situation import Situation
from p2pgan.run.defaults import with_settings
from p2pgan.run.prepare import check_without_images
from p2pgan.text.wording import names_text

_IMAGES: Final = 10_000

_SITES: Final = [
    Survey(shape, Counter(dict.fromkeys(classes, _IMAGES)), _IMAGES, mask_marks=frozenset({ANY}))
    for shape in ((3, 64, 64), (1, 28, 28), (1, 8, 8))
    for classes in ("ab", "")
]
"""Sites of every kind of image that leads to other defaults."""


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
    run = Situation(
        config=config,
        given=flat(settings_in(group, group.name)),
        way="daemon",
        data_dir=data_dir(),
        sites=[site] * len(group.nodes) if site else [],
        has_met=site is not None,
    )
    resolved = resolve(run).run
    check_without_images(resolved.config, [np.arange(_IMAGES)])
    is_replayed = resolved.model.kind.traits.relays_rows and resolved.config.robust.is_trusting
    if (kept := history_of(group).kept) and not is_replayed:
        raise ConfigError(
            message=f"cannot go on generating the images of {names_text(kept)}: that takes a "
            "`joint-` model, and no robust rule",
            at="--keep-images",
            hint="leave it out, or let these images go with `--remove`",
        )
