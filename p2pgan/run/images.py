"""Which images the nodes of a run have: parts of one data set, or images of their own.

Images of its own come with a daemon (`data`), or lie in the subfolders of `sites:PATH`, where a
simulation plays the same nodes. Both give a node the same shard, test images and labels.
"""

import hashlib
import math
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final, TypeVar

import msgspec
import numpy as np

from p2pgan import optional
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import OF_SINGLE
from p2pgan.config.values import check
from p2pgan.data.datasets import (
    DATASETS,
    FOLDER,
    FOLDER_SHAPE,
    MEMORY,
    OWN,
    SITES,
    Dataset,
    folder_at,
    kind_of,
    load,
)
from p2pgan.data.types import Indices
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.models import task_of
from p2pgan.overlay.graph import composed
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import SITE_SEPARATOR
from p2pgan.user_code import is_own

BY_HEART: Final = 200
"""Below this many training images a discriminator reveals them: in three of four pairs it rates
them above an unseen image of the same classes (`tools/studies/sites.py`)."""

Site = TypeVar("Site")

Say = Callable[[str], None]
"""Shows a line to the owner of the images only."""


def unheard(line: str) -> None:
    """Drops the line."""


@dataclass(frozen=True, eq=False)
class RunImages:
    """All images that this process has, and whose they are."""

    dataset: Dataset
    whole: Dataset
    """The same with all its training images, of which `dataset` may have fewer."""
    classes: tuple[str, ...] = ()
    """Names, by label, where images are a node's own or in memory."""
    sites: Mapping[str, tuple[Indices, Indices | None]] = field(default_factory=dict)
    """Positions of the training images of each node, and of the test images that only it has."""


