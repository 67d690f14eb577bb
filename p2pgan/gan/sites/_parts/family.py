"""The family of the `parts-` models, whose step is in `step.py`.

Shape letters: V values of the generator, D of the discriminator, P of a part, S slots, G groups,
E values of a sketch.
"""

import math
import statistics
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import cast

import numpy as np
from torch import Tensor, nn

from p2pgan.config._model_kind import ModelKind
from p2pgan.config.run import RunConfig
from p2pgan.gan.cohort import Cohort, adam_of
from p2pgan.gan.losses import loss
from p2pgan.gan.models import Model
from p2pgan.gan.sites._family import NamedFamily, Setup, model_from
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import Parcel, PartsDiscriminator, PartsGenerator, new_parts
from p2pgan.gan.sites._parts.pools import divided
from p2pgan.gan.sites._parts.rotation import Handed
from p2pgan.gan.sites._parts.site import Site, paired_iterations
from p2pgan.gan.sites._parts.sketches import sketches_of, used_rows
from p2pgan.gan.sites._parts.step import PartsTask
from p2pgan.gan.sites._shared.ages import AGE_UNIT, WARM_UP, iterations_of
from p2pgan.gan.sites._shared.clusters import narrow_clusters
from p2pgan.gan.sites._shared.features import Features, frozen_network
from p2pgan.gan.sites.networks import views_of
from p2pgan.types import Net


