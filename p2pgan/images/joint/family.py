"""The family of the `joint-` models. Its step is in `step.py`, and MD-GAN's in `md_gan_step.py`.

Shape letters: V values of the generator, K classes, S slots.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from statistics import fmean
from typing import Final, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.model_kind import ModelKind, model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.sites import edition_number
from p2pgan.gan.building import model_from
from p2pgan.gan.cohort import adam_of
from p2pgan.gan.family import OddSite, Setup, ShardedImages
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import loss
from p2pgan.gan.model import Family, Model, TrialCohort
from p2pgan.gan.modules.layer import ModuleLayer, ModuleNetwork
from p2pgan.gan.scoring import dino, hub
from p2pgan.gan.size_table import AGE_UNIT, SIZE_UNIT, WARM_UP, Merger, SizeTable
from p2pgan.images.joint import critic
from p2pgan.images.joint.conditioning import Describer, Stages
from p2pgan.images.joint.disagreement import ITERATIONS_MIN, findings, taught_classes
from p2pgan.images.joint.discriminator import JointDiscriminator
from p2pgan.images.joint.examples import SiteExamples
from p2pgan.images.joint.features import Features, frozen_network
from p2pgan.images.joint.networks import JointGenerator, new_joint
from p2pgan.images.joint.recipe import recipe_of
from p2pgan.images.joint.site_table import (
    MOVED_MAX,
    VALUE_MAX,
    SiteTable,
    keeping_newest_rows,
    move_sites,
)
from p2pgan.images.joint.small_groups import merge_shares
from p2pgan.images.joint.step import JointTask
from p2pgan.images.joint.tuned import TunedGenerator
from p2pgan.text.wording import count_text, names_text

_PROBED: Final = 16
"""The number of images in a probe."""


def has_critic(config: RunConfig) -> bool:
    """Returns whether a run of a `joint-` model trains with the second critic."""
    return not model_kind(config.model).mask_labels and config.algorithm != "md-gan"


class JointFamily(Family):
    """One averaged generator that reconstructs images from their descriptions."""

    BUFFER_LIMITS = tuple(0 if name == "presence_S" else VALUE_MAX for name in SiteTable._fields)
    IS_RESTORABLE = True

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        layout = JointGenerator(kind.channels, kind.side, classes, kind.mask_labels)
        heads = partial(JointDiscriminator, layout)
        latent = JointGenerator.CHOOSERS + JointGenerator.NOISE + layout.described + classes
        generator = partial(new_joint, mask_labels=kind.mask_labels)
        return model_from(
            kind, classes, generator, heads, latent=latent, batch_size=6, learning_rate=2e-3
        )

    def site_table(self, generator_V: Tensor) -> SiteTable:
        return SiteTable.of(generator_V, self.model.sites)

    def _tuned(self) -> TunedGenerator:
        return TunedGenerator(cast(JointGenerator, self.layer.module))

    def _loaded(self, generator_V: Tensor, device: torch.device) -> TunedGenerator:
        module = cast(ModuleNetwork, self.model.generator).with_weights(generator_V)
        return TunedGenerator(cast(JointGenerator, module.to(device)))

    def images(self, generator_V: Tensor, latents: Tensor, at_once: int) -> Iterator[Tensor]:
        return self._loaded(generator_V, latents.device).in_pieces(latents, at_once)

    def with_masks(self, generator_V: Tensor, latents: Tensor, at_once: int) -> Iterator[Tensor]:
        generator = self._loaded(generator_V, latents.device)
        return generator.in_pieces(latents, at_once, with_masks=bool(generator.mask_labels))

    def task(self, data: ShardedImages, setup: Setup) -> JointTask:
        config = setup.config
        assert config.batch_size is not None
        assert config.exchange_every is not None
        return JointTask(
            nodes=[*data.shards],
            examples=self.examples(config, data, setup.device),
            generator=self._tuned(),
            entries=self.layer.entries[: self.layer.trained],
            table=setup.table,
            loss=loss(config.train.loss),
            rate=adam_of(config.train, self.model, "G").learning_rate,
            batch=config.batch_size,
            period=config.exchange_every,
            precision=config.train.precision,
            dino=self.dino(config, setup.device),
            has_pairs=config.exchange.draw == "pairs",
            inherited=None if setup.given is None else self.site_table(setup.given),
        )

    def dino(self, config: RunConfig, device: torch.device) -> Callable[[], critic.Network] | None:
        """Returns what loads the second critic's network, if the run has that critic."""
        if not has_critic(config):
            return None
        # The critic begins late, and a lack of its weights must stop the run at once.
        weights = hub.fetched(dino.WEIGHTS, self.model.name)
        return partial(critic.frozen_dino, weights, device, config.train.precision)

    def describer(self, config: RunConfig, device: torch.device) -> tuple[Describer, Stages]:
        """Returns what describes images, and the frozen network that it uses."""
        frozen = Features(frozen_network(self.model.name, device, config.train.precision))

        def stages(views: Sequence[Tensor]) -> list[Tensor]:
            with arithmetic(config.train.precision, device):
                return [maps for view in views for maps in frozen(view)]

        return Describer(self._tuned(), stages, device), stages

    def examples(
        self, config: RunConfig, data: ShardedImages, device: torch.device
    ) -> list[SiteExamples]:
        """Returns each node's images as the step sees them."""
        describe, stages = self.describer(config, device)
        labels = data.labels * bool(self.model.classes)
        return [
            SiteExamples(
                images=data.images,
                labels=labels,
                shard=shard,
                patients=shard if data.patients is None else data.patients[shard],
                least=config.site.min_patients,
                pools=config.site._pools,
                generator=self._tuned(),
                describe=describe,
                stages=stages,
                device=device,
                masks=data.masks,
                mask_shapes=_mask_shapes(config),
                recipe=recipe_of(config),
            )
            for shard in data.shards.values()
        ]

    @property
    def layer(self) -> ModuleLayer:
        """The generator's layout and module. The module's own weights are not used."""
        return cast(ModuleNetwork, self.model.generator).layers[0]

    def skip_warm_up(self, cohort: TrialCohort) -> None:
        for generator_V in cohort.vectors["G"]:
            self.site_table(generator_V).age.clamp_(min=WARM_UP / AGE_UNIT)

    def skip_start(self, cohort: TrialCohort) -> None:
        for generator_V in cohort.vectors["G"]:  # an older one would begin the second critic
            self.site_table(generator_V).age.fill_(WARM_UP / AGE_UNIT)
        cast(JointTask, cohort.task).skip_early_steps()

    def skip_to_peak(self, config: RunConfig, cohort: TrialCohort) -> None:
        self.skip_start(cohort)
        if has_critic(config):
            cast(JointTask, cohort.task).try_critic()

    def slowdown(
        self, config: RunConfig, data: ShardedImages, device: torch.device, generator_V: Tensor
    ) -> tuple[int, float]:
        if not has_critic(config):
            return 0, 1.0
        batch = config.batch_size or self.model.batch_size
        left = critic.START // batch - self.site_table(generator_V).iterations()
        sites = self.examples(config, data, device)
        share = fmean(len(critic.studied_images(one, 0)) > 0 for one in sites)
        return max(0, left), 1 + share * (critic.SLOWDOWN - 1)

    def probe(self, generator_V: Tensor) -> Tensor:
        """Returns images, since Shampoo magnifies rounding in directions that no image shows."""
        network = cast(ModuleNetwork, self.model.generator)
        generator = cast(JointGenerator, network.with_weights(generator_V))
        rng, sizes = np.random.default_rng(0), (generator.NOISE, generator.described)
        noise, asked = (torch.from_numpy(rng.normal(size=(_PROBED, n))).float() for n in sizes)
        labels = torch.zeros(_PROBED, dtype=torch.long)
        return generator.decode(dict(generator.weights), noise, asked, labels).flatten()

    def notes(self, config: RunConfig) -> Iterator[str]:
        if config.start_from and edition_number(config.edition) < 2:
            yield (
                "start: the generator goes on without a new warm-up, and learns to make only the "
                "images of this run's sites; its first samples may still resemble those of earlier "
                "sites, and what it has learned from them stays in its weights"
            )

    def carried_over(
        self, generator_V: Tensor, wanted: Model, staying: Collection[int], former: Collection[int]
    ) -> Tensor:
        self.site_table(generator_V).carry_over(staying, former)
        # The counts end the vector, class by class, and nothing else depends on the classes.
        added = generator_V.new_zeros(wanted.generator.size - len(generator_V))
        return torch.cat([generator_V, added])

    def keeping_rows(
        self, generators: Sequence[Tensor], others: Iterable[Tensor], merger: Merger
    ) -> AbstractContextManager[None]:
        own, theirs = [*map(self.site_table, generators)], [*map(self.site_table, others)]
        theirs = theirs if merger.is_trusting else [one.credible(own[0]) for one in theirs]
        for place in merger.faint:
            theirs[place] = theirs[place].untrained()
        return keeping_newest_rows(own, theirs, merger.slot, is_resumed=merger.is_resumed)

    def class_sizes(self, generator_V: Tensor) -> Tensor:
        return JointGenerator.offered(self.sizes(generator_V)[..., 0])

    def for_site(self, generator_V: Tensor, table: SizeTable, node: str) -> Tensor:
        """A class that the site pools is made as all sites have it."""
        own_V, sizes_KS1 = table.only(generator_V, node), self.sizes(generator_V)
        is_pooled_K = sizes_KS1[:, table.slot(node), 0] < 0
        self.sizes(own_V)[is_pooled_K] = sizes_KS1[is_pooled_K]
        return own_V

    def youngest(self, generator_V: Tensor) -> tuple[str, float]:
        return "the generator", self.site_table(generator_V).iterations()

    def lagging(
        self, generator_V: Tensor, slots: Mapping[str, int], classes: Sequence[str], is_young: bool
    ) -> tuple[str, bool]:
        table = self.site_table(generator_V).restored()
        if not (behind := table.behind(is_young=is_young)):
            return "", False
        return _behind_text(table, behind, slots, classes), bool(table.editions_S[behind].any())

    def odd_sites(self, generator_V: Tensor, slots: Mapping[str, int]) -> list[OddSite] | None:
        table = self.site_table(generator_V).on_cpu().restored()
        clocks, sizes_KS = table.clocks(), table.sizes_KS1[..., 0] * SIZE_UNIT
        if not any(clocks.values()):  # a robust rule lets no clock through
            clocks = dict.fromkeys(clocks, table.iterations())
            sizes_KS = self.sizes(generator_V)[..., 0].cpu() * SIZE_UNIT
        known = {
            site: slot for site, slot in slots.items() if clocks.get(slot, 0) >= ITERATIONS_MIN
        }
        if len(known) < 2:
            return None
        module = cast(ModuleNetwork, self.model.generator).with_weights(generator_V)
        generator = TunedGenerator(cast(JointGenerator, module))
        weights = dict(generator.weights.items())
        sites = {
            site: taught_classes(generator, weights, sizes_KS[:, slot], slot)
            for site, slot in known.items()
        }
        return findings(sites, generator.channels)

    def odd_shards(self, config: RunConfig, data: ShardedImages) -> list[OddSite]:
        examples = zip(data.shards, self.examples(config, data, torch.device("cpu")), strict=True)
        return findings({site: own.summaries for site, own in examples}, self.model.kind.channels)

    def erase_site(self, generator_V: Tensor, slot: int) -> None:
        for rows in self.site_table(generator_V).by_slot():
            rows[slot] = 0

    def hide_slots(self, generator_V: Tensor, rng: np.random.Generator) -> bool:
        held = sorted(self.slots_with_images(generator_V))
        if len(held) > MOVED_MAX:
            return False
        free = rng.permutation(sorted({*range(self.model.sites[1])} - {*held})).tolist()
        move_sites(self.model, generator_V, dict(zip(held, free, strict=False)))
        return self.slots_with_images(generator_V).isdisjoint(held)

    def anonymize(self, generator_V: Tensor, digest: Callable[[Tensor], str]) -> None:
        for tensor in self.site_table(generator_V)[:-1]:
            tensor.zero_()
        self.site_table(generator_V).label_shares_SL.zero_()
        merge_shares(self.sizes(generator_V)[..., 0])