def picture_shape(inputs: tuple[int, ...]) -> tuple[int, int, int]:
    """What images are fitted to, for a network that takes such inputs: a square, if it is flat."""
    squares = ((c, *[math.isqrt(inputs[0] // c)] * 2) for c in (1, 3))
    fitting = (square for square in squares if (math.prod(square),) == inputs)
    channels, height, width = inputs if len(inputs) == 3 else next(fitting, FOLDER_SHAPE)
    return channels, height, width


def has_own(config: RunConfig) -> bool:
    """Whether nodes bring images of their own."""
    return config.data is not None or kind_of(config.dataset) in (OWN, SITES)


def has_secrets(config: RunConfig) -> bool:
    """Whether a run protects a user's images by differential privacy."""
    is_public = config.dataset in DATASETS and config.data is None
    return config.privacy.is_on and config.revision > 2 and not is_public


@contextmanager
def _reading(config: RunConfig) -> Iterator[None]:
    """While entered, images are read by the run's rules: with secrets, each without the others."""
    site, rules = config.site, optional.image_rules
    is_held = optional.memory.is_held(config.data or config.dataset.removeprefix(f"{SITES}:"))
    asked = (config.classes, site.labels, site.label_column, site.patient_column)
    is_blind = config.partition.partition(":")[0] in ("iid", "quantity")
    chosen = rules.Rules(
        fit=site.fit,
        keep_masks=site.keep_masks,
        labels=site.labels,
        label_column=site.label_column,
        patient_column=site.patient_column,
        needs_labels=config.uses_labels or any(asked) or not is_blind,
        is_old=config.revision < 3,
        scratch=None if is_held else optional.image_cache.usual_store(),
    )
    with ExitStack() as stack:
        stack.callback(rules.RULES.reset, rules.RULES.set(chosen))
        if has_secrets(config):
            stack.callback(optional.decoding.APART.reset, optional.decoding.APART.set(True))
        try:
            yield
        except MemoryError as error:
            message = f"the images need more memory than there is. {error}".strip(" .")
            hint = "take fewer or smaller images, or give the process more memory"
            raise DataError(message=message, at="the images", hint=hint) from None


def drawn_by_content(images: np.ndarray, purpose: bytes) -> np.ndarray:
    """Returns a number in [0, 1) for each image, which no other image changes."""
    digests = (hashlib.blake2b(one.tobytes(), digest_size=6, key=purpose) for one in images)
    return np.array([int.from_bytes(one.digest()) / 2**48 for one in digests])


def held_images(config: RunConfig) -> "optional.memory.MemoryImages | None":
    """The images of a run, if a program has handed them over.

    Raises:
        MissingDataError: if that was another process.
    """
    name = config.data or config.dataset.removeprefix(f"{SITES}:")
    return optional.memory.held(name) if optional.memory.is_held(name) else None


def shared_images(
    config: RunConfig, shape: tuple[int, int, int], data_dir: Path, say: Say = unheard
) -> RunImages:
    """The data set that is cut into shards; a folder's images are fitted to `shape`.

    Raises:
        DataError: if it is not there, damaged, or has fewer images than `images` asks for.
    """
    is_labelled = config.dataset in DATASETS and config.site.labels
    check(not is_labelled, "--labels", "your own images for a table", config.dataset)
    classes: tuple[str, ...] = ()
    wanted, (kind, _, path) = _wanted(config, shape), config.dataset.partition(":")
    if optional.memory.is_held(config.dataset):
        with _reading(config):
            found = _one_held(config, optional.memory.held(config.dataset), wanted, unheard)
        whole, classes = replace(found.whole, name=MEMORY), found.classes
    elif (
        wanted.is_exact
        and kind == FOLDER
        and (exact := optional.examples.read_examples(folder_at(path, data_dir)))
    ):
        whole = replace(
            optional.own_images.own_of_examples(exact, wanted, path, say).dataset, name=FOLDER
        )
    else:
        reading = optional.folders.ReadOptions(
            classes=config.classes,
            store=optional.image_cache.usual_store(),
            say=say,
            wanted=replace(wanted, is_shared=True) if config.revision > 2 else None,
        )
        with _reading(config):
            whole = load(
                config.dataset,
                data_dir,
                image_shape=wanted.shape,
                seed=config.seed,
                reading=reading,
            )
    if whole.note:
        say(f"data: {whole.note}")
    dataset = whole
    if config.images is not None:
        dataset = whole.reduced(config.images, stream(config.seed, EVERYONE, "images"))
    return RunImages(dataset, whole, classes)


def tell_of_shard(dataset: Dataset, shard: Indices, say: Say) -> None:
    """Tells a node that it leaves out most of a folder, which may be its own."""
    if dataset.name == FOLDER and len(shard) < len(dataset.images):
        say(
            f"this node trains on {len(shard):,} of {len(dataset.images):,} images: `folder:` is "
            "cut into a shard for each node; `--data PATH` takes all of a node's own"
        )


def for_scores(config: RunConfig, shape: tuple[int, int, int], say: Say) -> RunImages:
    """A coordinator's own test images, if it has any, in a run whose workers bring theirs.

    Raises:
        ConfigError: if classes are told apart, but have no names; or as `own_images`.
        DataError: as `own_images`.
    """
    if config.data is not None or kind_of(config.dataset) == SITES:
        found = own_images(config, shape, say)
        return replace(found, dataset=replace(found.dataset, name=OWN), sites={})
    check_apart(config)
    if config.train.conditional and not config.classes:
        raise ConfigError(
            expected="the names of the classes, which a coordinator without images cannot know",
            got="none",
            at="classes",
            hint='such as `classes = ["covid", "normal"]` in the settings or the overlay file',
        )
    scores = "does not score"
    if config.score.shared:
        scores = "does not score until its workers have told statistics of theirs"
    say(f"this coordinator has no test images, and {scores}; `--data PATH` would name some")
    return without_images(OWN, shape, config.classes)


def without_images(
    name: str, shape: tuple[int, int, int], classes: tuple[str, ...] = ()
) -> RunImages:
    """An empty data set."""
    images, labels = np.zeros((0, *shape), np.uint8), np.zeros(0, np.int64)
    nothing = Dataset(name, images, labels, images, labels, classes=max(1, len(classes)))
    return RunImages(nothing, nothing, classes)


def own_images(config: RunConfig, shape: tuple[int, int, int], say: Say) -> RunImages:
    """This node's own images, or those of all sites in a simulation, fitted to `shape`.

    Raises:
        ConfigError: for settings that mean nothing there, or if the node has no images.
        DataError: if they cannot be read.
    """
    check_apart(config)
    with _reading(config):
        return _read_own(config, _wanted(config, shape), say)


def _read_own(config: RunConfig, wanted: "optional.own_images.ImageSpec", say: Say) -> RunImages:
    if (given := held_images(config)) is not None:
        if config.data is None:
            return _joined(config, given.read(wanted, say))
        return _one_held(config, given, wanted, say)
    kind, _, path = config.dataset.partition(":")
    if config.data is not None:
        own = optional.own_images.read_own(
            Path(config.data).expanduser(),
            wanted,
            store=optional.image_cache.usual_store(),
            say=say,
        )
        _check_classes(config, own)
        return RunImages(own.dataset, own.dataset, own.classes)
    if kind == SITES:
        found = optional.own_images.read_sites(
            Path(path).expanduser(), wanted, store=optional.image_cache.usual_store(), say=say
        )
        return _joined(config, found)
    raise ConfigError(
        expected="this node's own images",
        got="none",
        at="--data",
        hint="such as `--data ./scans`; only a coordinator needs none",
    )


def _wanted(config: RunConfig, shape: tuple[int, int, int]) -> "optional.own_images.ImageSpec":
    return optional.own_images.ImageSpec(
        shape=picture_shape(shape),
        is_exact=config.scorer in OF_SINGLE and is_own(config.model or ""),
        classes=config.classes,
        together=config.site.together,
        test_share=config.site.test_share,
    )


def _one_held(
    config: RunConfig,
    given: "optional.memory.MemoryImages",
    wanted: "optional.own_images.ImageSpec",
    say: Say,
) -> RunImages:
    (own,) = given.read(wanted, say).values()
    _check_classes(config, own)
    return RunImages(own.dataset, own.dataset, own.classes)


def _joined(config: RunConfig, sites: "Mapping[str, optional.own_images.OwnImages]") -> RunImages:
    """Images of all sites one after the other."""
    owns = list(sites.values())
    classes = max((own.classes for own in owns), key=len)
    for own in owns:
        _check_classes(config, own)
    data = [own.dataset for own in owns]
    forms = {
        f"{d.images.shape[1:]} to {d.training_targets.shape[1:]}, {d.training_targets.dtype}"
        for d in data
    }
    if len(forms) > 1 or len({d.targets is None for d in data}) > 1:
        got = " and ".join(sorted(forms))
        raise DataError(expected="inputs and targets of one kind at all nodes", got=got, at="data")
    images, labels = (_stacked([getattr(d, part) for d in data]) for part in _TRAINING)
    tests, test_labels = (_stacked([getattr(d, part) for d in data]) for part in _TESTS)
    whole = Dataset(SITES, images, labels, tests, test_labels, classes=max(1, len(classes)))
    if any(d.patients is not None for d in data):
        each = [d.patients_of(np.arange(len(d.images))) * len(data) + n for n, d in enumerate(data)]
        whole = replace(whole, patients=np.concatenate(each))
    if data[0].targets is not None:
        targets = np.concatenate([d.training_targets for d in data])
        held_out = np.concatenate([d.held_out_targets for d in data])
        whole = replace(whole, targets=targets, test_targets=held_out)
    places: dict[str, tuple[Indices, Indices]] = {}
    begin = test_begin = 0
    for node, part in zip(sites, data, strict=True):
        end, test_end = begin + len(part.images), test_begin + len(part.test_images)
        places[node] = np.arange(begin, end), np.arange(test_begin, test_end)
        begin, test_begin = end, test_end
    return RunImages(whole, whole, classes, places)


def _stacked(parts: list[np.ndarray]) -> np.ndarray:
    """Joins arrays; many images stay on the disk."""
    if len(parts) == 1:
        return parts[0]
    shape = (sum(map(len, parts)), *parts[0].shape[1:])
    room = optional.image_rules.room_for(shape) if parts[0].dtype == np.uint8 else None
    return np.concatenate(parts, out=room)


_TRAINING = ("images", "labels")
_TESTS = ("test_images", "test_labels")


def by_node(images: RunImages, nodes: tuple[str, ...], *, at: str) -> RunImages:
    """Assigns the sites to the overlay's nodes.

    Args:
        images: of a run whose nodes bring them.
        nodes: of the overlay.
        at: where the sites lie.
    Raises:
        DataError: if there are not as many.
    """
    data, sites = images.dataset, images.sites
    if not sites:  # this process is one node; it has no other node's images
        whole = np.arange(len(data.images)), np.arange(len(data.test_images))
        return replace(images, sites=dict.fromkeys(nodes, whole))
    if len(sites) != len(nodes):
        is_list = optional.memory.is_held(at.removeprefix(f"{SITES}:"))
        raise DataError(
            expected=f"{'images' if is_list else 'a subfolder'} for each of {len(nodes)} nodes",
            got=f"{len(sites)}",
            at="data" if is_list else at,
            hint="leave out `--nodes`, or take an overlay of as many",
        )
    return replace(images, sites=dealt(sites, nodes))


def dealt(sites: Mapping[str, Site], nodes: tuple[str, ...]) -> dict[str, Site]:
    """Each node's site: by name if all names match, else in order."""
    by_name = {composed(name): site for name, site in sites.items()}
    if by_name.keys() != {*map(composed, nodes)}:
        return dict(zip(nodes, sites.values(), strict=True))
    return {node: by_name[composed(node)] for node in nodes}


def numbered(images: RunImages, outputs: int) -> RunImages:
    """Classes that are named by numbers get those outputs of a classifier, whichever a node has."""
    names, data = images.classes, images.dataset
    if not names or not all(name.isdecimal() and int(name) < outputs for name in names):
        return images
    new = np.array([int(name) for name in names])
    data = replace(
        data, labels=new[data.labels], test_labels=new[data.test_labels], classes=outputs
    )
    return replace(images, dataset=data, whole=data, classes=tuple(map(str, range(outputs))))


def named(config: RunConfig, images: RunImages, say: Say) -> RunConfig:
    """The configuration as others may see it: without the place of a node's own images, and with
    the classes that are told apart."""
    if config.data is not None and config.uses_labels and not config.classes:
        names = ", ".join(f"`{name}`" for name in images.classes)
        say(f"other nodes are told the names of the classes, so that they have the same: {names}")
    kind, _, path = config.dataset.partition(":")
    place = path if optional.memory.is_held(path) else Path(path).expanduser().absolute()
    if path.endswith(SITE_SEPARATOR):
        place = "".join(
            f"{each.absolute()}{SITE_SEPARATOR}"
            for _, each in optional.own_images.site_places(Path(path))
        )
    dataset = f"{SITES}:{place}" if kind == SITES else OWN
    return msgspec.structs.replace(
        config,
        data=None,
        dataset=OWN if config.data is not None else dataset,
        classes=images.classes if config.uses_labels else config.classes,
    )


def check_small(config: RunConfig, shards: Mapping[str, Indices], say: Say) -> None:
    """Warns of shards that a discriminator would memorise, or that are smaller than a batch.

    Raises:
        DataError: for less than a batch, with differential privacy.
    """
    batch, is_alone = config.batch_size or 1, kind_of(config.dataset) == OWN
    for node, shard in [*shards.items()][: 1 if is_alone else None]:
        whose = "" if is_alone else f" of `{node}`"
        if task_of(config.model) == "own":  # these are only some of its examples
            continue
        if len(shard) < BY_HEART and not (config.privacy.is_on or config.scorer in OF_SINGLE):
            say(
                f"warning: {len(shard)} images{whose} to train on: fewer than {BY_HEART} are "
                "learned by heart, and the networks that leave the site can reveal them"
            )
        if len(shard) >= batch:
            continue
        if config.privacy.is_on:
            raise DataError(
                expected=f"at least {batch} images, one batch, with `privacy`",
                got=f"{len(shard)}{whose}",
                at="--batch-size",
                hint="take a smaller batch",
            )
        say(
            f"warning: {len(shard)} images{whose} to train on, fewer than a batch of {batch}: "
            "each is in a batch more than once; a smaller `--batch-size` costs less"
        )


def _check_classes(config: RunConfig, own: "optional.own_images.OwnImages") -> None:
    if config.train.conditional and not own.classes:
        labels = "`data=(images, labels)`" if held_images(config) else "a subfolder for each class"
        labels += "" if held_images(config) else " or a table of labels"
        raise ConfigError(
            expected=f"{labels}, with `train.conditional=true`",
            got="images without classes",
            at="--data" if config.data is not None else "--dataset",
        )


def check_apart(config: RunConfig) -> None:
    """Raises a `ConfigError` for settings that need all images in one place."""
    usual = RunConfig()
    for key, hint in (
        ("partition", "every node's images are its shard"),
        ("images", "every node's images are its shard"),
        ("exchange_epochs", "passes over unequal shards take unequal times: `--exchange-every`"),
    ):
        value = getattr(config, key)
        if value != getattr(usual, key):
            raise ConfigError(
                expected="nothing, where nodes have images of their own",
                got=f"`{value}`",
                at=f"--{key.replace('_', '-')}",
                hint=hint,
            )


def site_names(config: RunConfig, nodes: tuple[str, ...]) -> dict[str, str]:
    """What the owner of the images calls each node's site; the node's id where it has no name."""
    kind, _, path = config.dataset.partition(":")
    names = (
        [name for name, _ in optional.own_images.site_places(Path(path))]
        if kind == SITES and not optional.memory.is_held(path)
        else []
    )
    return dealt({name: name for name in (names if len(names) == len(nodes) else nodes)}, nodes)


def place_of(config: RunConfig, nodes: tuple[str, ...], node: str) -> str | None:
    """Where the images of one node of `sites:PATH` lie, as `by_node` deals them out; `None`: it has
    none of its own.

    Raises:
        DataError: if the folder has gone.
    """
    kind, _, path = config.dataset.partition(":")
    if kind != SITES or node not in nodes:
        return None
    return str(dealt(dict(optional.own_images.site_places(Path(path))), nodes)[node])
