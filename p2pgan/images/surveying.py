"""Finds the facts about a user's images on which the defaults of a new run depend."""

from collections.abc import Collection, Sequence
from pathlib import Path

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import FOLDER, SITES, kind_of
from p2pgan.data.examples import Examples
from p2pgan.data.surveys import Survey
from p2pgan.images.reading import sources
from p2pgan.images.reading.own import folder_at, site_places
from p2pgan.images.reading.plan import Place, planned
from p2pgan.images.reading.settings import reading_rules
from p2pgan.images.reading.sources import class_names
from p2pgan.images.reading.words import may_be_patients
from p2pgan.paths import usual_store
from p2pgan.plan.reading import held_images


def surveys_of(config: RunConfig, data_dir: Path, without: Collection[int] = ()) -> list[Survey]:
    """Returns the image shape and class labels of each of the user's readable data sets."""
    return sources.survey_sites(reading_rules(config), _places(config, data_dir, without))


def plan_without(
    config: RunConfig, data_dir: Path, small: Collection[int], shape: tuple[int, int, int]
) -> str:
    """Returns the `site.plan` of the sites whose numbers are not among `small`."""
    large = _places(config, data_dir, small)
    return str(planned(reading_rules(config), large, usual_store(), shape).plan)


def folder_classes(config: RunConfig, data_dir: Path) -> list[str] | None:
    """Returns the classes of the folder that the nodes share."""
    folder = folder_at(config.dataset.partition(":")[2], data_dir)
    return class_names(reading_rules(config), folder)


def mask_marks_of(config: RunConfig, data_dir: Path) -> set[str]:
    """Returns what all the user's masks hold, or raises the `DataError` that a survey hides."""
    rules = reading_rules(config)
    return {
        mark for place in _places(config, data_dir) for mark in sources.mask_marks(rules, place)
    }


def check_folders(config: RunConfig, surveys: Sequence[Survey], data_dir: Path) -> None:
    """Raises `DataError` if the classes in `surveys` may as well be patients."""
    if any(may_be_patients(one.labels) for one in surveys):
        for place in _places(config, data_dir):
            sources.check_classes(reading_rules(config), place)


def _places(config: RunConfig, data_dir: Path, without: Collection[int] = ()) -> list[Place]:
    kind, path = kind_of(config.dataset), config.dataset.partition(":")[2]
    if (given := held_images(config)) is not None:
        places = [*given.sites.values()]
    elif config.data is not None:
        places = [Path(config.data).expanduser()]
    elif kind == SITES:
        places = [place for _, place in site_places(Path(path).expanduser())]
    else:
        places = [folder_at(path, data_dir)] if kind == FOLDER else []
    images = [place for place in places if not isinstance(place, Examples)]
    return [place for number, place in enumerate(images) if number not in without]
