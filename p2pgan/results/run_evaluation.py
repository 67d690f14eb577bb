"""Evaluates saved generators for `p2pgan score` and `Run`, in the format that `--json` prints."""

import math
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
import torch

from p2pgan.config.training import SAMPLES_MAX
from p2pgan.config.values import check
from p2pgan.data.datasets import OWN, TEST_MIN, Dataset, Split, is_public
from p2pgan.errors import ConfigError, P2PGanError, RecordError
from p2pgan.files import made_whole, private
from p2pgan.gan.sampler import Sampler, stretched
from p2pgan.gan.scoring.scores import Scores
from p2pgan.paths import data_dir, remembered
from p2pgan.plan.findings import of_own_images
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.placement import device_of
from p2pgan.plan.splits import stored_splits
from p2pgan.record.scores import score_statistics
from p2pgan.results.evaluation import Memorisation, dice_document, memorisation, utility
from p2pgan.results.generators import Choice, check_conditional
from p2pgan.results.saved import Run
from p2pgan.results.site_images import training_images
from p2pgan.stored.splits import has_proof, trains_on_the_same
from p2pgan.text.escaping import printable
from p2pgan.text.notes import unheard
from p2pgan.types import COORDINATOR
from p2pgan.views.pictures import png, rows_figure

Document = dict[str, Any]

_ARRAYS: Final = ("images", "labels", "test_images", "test_labels", "masks", "test_masks")


def scores_document(run: Run, samples: int | None, data: str | None) -> Document:
    """Returns the FID and Inception score (MS) of every saved generator, ready for JSON.

    `samples` is the number of images per generator, and `data` the path of the real images to
    compare with. `None` means as in the run.
    """
    scores = run.scores(data_dir(), samples, data)
    if data is None:
        warn_if_unknown(run)
    taken = next(iter(scores.values())).samples
    statistics = score_statistics([(s.fid, s.ms) for s in scores.values()], taken)
    by_node = {node: _plain(s) for node, s in scores.items()}
    return {"scorer": run.config.scorer, "scores": statistics, "nodes": by_node}


def _plain(scores: Scores) -> Document:
    document = asdict(replace(scores, uncertainty=None))
    del document["initial_fid"], document["uncertainty"]
    unsure = scores.uncertainty
    return document | ({"uncertainty": msgspec.structs.asdict(unsure)} if unsure else {})


def quality_document(run: Run, samples: int | None, data: str | None) -> Document:
    """Returns the quality metrics of every saved generator."""
    measured, summary = run.quality(data_dir(), samples, data)
    if data is None:
        warn_if_unknown(run)
    by_node = {node: asdict(quality) for node, quality in measured.items()}
    document = {"scorer": run.config.scorer, "quality": summary, "nodes": by_node}
    is_unsure = all(math.isfinite(one.fid) and math.isnan(one.margin) for one in measured.values())
    return document | ({"lacks_tests": True} if is_unsure else {})


def check_samples(samples: object) -> None:
    """Raises a `ConfigError` unless `samples` is `None` or an integer from 2 to `SAMPLES_MAX`."""
    is_right = samples is None or (type(samples) is int and 2 <= samples <= SAMPLES_MAX)
    check(is_right, "samples", f"a whole number from 2 to {SAMPLES_MAX:,}", samples)


@dataclass(frozen=True)
class Evaluation:
    """Selected generators of a run, and the real images to compare them with."""

    run: Run
    choice: Choice
    samples: int | None = None
    """The number of generated images; `None`: each metric's default."""
    data: str | None = None
    """The path of the user's real images; `None`: the run's images that are on this machine."""

    def utility(self) -> Document:
        """Returns the accuracy of classifiers trained on generated images and on real ones.

        For a run with masks, `dice` has the scores of segmenters, and classes are optional.

        Raises:
            ConfigError: if the generators have neither classes nor masks.
            DataError: if there are no real images of several classes here.
        """
        document: Document = {"nodes": self.choice.nodes}
        labels, samples, device = self.run.config.mask_labels, self.samples, self._device
        if not labels:
            check_conditional(self.run, "--utility")
        # A site's own images may have only one of the run's classes.
        if not labels or (self.run.class_names and len(np.unique(self.real.labels)) > 1):
            document |= asdict(utility(self._sampler, self.real, samples, device))
        if labels:
            document["dice"] = dice_document(self._sampler, self.real, labels, samples, device)
        if self.data is None:
            warn_if_unknown(self.run)
        return document

    def copies(self, picture: Path | None = None) -> Document:
        """Counts the generated images that nearly copy a training image.

        If `picture` is given, the closest pairs are drawn into that file.

        Raises:
            DataError: if the training images are not on this machine.
        """
        if self.run.config.dataset == OWN and self.choice.nodes == [COORDINATOR] and not self.data:
            raise ConfigError(
                message="the check for copies needs training images, and a coordinator has none",
                at="--data",
                hint="give a worker's training images, such as `--data ./scans`",
            )
        measured = memorisation(self._sampler, self.real, self.samples, self._device)
        if self.data is None:
            warn_if_changed(self.run, self.choice.nodes[0], self.real)
        if picture is not None:
            _write_picture(measured, picture, self.run.config.site.aspect)
            self.run.say(f"{picture} shows real images: share it only as you would share them")
        return {
            "nodes": self.choice.nodes,
            **asdict(measured.copies),
            "copied": measured.copied,
            "many": measured.copies.are_many,
            "median": float(measured.generated.distances.quantile(0.5)),
            "tests_median": float(measured.tests.distances.quantile(0.5)),
        }

    @cached_property
    def _sampler(self) -> Sampler:
        return self.run.sampler(self.choice.nodes, self.run.config.seed)

    @property
    def _device(self) -> torch.device:
        return torch.device(device_of(self.run.config))

    @cached_property
    def real(self) -> Dataset:
        path = None if self.data is None else Path(self.data)
        parts = [
            training_images(self.run, node, path, data_dir(), self.run.say, self.run.class_names)
            for node in self._owners
        ]
        if len(parts) == 1:
            return parts[0]
        joined: dict[str, Any] = {
            name: np.concatenate([getattr(part, name) for part in parts])
            for name in _ARRAYS
            if getattr(parts[0], name) is not None
        }
        joined["splits"] = tuple(split for part in parts for split in part.splits)
        patients, first = [], 0
        for part in parts:  # each site numbers its patients on its own
            patients.append(first + part.patients_of(np.arange(len(part.images))))
            first = int(patients[-1].max()) + 1
        return replace(parts[0], **joined, patients=np.concatenate(patients), test_patients=None)

    @property
    def _owners(self) -> list[str]:
        """The nodes whose real images must be loaded; one node for each distinct data set."""
        run, nodes = self.run, self.choice.nodes
        if self.data is not None or run.config.dataset != OWN:
            return nodes[:1]
        places = {node: remembered(run.directory.path, node) for node in nodes}
        here = {place: node for node, place in places.items() if place is not None}
        if here and (away := [node for node in nodes if places[node] is None]):
            run.say(printable(f"the real images of these nodes are not here: {', '.join(away)}"))
        return [*here.values()] or nodes[:1]


