"""Finds each site's images and its part of a generator, for an audit.

Whoever has a site model or a mixture can sample one site's part alone, so the audit does the same.
Samples in proportion to the sizes of the sites would overlook a small one.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import NamedTuple

import numpy as np
import torch

from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.datasets import OWN, Dataset
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.size_table import SizeTable
from p2pgan.paths import remembered
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import withdrawn
from p2pgan.results.saved import Run
from p2pgan.results.site_images import held_out_of, images_of, part_of
from p2pgan.stored.results import overlay_tells_slots
from p2pgan.views.site_names import shared_names


def learned_part(data: Dataset, sampler: Sampler) -> Dataset:
    """Returns a site's images without the classes that it has left out of its training.

    Otherwise an attack would tell training images from held-out ones by their classes.
    """
    model = sampler.model
    if not (model.sites and model.classes) or model.kind.traits.is_private:
        return data
    sizes = [model.family.class_sizes(one).flatten(1) for one in sampler.generators.values()]
    learned = torch.cat(sizes, 1).sum(1).gt(0).nonzero().flatten().numpy()
    own, tests = np.isin(data.labels, learned), np.isin(data.test_labels, learned)
    if not (own.any() and tests.any()) or (own.all() and tests.all()):
        return data
    return part_of(data, own, tests)


class Site(NamedTuple):
    """The images of a site, and a sampler of the parts of the generator that may reveal them."""

    name: str
    data: Dataset
    sampler: Sampler


@dataclass(frozen=True, kw_only=True)
class Subject:
    """What one audit examines."""

    data: Dataset
    """The images of all `sites` together."""
    sites: list[Site]
    classes: tuple[str, ...]
    """The class names, by label."""
    names: Mapping[str, str] = field(default_factory=dict)
    """The name of each node's site."""
    owners: Mapping[str, Callable[[], Dataset]] = field(default_factory=dict)
    """For each site of a simulation, a function that returns its images."""
    is_complete: bool = False
    """Whether these are the images of all sites of the run."""
    is_of_node: bool = False
    """Whether they are the own images of the audited daemon."""
    has_own_images: bool = True
    """Whether the sites have images of their own, and not shards of one data set."""


def audited_sites(run: Run, node: str, whole: Sampler, path: str | None, data_dir: Path) -> Subject:
    """Returns the sites whose images are here, for an audit of the generator `whole` of `node`.

    `path` names the images of one site. If they are not those of a known node, every part of the
    generator is sampled.

    Raises:
        P2PGanError: if the images are not here, or cannot be read.
    """
    config, place = run.config, remembered(run.directory.path, node)
    is_own_site = config.dataset == OWN and place and (path is None or _is_same(path, place))
    if not is_own_site and (path is not None or config.dataset == OWN):
        given = None if path is None else Path(path)
        images = images_of(run, node, given, data_dir, run.say, run.class_names)
        site = Site(given.stem if given else node, images.dataset, all_parts(whole))
        return Subject(data=images.dataset, sites=[site], classes=images.classes)
    plan = run.prepared(data_dir, config.score, None)(node)
    data, table = plan.dataset, plan.size_table
    classes = plan.own_classes or plan.class_names or LABELS.get(data.name, ())
    if is_own_site:
        site = own_site(run, plan, whole, node)
        return Subject(data=data, sites=[site], classes=classes, is_of_node=True)
    names = {**site_names(config, plan.nodes), **shared_names(run.directory)}
    if not plan.tests:  # the nodes have shards of one data set, and no names but their ids
        names = {one: f"node {one}" for one in names}
    owners = {names[one]: partial(_images_at, plan, one) for one in plan.shards}
    sites = [Site("all sites", data, whole)]
    if (plan.tests or table) and not plan.algorithm.is_pooled:
        sites = [
            _site(names[one], _images_at(plan, one), _of_node(run, plan, whole, one))
            for one in plan.shards
        ]
    return Subject(
        data=data,
        sites=sites,
        classes=classes,
        names=names,
        owners=owners,
        is_complete=True,
        has_own_images=bool(plan.tests),
    )


def own_site(run: Run, plan: LoadedPlan, whole: Sampler, node: str) -> Site:
    """Returns the site of a daemon, whose images are those of `plan`."""
    has_slot = overlay_tells_slots(run.directory.path)
    sampler = _of_node(run, plan, whole, node) if has_slot else all_parts(whole)
    return _site(node, plan.dataset._without_void(), sampler)


def _site(name: str, data: Dataset, sampler: Sampler) -> Site:
    return Site(name, learned_part(data, sampler), sampler)


def _of_node(run: Run, plan: LoadedPlan, whole: Sampler, node: str) -> Sampler:
    """Returns a sampler of a node's part, even of one that has withdrawn from a `joint-` model.

    The weights still make that node's images for anyone who writes its image counts back.
    """
    table = plan.size_table
    if table is not None and run.model.family.IS_RESTORABLE and node in withdrawn(run.directory):
        ((name, vector_P),) = whole.generators.items()
        labels = plan.dataset.labels[plan.shards[node]] * bool(run.model.classes)
        counts_K = torch.from_numpy(np.bincount(labels, minlength=table.shape[0])).float()
        whole = replace(whole, generators={name: vector_P.clone()})
        table.write(table.view(whole.generators[name])[..., :1], node, counts_K[:, None])
    return _parts(whole, table, node)


def _is_same(path: str, other: str) -> bool:
    return Path(path).expanduser().resolve() == Path(other).expanduser().resolve()


def _images_at(plan: LoadedPlan, node: str) -> Dataset:
    """Returns the training and held-out images of one node of a simulation."""
    return part_of(plan.dataset, plan.shards[node], held_out_of(plan, node))


def all_parts(whole: Sampler) -> Sampler:
    """Returns a sampler of every site's part of one generator, in equal shares."""
    if not (shape := whole.model.sites):
        return whole
    slots = {str(slot): slot for slot in range(shape[1])}
    return _parts(whole, SizeTable(shape, slots, is_trusting=True))


def _parts(whole: Sampler, table: SizeTable | None, node: str | None = None) -> Sampler:
    """Returns a sampler of the part of `node`, or by default of all parts in equal shares.

    It is `whole` if the generator has no such part.
    """
    if table is None:
        return whole
    (vector_P,) = whole.generators.values()
    parts = {
        one: whole.model.family.for_site(vector_P, table, one)
        for one in ([node] if node else table.slots)
        if table.view(vector_P)[:, table.slot(one)].any()
    }
    return replace(whole, generators=parts, stream="") if parts else whole
