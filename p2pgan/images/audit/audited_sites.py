"""Audits each site's part of a generator: its images, and what the model holds besides samples.

Whoever has a site model or a mixture can sample one site's part alone, so the audit does the same.
Samples in proportion to the sizes of the sites would overlook a small one.

Shape letters: K classes, S slots, M real images, D description.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.config.run import RunConfig
from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.datasets import OWN, Dataset
from p2pgan.gan.family import SiteImages
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring import dino, resnet
from p2pgan.gan.scoring.leaks import Attack
from p2pgan.gan.size_table import SIZE_UNIT, SizeTable
from p2pgan.images.joint import critic
from p2pgan.images.joint.examples import Described
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.joint.masks import segmented, with_masks
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.images.small_classes import patients_by_class
from p2pgan.paths import remembered
from p2pgan.pixels import ImagesU8, to_float
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import withdrawn
from p2pgan.results.evaluation import held_out_patients
from p2pgan.results.saved import Run
from p2pgan.results.site_images import held_out_of, images_of, one_of_each, part_of
from p2pgan.seeds import EVERYONE, stream
from p2pgan.stored.results import overlay_tells_slots
from p2pgan.views.site_names import Sharing

_LOOKED_UP, _AT_ONCE, _DRAWS = 256, 32, 2000
"""The most training or held-out images in an attack, those in a batch, and the prior's draws."""

_PLANTED_SHARE, _PLANTED_NOISE = 0.2, 0.1
"""The share of the draws that a planted leak takes from training images, and the noise on them."""

_PLANTED_MIN, _PLANTED_MAX, _PLANTING_STEPS, _PLANTING_RATE = 5, 16, 40, 2e-3
"""The images that a copy of the heads is overfitted to, and the steps and rate of that."""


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


def _sizes(sampler: Sampler) -> Tensor:
    """Returns the image counts `(K, S)` of the sites that `sampler` makes."""
    site_tables = (SiteTable.of(one, sampler.model.sites) for one in sampler.generators.values())
    # Averaging may have shrunk a row, and a robust rule lets no presence through.
    tables = [
        one.sizes_KS1[..., 0] / one.presence_S.where(one.presence_S > 0, 1) for one in site_tables
    ]
    return SIZE_UNIT * torch.stack(tables).amax(0)


def has_restarted(sampler: Sampler) -> bool:
    """Returns whether a site that `sampler` makes has started afresh, or with other images."""
    site_tables = (SiteTable.of(one, sampler.model.sites) for one in sampler.generators.values())
    return any(site_table.editions_S[[*site_table.clocks()]].any() for site_table in site_tables)


def critic_features(config: RunConfig, images: ImagesU8) -> Tensor:
    """Returns each image's last class token, beside the mean of its patch tokens at each tap."""
    weights = resnet.fetched(dino.WEIGHTS, "audit")
    network, features = critic.frozen_dino(weights, torch.device("cpu"), config.train.precision), []
    for piece in np.split(images, range(_AT_ONCE, len(images), _AT_ONCE)):
        seen = functional.interpolate(
            torch.from_numpy(to_float(piece)), critic.SIDE, mode="bicubic", antialias=True
        )
        taps = network(seen)
        features.append(torch.cat([taps[-1][:, 0], *(one[:, 1:].mean(1) for one in taps)], 1))
    return torch.cat(features).double()