def _write_picture(found: Memorisation, path: Path, aspect: str | None) -> None:
    """Draws generated and held-out images above their nearest training images, as a PNG file.

    The picture shows real images, so only the file's owner can read it.
    """
    labels = ("generated", "nearest training image", "held out", "its nearest training image")
    rows = (*found.generated.closest(found.training), *found.tests.closest(found.training))
    copies = found.copies
    title = (
        f"The closest pairs; {copies.near:,} of {copies.images:,} generated images count as near"
    )
    shown = {label: stretched(row, aspect) for label, row in zip(labels, rows, strict=True)}
    content = png(rows_figure(shown, title))
    with made_whole(path, RecordError) as part, private(part) as file:
        file.write(content)


CHANGED: Final = "the images have changed since the training, so a copy of a removed one is missed"
UNKNOWN: Final = (
    "the run's test split is unknown, so the test images may have been trained on, and results "
    "may be too good"
)


def split_doubt(run: Run, node: str, data: Dataset, *, is_given: bool = False) -> str:
    """Returns `UNKNOWN` or `CHANGED` if `data` is not split as in the training, and else "".

    Args:
        node: the node whose images they are, if nodes have their own.
        data: the images that were loaded for a score or an audit.
        is_given: whether the user has named them, so that they need not be the run's.
    """
    if is_public(run.config) or not data.splits:
        return ""
    if not (stored := stored_splits(run.directory)):
        plan = _plan_of(run, node) if has_proof(run.directory) else None
        if plan is None or not trains_on_the_same(
            run.directory, plan.config, plan.overlay, plan.dataset, plan.shards.values()
        ):
            return UNKNOWN
        stored = [*plan.dataset.splits]
    doubts = {_doubt(split, stored, is_given=is_given) for split in data.splits}
    return next((doubt for doubt in (UNKNOWN, CHANGED) if doubt in doubts), "")


def sites_in(run: Run, node: str, data: Dataset) -> tuple[str, ...]:
    """Returns the nodes of this machine if `data` has all their images, and else none."""
    return of_own_images(run.directory).sites if _has_all_images(run, node, data) else ()


def _has_all_images(run: Run, node: str, data: Dataset) -> bool:
    """Whether `data` has each site's images as they were trained on.

    It may have more, such as those of a site that has withdrawn and whose record is erased.
    """
    if not (stored := stored_splits(run.directory)):
        return not split_doubt(run, node, data)
    return all(
        any(not _doubt(split, [site], is_given=False) for split in data.splits) for site in stored
    )


def _doubt(split: Split, stored: Sequence[Split], *, is_given: bool) -> str:
    own = [one for one in stored if split.tests <= one.tests or split.training == one.training]
    if any(split.tests <= one.tests and one.training in ("", split.training) for one in own):
        return ""
    if any(len(split.tests & one.tests) >= TEST_MIN for one in own):
        return CHANGED
    return "" if is_given and not own else UNKNOWN


def _plan_of(run: Run, node: str) -> LoadedPlan | None:
    with suppress(P2PGanError):  # the images may no longer suffice for the run
        return replace(run, say=unheard).prepared(data_dir(), run.config.score, None)(node)
    return None


def warn_if_changed(run: Run, node: str, data: Dataset) -> None:
    """Warns that a count of copies among the run's images `data` may miss some."""
    if doubt := split_doubt(run, node, data):
        run.say(f"warning: {doubt}")


def warn_if_unknown(run: Run) -> None:
    """Warns that a score may have been measured on training images."""
    if is_public(run.config):
        return
    node = run.saved_nodes[0]
    if (plan := _plan_of(run, node)) and split_doubt(run, node, plan.dataset) == UNKNOWN:
        run.say(f"warning: {UNKNOWN}")
