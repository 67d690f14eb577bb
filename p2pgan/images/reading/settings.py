"""Reads the images that a run's settings name, by the rules that they give."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from p2pgan import paths
from p2pgan.config.image_form import plan_of
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import OF_SINGLE
from p2pgan.config.values import check
from p2pgan.data.arrays import ArrayPart
from p2pgan.data.datasets import SITES, Split
from p2pgan.data.examples import Examples
from p2pgan.data.memory import MemoryImages, is_held, place_of
from p2pgan.errors import ConfigError, DataError
from p2pgan.images.reading import cache
from p2pgan.images.reading.briefing import plan_lines
from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import (
    OwnImages,
    own_of_arrays,
    own_of_examples,
    read_folders,
    read_own,
    site_places,
    with_all_classes,
)
from p2pgan.images.reading.plan import Place, planned
from p2pgan.images.reading.rules import Rules
from p2pgan.plan.reading import has_secrets, held_images, patient_limit, picture_shape, wants_masks
from p2pgan.text.notes import Say, unheard
from p2pgan.user_code import is_own


def reading_rules(config: RunConfig) -> Rules:
    """Returns the rules by which the run's images are listed, decoded, fitted and labeled."""
    site = config.site
    is_in_memory = is_held(config.data or config.dataset.removeprefix(f"{SITES}:"))
    asked = (config.classes, site.labels, site.label_column, site.patient_column)
    is_blind = config.partition.partition(":")[0] in ("iid", "quantity")
    return Rules(
        fit=site.fit,
        keep_masks=site.keep_masks,
        labels=site.labels,
        label_column=site.label_column,
        patient_column=site.patient_column,
        needs_labels=config.uses_labels or any(asked) or not is_blind,
        scratch=None if is_in_memory else paths.usual_store(),
        keep_blank=site.keep_blank,
        color=site.color,
        window=site.window,
        axis=site.axis,
        channels=site.channels,
        split=site.split,
        plan=None if site.plan is None else plan_of(site.plan),
        is_private=has_secrets(config),
        has_whole_files=site.together != "none",
        skip=site.skip,
        together=site.together,
        spares_classes=config.uses_labels,
        aspect=site.aspect,
        units=site.units,
        masks=wants_masks(config),
        mask_meaning=config._mask_meaning,
        missing_masks=site.missing_masks,
        burned_in_text=site.burned_in_text,
    )


def own_places(config: RunConfig) -> list[Place]:
    """Returns the paths or arrays of the images that `data` or `sites:` names, by site."""
    if (given := held_images(config)) is not None:
        places = [one for one in given.sites.values() if isinstance(one, Path | Sequence)]
        return [] if given.streams else places
    if config.data is not None:
        return [Path(config.data).expanduser()]
    return [place for _, place in site_places(_sites_path(config))]


def _sites_path(config: RunConfig) -> Path:
    return Path(config.dataset.partition(":")[2]).expanduser()


def read_sites(
    config: RunConfig, wanted: ImageSpec, say: Say, folder: Path | None = None
) -> tuple[dict[str, OwnImages], str | None]:
    """Reads all images of this process by one plan, and tells the user that plan.

    They are those of `folder`, if it is given. Returns them by site, and the value of `site.plan`.
    """
    store = paths.usual_store()
    if not (places := [folder] if folder else own_places(config)):
        return _read(config, wanted, say, folder), config.site.plan
    try:
        reading = planned(wanted.rules, places, store, wanted.shape)
        sites = _read(config, replace(wanted, rules=reading.rules), say, folder)
    except MemoryError as error:
        message = f"there is not enough memory for the images. {error}".strip(" .")
        hint = "use fewer or smaller images, or give the process more memory"
        raise DataError(message=message, at="the images", hint=hint) from None
    finally:
        if store:
            cache.forget_deleted(store)
    if not all(own.choices for own in sites.values()):  # they are examples, not images
        return sites, config.site.plan
    color, given = "gray" if wanted.shape[0] == 1 else "color", config.site.color
    check(given in ("auto", color), "site.color", f"`{color}`, as the model", given)
    uses_classes = config.uses_labels or wanted.is_exact
    for line in plan_lines(reading, sites, wanted.shape, uses_classes=uses_classes):
        say(line)
    return sites, str(reading.plan) or config.site.plan


def _read(
    config: RunConfig, wanted: ImageSpec, say: Say, folder: Path | None
) -> dict[str, OwnImages]:
    store = paths.usual_store()
    if (given := held_images(config)) is not None:
        return read_held(given, wanted, say)
    if path := folder or config.data:
        return {"": read_own(Path(path).expanduser(), wanted, store=store, say=say)}
    return read_folders(_sites_path(config), wanted, store=store, say=say)


def read_held(given: MemoryImages, wanted: ImageSpec, say: Say) -> dict[str, OwnImages]:
    """Returns each node's images, resized and split into training and test images.

    Raises:
        DataError: if there are too few images, or some have a class that the run does not have.
    """
    wanted = replace(wanted, classes=wanted.classes or given.classes)
    images, report = {}, unheard if given.streams else say
    for node, site in given.sites.items():
        if isinstance(site, Path):
            images[node] = read_own(site, wanted, store=paths.usual_store(), say=say)
        elif isinstance(site, Examples):
            images[node] = own_of_examples(site, wanted, place_of(node), report)
        else:
            parts = [_named(given, part, wanted.classes) for part in site]
            images[node] = own_of_arrays(parts, wanted, place_of(node), report)
    return images if wanted.classes else with_all_classes(images)


def _named(given: MemoryImages, part: ArrayPart, classes: Sequence[str]) -> ArrayPart:
    """Replaces numeric labels with the names in `classes`, unless those are numbers too."""
    if not given.is_numbered or all(name.isdecimal() for name in classes):
        return part
    if len(given.classes) > len(classes):
        raise DataError(
            expected=f"labels from 0 to {len(classes) - 1}, one for each name in `classes`",
            got=f"`{given.classes[-1]}`",
            at="data",
        )
    return replace(part, labels=[classes[int(label)] for label in part.labels])


def wanted_shape(
    config: RunConfig, shape: tuple[int, int, int], stored: Sequence[Split] | None = None
) -> ImageSpec:
    least, pools = patient_limit(config), config.site._pools
    return ImageSpec(
        shape=picture_shape(shape),
        rules=reading_rules(config)._replace(least=least, keeps_small=pools, asks=stored is None),
        is_exact=config.scorer in OF_SINGLE and is_own(config.model or ""),
        classes=config.classes,
        together=config.site.together,
        test_share=config.site.test_share,
        stored=stored,
    )


def check_labeled(config: RunConfig, sites: Mapping[str, OwnImages]) -> None:
    """Raises `ConfigError` if the run is conditional, and a site's images have no classes."""
    bare = [site for site, own in sites.items() if not own.classes]
    if config.train.conditional and bare:
        labels = "`data=(images, labels)`" if held_images(config) else "a subfolder for each class"
        labels += "" if held_images(config) else " or a table of labels"
        whose = f" of `{bare[0]}`" if len(bare) < len(sites) else ""
        raise ConfigError(
            message=f"`train.conditional=true` needs labels, but the images{whose} have no classes",
            hint=f"provide {labels}, or use `--set train.conditional=false`",
            at="--data" if config.data is not None else "--dataset",
        )