def _mask_shapes(config: RunConfig) -> str:
    if config.algorithm == "md-gan":  # only a decoder that trains at the site can follow a layout
        return "learned"
    return config.mask_shapes


def _behind_text(
    table: SiteTable, behind: list[int], slots: Mapping[str, int], classes: Sequence[str]
) -> str:
    """Words which sites have hardly trained, and the classes that no other site has."""

    def sites_text(some: Iterable[int]) -> str:
        names = {slot: name for name, slot in slots.items()}
        some = [*some]
        if names.keys() >= {*some}:
            return names_text(names[slot] for slot in some)
        return count_text(len(some), "site")

    most = max(round(table.clocks()[slot]) for slot in behind)
    text = (
        f"the images of {sites_text(behind)} have had at most {count_text(most, 'iteration')}, "
        "too few for the generator to make them"
    )
    has_KS = table.sizes_KS1[..., 0] != 0
    are_theirs_K = has_KS.any(1) & (has_KS.sum(1) == has_KS[:, behind].sum(1))
    if classes and (labels := are_theirs_K.nonzero().flatten().tolist()):
        text += f", and no other site has {names_text((classes[k] for k in labels), len(labels))}"
    if renewed := [slot for slot in behind if table.editions_S[slot]]:
        text += f"; it may still make the images that {sites_text(renewed)} had before a restart"
    return text