class JointAuditor:
    """Measures what a `joint-` model's stored statistics tell about one site's images."""

    def __init__(self, config: RunConfig, sampler: Sampler, data: Dataset, sites: int = 1) -> None:
        """`sampler` makes the site's images, and `sites` share the rate of false alarms."""
        self._config, self._sampler, self._data, self._sites = config, sampler, data, sites
        self._model, self._rng = sampler.model, stream(sampler.seed, EVERYONE, "audit")
        everything = np.arange(len(data.images))
        images = SiteImages(data.images, data.labels, {"": everything}, data.patients, data.masks)
        (self._examples,) = JointFamily(self._model).examples(config, images, torch.device("cpu"))
        self._members = one_of_each(data.patients_of(everything), self._rng)[:_LOOKED_UP]
        tests = one_of_each(held_out_patients(data), self._rng)
        if data.patients is not None and data.test_patients is not None:
            tests = tests[~np.isin(data.test_patients[tests], data.patients)]
        self._tests = tests[:_LOOKED_UP]

    def statistics(self) -> dict[str, Any]:
        """Returns the site table's smallest image count, and the fewest patients behind a count."""
        sizes_KS, data = _sizes(self._sampler), self._data
        if not self._model.classes:
            data = replace(data, labels=np.zeros_like(data.labels))
        counts, site = patients_by_class(data), self._config.site
        if site._pools:  # a pooled group has no statistics of its own
            counts = {k: count for k, count in counts.items() if count >= site.min_patients}
        learned = (
            JointGenerator.offered(sizes_KS / SIZE_UNIT).sum(1).gt(0).nonzero().flatten().tolist()
        )
        # Under a robust rule, the table holds proportions.
        is_counted = self._config.robust.is_trusting and bool(sizes_KS.gt(0).any())
        return {
            "smallest_count": round(float(sizes_KS[sizes_KS > 0].min())) if is_counted else None,
            "fewest_patients": min((counts[k] for k in learned if k in counts), default=None),
        }

    @cached_property
    def _real(self) -> tuple[Described, Described]:
        """The training images and the held-out ones, with their descriptions."""
        data = self._data
        return (
            self._described(data.images, data.labels, data.masks, self._members),
            self._described(data.test_images, data.test_labels, data.test_masks, self._tests),
        )

    def _described(
        self, images: ImagesU8, labels: np.ndarray, masks: ImagesU8 | None, places: np.ndarray
    ) -> Described:
        describe = self._examples.describe
        descriptions = [
            describe(images[piece])
            if masks is None
            else describe(images[piece], masks[piece], self._examples.layouts)
            for piece in np.split(places, range(_AT_ONCE, len(places), _AT_ONCE))
            if len(piece)
        ]
        return Described(
            torch.from_numpy(to_float(images[places])),
            torch.cat([torch.zeros(0, self._examples.generator.described), *descriptions]),
            torch.from_numpy(labels[places]).long() * bool(self._model.classes),
        )

    def attack_on_prior(self) -> tuple[Attack, Attack]:
        """Attacks by the distance from an image's description to the prior's nearest draw.

        The second result is that with a planted leak: some draws are noisy training images.
        """
        members_MD, tests_MD = (one.descriptions_BD for one in self._real)
        draws = torch.cat([*map(self._draws, self._sampler.generators.values())])
        chosen = self._rng.choice(len(members_MD), round(_PLANTED_SHARE * _DRAWS))
        leaked = members_MD[torch.from_numpy(chosen)]
        leaked = leaked + _PLANTED_NOISE * self._normal(*leaked.shape)

        def attack(known: Tensor) -> Attack:
            inside, outside = (-torch.cdist(one, known).amin(1) for one in (members_MD, tests_MD))
            return Attack.of(inside, outside, self._sites)

        return attack(draws), attack(torch.cat([draws, leaked]))

    def _normal(self, *shape: int) -> Tensor:
        return torch.from_numpy(self._rng.standard_normal(shape, np.float32))

    def _draws(self, vector_P: Tensor) -> Tensor:
        """Returns descriptions from a generator's prior, equally many of each class and site."""
        network = cast(ModuleNetwork, self._model.generator)
        generator = cast(JointGenerator, network.with_weights(vector_P))
        pairs = generator.offered(generator.sizes[..., 0]).gt(0).nonzero()
        pairs = pairs if len(pairs) else pairs.new_zeros(1, 2)
        labels, slots = pairs[torch.arange(_DRAWS) % len(pairs)].unbind(1)
        noise = self._normal(_DRAWS, generator.described)
        return generator.draw(dict(generator.weights.items()), noise, labels, slots)

    def attack_on_heads(self, judge_P: Tensor) -> tuple[Attack, Attack | None]:
        """Attacks by how real an image looks to the discriminator with the weights `judge_P`.

        The second result is that of a copy which was overfitted to a few held-out images, or `None`
        if there are too few.
        """
        if not len(self._tests):
            return Attack.of(torch.zeros(0), torch.zeros(0)), None
        heads = cast(ModuleNetwork, self._model.discriminator).with_weights(judge_P)
        members = self._inputs(heads, self._real[0], self._data.masks, self._members)
        tests = self._inputs(heads, self._real[1], self._data.test_masks, self._tests)
        found = Attack.of(_realness(heads, members), _realness(heads, tests))
        if (count := min(_PLANTED_MAX, len(self._tests) // 3)) < _PLANTED_MIN:
            return found, None
        planted, others = [one[:count] for one in tests], [one[count:] for one in tests]
        optimizer = torch.optim.Adam(heads.requires_grad_().parameters(), _PLANTING_RATE)
        with torch.enable_grad():
            for _ in range(_PLANTING_STEPS):
                drawn = torch.from_numpy(self._rng.choice(len(self._members), count))
                fake = _realness(heads, [one[drawn] for one in members])
                loss = functional.relu(1 - _realness(heads, planted)) + functional.relu(1 + fake)
                optimizer.zero_grad()
                torch.autograd.backward(loss.mean())
                optimizer.step()
        heads.requires_grad_(False)
        return found, Attack.of(_realness(heads, planted), _realness(heads, others))

    @torch.no_grad()
    def _inputs(
        self, heads: nn.Module, real: Described, masks: ImagesU8 | None, places: np.ndarray
    ) -> list[Tensor]:
        """Returns what the heads are given for some images: feature maps, and then their codes."""
        centered = torch.tensor([0.0, 0.5, 0.5] * 2).view(6, 1, 1)
        examples, seen = self._examples, []
        for first in range(0, len(places), _AT_ONCE):
            batch = slice(first, first + _AT_ONCE)
            sight = examples.sight(Described._make(one[batch] for one in real), iter(centered))
            features = examples.whitened(sight)
            if masks is not None and examples.recipe.judges_masks:
                masks_BHW = torch.from_numpy(masks[places[batch]]).long()
                with arithmetic(self._config.train.precision, examples.device):
                    _, views = segmented(heads, sight, masks_BHW)
                    features = with_masks(examples.generator, features, views, sight.orientation)
            seen.append(features)
        codes = torch.cat([real.descriptions_BD, self._examples.generator.code(real.labels_B)], 1)
        return [*(torch.cat(maps).float() for maps in zip(*seen, strict=True)), codes]


def _realness(heads: nn.Module, inputs: list[Tensor]) -> Tensor:
    """Returns the mean logit that the heads give each image."""
    return torch.stack([logits.mean(1) for logits in heads(inputs[:-1], inputs[-1])]).mean(0)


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
        has_slot = overlay_tells_slots(run.directory.path)
        site = _site(node, data, _of_node(run, plan, whole, node) if has_slot else all_parts(whole))
        return Subject(data=data, sites=[site], classes=classes)
    names = site_names(config, plan.nodes) | Sharing(run.directory, is_named=False).names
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
