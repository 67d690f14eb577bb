"""Attacks what a `joint-` model holds besides samples: its prior, its decoder and its heads.

Anyone can describe an image, so whoever has an export can ask each of these about a known patient.
Each attack returns its result, and that with a planted leak.

Shape letters: K classes, S slots, M real images, D description, P values of a network.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any, Final, cast

import numpy as np
import torch
from torch import Tensor, nn
from torch.nn import functional

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import Dataset
from p2pgan.gan.family import ShardedImages
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring import dino, hub
from p2pgan.gan.scoring.leaks import Attack, Attacks
from p2pgan.gan.scoring.membership import by_likelihood
from p2pgan.gan.size_table import SIZE_UNIT
from p2pgan.images.joint import critic
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.joint.masks import segmented, with_masks
from p2pgan.images.joint.networks import JointGenerator
from p2pgan.images.joint.prior.flow import are_sound
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.images.small_classes import patients_by_class
from p2pgan.pixels import ImagesU8, to_float
from p2pgan.results.evaluation import held_out_patients
from p2pgan.results.site_images import one_of_each
from p2pgan.seeds import EVERYONE, stream

_LOOKED_UP, _AT_ONCE = 256, 32
"""The most training or held-out images in an attack, and those in a batch."""

_DRAWS, _SAMPLES, _SAMPLES_MAX = 1000, 300, 1500
"""The prior's draws and the described samples of each class, and the most samples of all."""

_PLANTED_SHARE: Final = 0.5
"""The share of the draws, or of a remade image, that a planted leak takes from training images."""

_DETAIL: Final = 9
"""The side of the mean, in pixels, that is taken from an image to leave its details."""