class PartsFamily(NamedFamily):
    """A generator with a part for each site. Swapping discriminators makes the parts rotate."""

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        def heads() -> nn.Module:
            parcel = Parcel(PartsGenerator(kind.channels, kind.side, classes, kind.slots))
            return PartsDiscriminator(views_of(kind.side), parcel, is_deep=kind.is_deep)

        latent = PartsGenerator.CHOOSERS + PartsGenerator.NOISE + classes
        return model_from(
            kind, classes, new_parts, heads, latent=latent, batch_size=6, learning_rate=2e-3
        )

    def parts(self, generator_V: Tensor) -> Parts:
        return Parts.of(generator_V, self.model.sites)

    def task(self, setup: Setup) -> PartsTask:
        model, train, data = self.model, setup.config.train, setup.data
        return PartsTask(
            nodes=[*data.shards],
            groups=[own.to(setup.device) for own in self.groups(setup, narrow_clusters)],
            shards=[*data.shards.values()],
            images=data.images,
            labels=data.labels * bool(model.classes),
            generator=cast(PartsGenerator, self.layer.module),
            table=setup.table,
            given=Parts.of(*setup.given) if setup.given else None,
            is_rotation="D" in setup.sent,
            is_deep=model.kind.is_deep,
            frozen=Features(frozen_network(model.name, setup.device, train.precision)),
            loss=loss(train.loss),
            rate=adam_of(train, model, "G").learning_rate,
            precision=train.precision,
        )

    def has_alike_sites(self, setup: Setup) -> bool:
        """Returns whether some sites would form a pool, and so gain from a rotation."""
        sketches = map(sketches_of, self.groups(setup, narrow_clusters))
        plan = divided({slot: used_rows(own_GE) for slot, own_GE in enumerate(sketches)})
        return any((parts_G != slot).any() for slot, parts_G in plan.items())

    def skip_warm_up(self, cohort: Cohort) -> None:
        for generator_V in cohort.vectors["G"]:
            self.parts(generator_V).ages_S.clamp_(min=WARM_UP / AGE_UNIT)

    def probe(self, generator_V: Tensor) -> Tensor:
        return self.parts(generator_V).weights_SP.flatten().cpu().clone()

    def cheap_iterations(self, config: RunConfig, shards: Collection[np.ndarray]) -> float:
        batch, is_deep = config.batch_size, self.model.kind.is_deep
        assert batch is not None
        paired = (paired_iterations(len(one), batch, is_deep=is_deep) for one in shards)
        return math.inf if config.start_from else statistics.fmean(paired)

    def notes(self, config: RunConfig, *, swaps: bool) -> Iterator[str]:
        if swaps:
            yield (
                "rotation: all sites send their discriminators, and those with alike images "
                "train each other's parts; `--set algorithm=gossip-sites` sends no discriminator"
            )
        if config.start_from:
            yield (
                "start: a site with the same images goes on with its part, and any other starts "
                "anew from a copy of one; sites that have rotated also start anew, unless this "
                "run rotates the same sites in the same order"
            )

    def carried_over(
        self, generator_V: Tensor, wanted: Model, staying: Collection[int], former: Collection[int]
    ) -> Tensor:
        """Keeps all sites, since each seeks its part by their groups when it begins to train."""
        return generator_V

    def start_from(
        self, given: Mapping[Net, Tensor], new: Mapping[Net, Tensor]
    ) -> dict[Net, Tensor]:
        # The discriminator's buffers describe the sites of the earlier run.
        judge_D, trained = new["D"].clone(), self.model.discriminator.parameters
        judge_D[:trained] = given.get("D", judge_D)[:trained]
        return {**new, "D": judge_D}

    def tune(self, cohort: Cohort, iterations: int) -> None:
        """After a rotation, several parts make the site's images, and share the iterations."""
        task = cast(PartsTask, cohort.task)
        assert task.given is not None
        cohort.train(1)
        (site,), weights_SP, ages = task.sites, task.given.weights_SP, task.given.iterations()
        site.rotation = None
        slots = sorted({site.held, *site.makers_G.tolist()}, key=lambda slot: slot != site.held)
        shares = np.array_split(range(1, iterations), len(slots))
        for slot, share in zip(slots, shares, strict=True):
            if not len(share):
                break
            if slot != site.held:
                site.hold(Handed(slot, weights_SP[slot], weights_SP[slot], ages[slot]))
            cohort.train(len(share))

    def versions(self, generator_V: Tensor) -> Sequence[list[int]]:
        parts = self.parts(generator_V)
        return parts.iterations(), iterations_of(parts.editions_S)

    def take_newer(self, own_V: Tensor, other_V: Tensor) -> None:
        self.parts(own_V).take_newer(self.parts(other_V.to(own_V)))

    def youngest(self, generator_V: Tensor) -> tuple[str, float]:
        parts = self.parts(generator_V)
        ages = iterations_of(parts.ages_S[parts.makers()[parts.sizes_KSJ > 0]])
        return "a part", min(ages, default=0)

    def has_other_images(self, setup: Setup, generator_V: Tensor) -> bool:
        ((node, shard),), (groups,) = setup.data.shards.items(), self.groups(setup, narrow_clusters)
        generator = cast(PartsGenerator, self.layer.module)
        site = Site(generator, setup.table.slot(node), groups, shard, is_rotation=False)
        return site.is_displaced(self.parts(generator_V))

    def erase_site(self, generator_V: Tensor, slot: int) -> None:
        """A part stays if it makes the images of other sites, as it does after a rotation."""
        parts = self.parts(generator_V)
        for rows in parts.by_site():
            rows[slot] = 0
        if slot not in parts.makers()[parts.sizes_KSJ > 0]:
            parts.weights_SP[slot] = parts.ages_S[slot] = 0

    def erase_copies(self, judge_D: Tensor) -> None:
        part = self.model.generator.parameters // self.model.sites[1]
        judge_D[self.model.discriminator.parameters - 2 * part :] = 0

    def erasure(self, *, has_rotated: bool) -> tuple[str, str]:
        if not has_rotated:
            return "the site's groups and its part", ""
        return (
            "the site's groups and its part, unless that part makes other sites' images",
            "what other parts have learned from its images, in a rotation or an earlier run",
        )

    def anonymize(self, generator_V: Tensor, digest: Callable[[Tensor], str]) -> None:
        parts, slots = self.parts(generator_V), range(self.model.sites[1])
        parts.reorder(sorted(slots, key=lambda slot: digest(parts.weights_SP[slot])))
        parts.ages_S.zero_()
        parts.editions_S.zero_()

    def disclosures(self, config: RunConfig, nets: str, *, rotates: bool) -> Iterator[str]:
        trains = "trains at first" if rotates else "trains"
        yield f"its own part of the generator, which the study {trains} on this site's images alone"
        if rotates:
            yield "in a rotation, its discriminator and the other parts that it has trained"
        if config.start_from:
            yield "what that part has learned before `--from`, perhaps from other sites' images"
        yield "a coarse sketch of the mean image of each group of similar images"
        yield "the color of each group's background, and how flat it is"
