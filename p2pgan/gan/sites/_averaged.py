"""The family of the `projected-` and `pixel-` models, whose step is in `task.py`."""

from functools import partial

from p2pgan.config._model_kind import ModelKind
from p2pgan.gan.cohort import Cohort
from p2pgan.gan.losses import loss
from p2pgan.gan.models import Model
from p2pgan.gan.sites._family import NamedFamily, Setup, model_from
from p2pgan.gan.sites._shared.features import frozen_network
from p2pgan.gan.sites.networks import SiteDiscriminator, SiteGenerator, new_generator, views_of
from p2pgan.gan.sites.task import SiteTask


class AveragedFamily(NamedFamily):
    """One averaged generator, which is conditioned on each site's groups of similar images."""

    @staticmethod
    def build(kind: ModelKind, classes: int) -> Model:
        views = views_of(kind.side)
        heads = partial(SiteDiscriminator, kind.channels, views, is_projected=kind.is_pretrained)
        latent = SiteGenerator.CHOOSERS + SiteGenerator.NOISE + classes
        return model_from(
            kind, classes, new_generator, heads, latent=latent, batch_size=12, learning_rate=1e-3
        )

    def task(self, setup: Setup) -> SiteTask:
        model, config, shards = self.model, setup.config, setup.data.shards
        # Each site whitens by its own images, so its discriminator would suit no other site.
        is_whitened = config._has.whitening and "D" not in setup.sent
        return SiteTask(
            nodes=[*shards],
            groups=[own.to(setup.device) for own in self.groups(setup)],
            table=setup.table,
            loss=loss(config.train.loss),
            backbone=frozen_network(model.name, setup.device) if model.kind.is_pretrained else None,
            precision=config.train.precision,
            images=setup.data.images,
            shards=[*shards.values()] if is_whitened else (),
        )

    def skip_warm_up(self, cohort: Cohort) -> None:
        cohort.vectors["D"][:, self.model.discriminator.parameters] = 1