_PLANTED_MIN, _PLANTED_MAX, _PLANTING_STEPS, _PLANTING_RATE = 5, 16, 40, 2e-3
"""The images that a copy of the heads is overfitted to, and the steps and rate of that."""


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
    weights = hub.fetched(dino.WEIGHTS, "audit")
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
        images = ShardedImages(
            data.images, data.labels, {"": everything}, data.patients, data.masks
        )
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
    def _real(self) -> tuple[DescribedImages, DescribedImages]:
        """The training images and the held-out ones, with their descriptions."""
        data = self._data
        return (
            self._described(data.images, data.labels, data.masks, self._members),
            self._described(data.test_images, data.test_labels, data.test_masks, self._tests),
        )

    def _described(
        self, images: ImagesU8, labels: np.ndarray, masks: ImagesU8 | None, places: np.ndarray
    ) -> DescribedImages:
        describe = self._examples.describe
        descriptions = [
            describe(images[piece])
            if masks is None
            else describe(images[piece], masks[piece], self._examples.layouts)
            for piece in np.split(places, range(_AT_ONCE, len(places), _AT_ONCE))
            if len(piece)
        ]
        return DescribedImages(
            torch.from_numpy(to_float(images[places])),
            torch.cat([torch.zeros(0, self._examples.generator.described), *descriptions]),
            torch.from_numpy(labels[places]).long() * bool(self._model.classes),
        )

    @cached_property
    def _asked(self) -> tuple[list[JointGenerator], DescribedImages, Tensor]:
        """The site's parts of the generator, its real images, and their classes."""
        network = cast(ModuleNetwork, self._model.generator)
        vectors = self._sampler.generators.values()
        parts = [cast(JointGenerator, network.with_weights(one)) for one in vectors]
        real = DescribedImages._make(map(torch.cat, zip(*self._real, strict=True)))
        return parts, real, torch.tensor(sorted({*real.labels_B.tolist()}))

    def attacks_on_weights(self) -> Iterator[tuple[str, Attack, Attack]]:
        """Yields the name and the two results of each attack that needs no samples."""
        if len(self._tests):
            parts, real, labels = self._asked
            drawn = [self._draws(one, labels.repeat_interleave(_DRAWS)) for one in parts]
            yield "how well a description fits the prior", *self._by_fit(real, drawn)
            yield "how well the decoder remakes an image", *self._by_remaking(parts[0], real)

    def attacks(self) -> Iterator[tuple[str, Attack, Attack]]:
        """Yields those attacks, and the one on the descriptions of samples."""
        yield from self.attacks_on_weights()
        if len(self._tests):
            parts, real, labels = self._asked
            each = min(_SAMPLES, _SAMPLES_MAX // len(labels))
            made = [self._redescribed(one, labels.repeat_interleave(each)) for one in parts]
            yield "how well a description fits those of samples", *self._by_fit(real, made)

    def _attack(self, scores_M: Tensor) -> Attack:
        members = len(self._members)
        return Attack.of(scores_M[:members], scores_M[members:], self._sites)

    def _by_fit(self, real: DescribedImages, parts: Sequence[tuple[Tensor, Tensor]]) -> Attacks:
        """Takes descriptions and their labels from each part of the generator that is asked."""
        real_MD = real.descriptions_BD[:, : parts[0][0].shape[1]].double()
        scores = [by_likelihood(real_MD, real.labels_B, one.double(), of) for one, of in parts]
        values, labels = parts[0]
        count = round(_PLANTED_SHARE * len(values))
        leaked = torch.from_numpy(self._rng.choice(len(self._members), count))
        kept = torch.from_numpy(self._rng.permutation(len(values))[count:])
        planted = by_likelihood(
            real_MD,
            real.labels_B,
            torch.cat([values[kept], real_MD[leaked]]),
            torch.cat([labels[kept], real.labels_B[leaked]]),
        )
        return self._attack(torch.stack(scores).amax(0)), self._attack(planted)

    def _by_remaking(self, generator: JointGenerator, real: DescribedImages) -> Attacks:
        remade = self._decoded(generator, real.descriptions_BD, real.labels_B)
        planted, members = remade.clone(), slice(len(self._members))
        planted[members] = planted[members].lerp(real.images[members], _PLANTED_SHARE)
        wanted = details_of(real.images)
        found_M, planted_M = ((details_of(one) * wanted).sum(1) for one in (remade, planted))
        return self._attack(found_M), self._attack(planted_M)

    def _normal(self, *shape: int) -> Tensor:
        return torch.from_numpy(self._rng.standard_normal(shape, np.float32))

    def _draws(self, generator: JointGenerator, labels: Tensor) -> tuple[Tensor, Tensor]:
        """Returns descriptions of these classes from the prior, with their labels."""
        turns = torch.from_numpy(self._rng.random(len(labels)))
        slots = generator.pick(generator.offered(generator.sizes[..., 0])[labels], turns)
        noise = self._normal(len(labels), generator.described)
        drawn = generator.draw(dict(generator.weights.items()), noise, labels, slots)
        return drawn[are_sound(drawn)], labels[are_sound(drawn)]

    def _redescribed(self, generator: JointGenerator, labels: Tensor) -> tuple[Tensor, Tensor]:
        """Returns the descriptions of samples, which an attacker gets without any weights."""
        drawn, labels = self._draws(generator, labels)
        samples = torch.split(self._decoded(generator, drawn, labels), _AT_ONCE)
        return torch.cat([*map(self._examples.describe.of_floats, samples)]), labels

    def _decoded(self, generator: JointGenerator, descriptions: Tensor, labels: Tensor) -> Tensor:
        inputs = self._normal(len(labels), generator.NOISE), descriptions, labels
        pieces = zip(*(torch.split(one, _AT_ONCE) for one in inputs), strict=True)
        weights = dict(generator.weights.items())
        return torch.cat([generator.decode(weights, *piece) for piece in pieces])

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
        found = Attack.of(realness_of(heads, members), realness_of(heads, tests))
        if (count := min(_PLANTED_MAX, len(self._tests) // 3)) < _PLANTED_MIN:
            return found, None
        planted, others = [one[:count] for one in tests], [one[count:] for one in tests]
        optimizer = torch.optim.Adam(heads.requires_grad_().parameters(), _PLANTING_RATE)
        with torch.enable_grad():
            for _ in range(_PLANTING_STEPS):
                drawn = torch.from_numpy(self._rng.choice(len(self._members), count))
                fake = realness_of(heads, [one[drawn] for one in members])
                loss = functional.relu(1 - realness_of(heads, planted)) + functional.relu(1 + fake)
                optimizer.zero_grad()
                torch.autograd.backward(loss.mean())
                optimizer.step()
        heads.requires_grad_(False)
        return found, Attack.of(realness_of(heads, planted), realness_of(heads, others))

    @torch.no_grad()
    def _inputs(
        self, heads: nn.Module, real: DescribedImages, masks: ImagesU8 | None, places: np.ndarray
    ) -> list[Tensor]:
        """Returns what the heads are given for some images: feature maps, and then their codes."""
        examples, seen = self._examples, []
        for first in range(0, len(places), _AT_ONCE):
            batch = slice(first, first + _AT_ONCE)
            sight = examples.sight(DescribedImages._make(one[batch] for one in real))
            features = examples.whitened(sight)
            if masks is not None and examples.recipe.judges_masks:
                masks_BHW = torch.from_numpy(masks[places[batch]]).long()
                with arithmetic(self._config.train.precision, examples.device):
                    _, views = segmented(heads, sight, masks_BHW)
                    features = with_masks(examples.generator, features, views, sight.view)
            seen.append(features)
        codes = torch.cat([real.descriptions_BD, self._examples.generator.code(real.labels_B)], 1)
        return [*(torch.cat(maps).float() for maps in zip(*seen, strict=True)), codes]


def details_of(images: Tensor) -> Tensor:
    """Returns a unit vector of what each image has beyond its local mean."""
    means = functional.avg_pool2d(images, _DETAIL, 1, _DETAIL // 2, count_include_pad=False)
    return functional.normalize((images - means).flatten(1))


def realness_of(heads: nn.Module, inputs: list[Tensor]) -> Tensor:
    """Returns the mean logit that the heads give each image."""
    return torch.stack([logits.mean(1) for logits in heads(inputs[:-1], inputs[-1])]).mean(0)
