"""Gathers the classes of a study from its first sites, since the founder knows only its own.

Each site names its classes when it is admitted. Once the study can begin, the founder signs the
list of all of them. No site trains before that, so the labels never change under the weights.
"""

from collections.abc import Sequence
from typing import Final

from p2pgan.config.run import RunConfig
from p2pgan.data.images._plan import CLASS_IMAGES_MIN, CLASSES_MAX
from p2pgan.data.images.sources import Survey
from p2pgan.data.images.tree import loose
from p2pgan.errors import DataError
from p2pgan.run.defaults import with_settings
from p2pgan.study.members import Members
from p2pgan.text.wording import names_text

CLASS_BYTES_MAX: Final = 160
"""The longest name of a class that a site can bring. It bounds what an invited site may send."""


def offered_classes(surveys: Sequence[Survey]) -> tuple[str, ...]:
    """Returns the classes that a site brings; none if its labels do not look like classes."""
    names = sorted({name for survey in surveys for name in survey.labels})
    has_enough = sum(survey.labels.total() for survey in surveys) >= CLASS_IMAGES_MIN * len(names)
    return tuple(names) if has_enough and are_classes(names) else ()


def are_classes(names: Sequence[str]) -> bool:
    """Returns whether a study can take these names, which may have come from another site."""
    return len(names) <= CLASSES_MAX and all(
        name.isprintable() and 0 < len(name.encode()) <= CLASS_BYTES_MAX for name in names
    )


def check_classes(members: Members, classes: Sequence[str]) -> None:
    """Raises a `DataError` if a joining site spells a class otherwise, or adds one too late."""
    offers = (members.admitted[site].classes for site in members.current)
    known = {*members._classes} if members._classes else {name for one in offers for name in one}
    meant = {loose(name): name for name in known}
    for name in sorted({*classes} - known):
        if loose(name) in meant:
            message = f"this site's class `{name}` is `{meant[loose(name)]}` in the study"
            raise DataError(message=message, at="--data", hint="rename it, and join again")
    if members._classes and (new := {*classes} - known):
        raise DataError(
            message=f"the study has begun without this site's classes {names_text(new)}",
            at="--data",
            hint="move those images out of the folder, or ask the founder for a new study",
        )


def united(offers: Sequence[Sequence[str]]) -> tuple[str, ...]:
    """Returns the classes of a study whose sites bring these; none if a site brings none."""
    names = sorted({name for offer in offers for name in offer})
    return tuple(names) if all(offers) and len(names) > 1 and are_classes(names) else ()


def classes_of(members: Members, *applying: Sequence[str]) -> tuple[str, ...]:
    """Returns the settled classes, or else those of the members and the `applying` sites so far."""
    if members._classes is not None:
        return members._classes
    return united([*(members.admitted[site].classes for site in members.current), *applying])


def with_classes(config: RunConfig, classes: Sequence[str]) -> RunConfig:
    """Returns the settings of a generator that makes these classes, or that takes no label."""
    return with_settings(config, {"classes": [*classes], "train.conditional": bool(classes)})
