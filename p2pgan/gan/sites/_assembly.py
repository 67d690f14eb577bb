"""Chooses and assembles the training step of a site model.

| step | models | revisions | what sets it apart |
| --- | --- | --- | --- |
| `joint` | `joint-` | 6 | one averaged generator that remakes images from their descriptions |
| `parts` | `parts-` | 5 | a part for each site, narrow groups, pairs and then twins, Shampoo |
| `parts` | `parts-…-deep` | 5 | the same with three whole frozen stages, and earlier twins |
| `whitened` | `projected-`, `pixel-` | 4, 5 | one averaged generator, pairs, whitened features |
| `basic` | `projected-`, `pixel-` | up to 3 | half the warm-up, and only two losses after it |

Each site whitens by its own images, so a `projected-` or `pixel-` model takes the basic step if
discriminators are exchanged. A `parts-` model then runs the rotation (`rotation.py`), in which
only alike sites keep them. The steps are in `step.py`, `step.py` and `task.py`.
"""

import math
import statistics
from collections.abc import Collection, Mapping, Sequence
from typing import Literal, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.config._model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.gan.cohort import Cohort, adam_of
from p2pgan.gan.hardware import arithmetic, has_bfloat16
from p2pgan.gan.losses import loss
from p2pgan.gan.models import Model
from p2pgan.gan.modules.network import ModuleNetwork
from p2pgan.gan.scoring import resnet
from p2pgan.gan.sites._joint.conditioning import Describer, Stages
from p2pgan.gan.sites._joint.examples import Examples
from p2pgan.gan.sites._joint.networks import JointGenerator
from p2pgan.gan.sites._joint.site_table import SiteTable
from p2pgan.gan.sites._joint.step import JointTask
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.gan.sites._parts.networks import PartsGenerator
from p2pgan.gan.sites._parts.pools import divided
from p2pgan.gan.sites._parts.rotation import Handed
from p2pgan.gan.sites._parts.site import Site, paired_iterations
from p2pgan.gan.sites._parts.sketches import sketches_of, used_rows
from p2pgan.gan.sites._parts.step import PartsTask
from p2pgan.gan.sites._shared.ages import AGE_UNIT, WARM_UP
from p2pgan.gan.sites._shared.clusters import narrow_clusters
from p2pgan.gan.sites._shared.features import Features
from p2pgan.gan.sites.groups import Groups, SizeTable
from p2pgan.gan.sites.task import SiteTask
from p2pgan.gan.tasks import Task
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import Net


class SiteImages(NamedTuple):
    """The uint8 images and their labels, and each node's indices into them."""

    images: np.ndarray
    labels: np.ndarray
    shards: Mapping[str, np.ndarray]
    given: Parts | None = None
    """The parts of the checkpoint that the run starts from."""
    patients: np.ndarray | None = None
    """The patient of each image, if the data says so."""


def _step_name(config: RunConfig, sent: Collection[Net]) -> Literal["parts", "whitened", "basic"]:
    """Returns which step of the table above a run takes."""
    if model_kind(config.model).has_parts:
        return "parts"
    return "whitened" if config.revision > 3 and "D" not in sent else "basic"


def site_task(
    config: RunConfig,
    model: Model,
    data: SiteImages,
    sent: Collection[Net],
    table: SizeTable,
    device: torch.device,
) -> Task:
    """Returns the task that trains the nodes of `data`, which exchange the networks `sent`."""
    if model.kind.is_joint:
        return _joint_task(config, model, data, table, device)
    step, shards, precision = _step_name(config, sent), data.shards, config.train.precision
    groups = [own.to(device) for own in _groups(config, model, data)]
    backbone = _backbone(model.name, device) if model.kind.is_pretrained else None
    if step != "parts":
        return SiteTask(
            nodes=[*shards],
            groups=groups,
            table=table,
            loss=loss(config.train.loss),
            backbone=backbone,
            precision=precision,
            images=data.images,
            shards=[*shards.values()] if step == "whitened" else (),
        )
    assert backbone is not None
    if precision == "bfloat16" and has_bfloat16(device):
        backbone.bfloat16()  # once, and not in every pass
    (layer,) = cast(ModuleNetwork, model.generator).layers
    return PartsTask(
        nodes=[*shards],
        groups=groups,
        shards=[*shards.values()],
        images=data.images,
        labels=data.labels * bool(model.classes),
        generator=cast(PartsGenerator, layer.module),
        table=table,
        given=data.given,
        is_rotation="D" in sent,
        is_deep=model.kind.is_deep,
        frozen=Features(backbone),
        loss=loss(config.train.loss),
        rate=adam_of(config.train, model, "G").learning_rate,
        precision=precision,
    )


def _joint_task(
    config: RunConfig, model: Model, data: SiteImages, table: SizeTable, device: torch.device
) -> JointTask:
    assert config.batch_size is not None
    assert config.exchange_every is not None
    (layer,) = cast(ModuleNetwork, model.generator).layers
    return JointTask(
        nodes=[*data.shards],
        examples=examples_of(config, model, data, device),
        generator=cast(JointGenerator, layer.module),
        entries=layer.entries[: layer.trained],
        table=table,
        loss=loss(config.train.loss),
        rate=adam_of(config.train, model, "G").learning_rate,
        batch=config.batch_size,
        period=config.exchange_every,
        precision=config.train.precision,
    )


def describer_of(config: RunConfig, model: Model, device: torch.device) -> tuple[Describer, Stages]:
    """Returns what describes images for a `joint-` model, and the frozen network that it uses."""
    backbone, precision = _backbone(model.name, device), config.train.precision
    if precision == "bfloat16" and has_bfloat16(device):
        backbone.bfloat16()  # once, and not in every pass
    frozen = Features(backbone)

    def stages(views: Sequence[Tensor]) -> list[Tensor]:
        with arithmetic(precision, device):
            return [maps for view in views for maps in frozen(view)]

    generator = cast(JointGenerator, cast(ModuleNetwork, model.generator).layers[0].module)
    return Describer(generator, stages, device), stages


def examples_of(
    config: RunConfig, model: Model, data: SiteImages, device: torch.device
) -> list[Examples]:
    """Returns each node's images as the step of a `joint-` model sees them."""
    generator = cast(JointGenerator, cast(ModuleNetwork, model.generator).layers[0].module)
    describe, stages = describer_of(config, model, device)
    labels = data.labels * bool(model.classes)
    return [
        Examples(
            images=data.images,
            labels=labels,
            shard=shard,
            patients=shard if data.patients is None else data.patients[shard],
            least=config.site.min_patients,
            generator=generator,
            describe=describe,
            stages=stages,
            device=device,
        )
        for shard in data.shards.values()
    ]


def has_alike_sites(config: RunConfig, model: Model, data: SiteImages) -> bool:
    """Returns whether some sites would form a pool, and so gain from passing their parts round."""
    sketches = [sketches_of(groups) for groups in _groups(config, model, data)]
    plan = divided({slot: used_rows(own_GE) for slot, own_GE in enumerate(sketches)})
    return any((parts_G != slot).any() for slot, parts_G in plan.items())


def has_other_groups(
    config: RunConfig, model: Model, data: SiteImages, vector_V: Tensor, table: SizeTable
) -> bool:
    """Returns whether a `parts-` generator has other groups in the slot of the site in `data`."""
    ((node, shard),), (groups,) = data.shards.items(), _groups(config, model, data)
    (layer,) = cast(ModuleNetwork, model.generator).layers
    site = Site(
        cast(PartsGenerator, layer.module), table.slot(node), groups, shard, is_rotation=False
    )
    return site.is_displaced(Parts.of(vector_V, model.sites))


def _groups(config: RunConfig, model: Model, data: SiteImages) -> list[Groups]:
    labels, shape = data.labels * bool(model.classes), (model.sites[0], model.sites[2])
    clustering = narrow_clusters if model_kind(config.model).has_parts else None
    return [
        Groups.of(
            data.images,
            labels,
            shard,
            shape,
            stream(config.seed, node, "clusters"),
            _clustering=clustering,
        )
        for node, shard in data.shards.items()
    ]


def tune_parts(cohort: Cohort, iterations: int) -> None:
    """Trains the only node of a cohort that starts from a checkpoint, without any exchange.

    After a rotation, several parts make the site's images, and they share the iterations.
    """
    task = cast(PartsTask, cohort.task)
    assert task.given is not None
    cohort.train(1)
    (site,), weights_SP, ages = task.sites, task.given.weights_SP, task.given.iterations()
    site.rotation = None
    slots = sorted({site.held, *site.makers_G.tolist()}, key=lambda slot: slot != site.held)
    for slot, share in zip(slots, np.array_split(range(1, iterations), len(slots)), strict=True):
        if not len(share):
            break
        if slot != site.held:
            site.hold(Handed(slot, weights_SP[slot], weights_SP[slot], ages[slot]))
        cohort.train(len(share))


def cheap_iterations(config: RunConfig, shards: Collection[np.ndarray]) -> float:
    """Returns for how long the step of a new site model stays as cheap as after its warm-up."""
    if not model_kind(config.model).has_parts or config.start_from:
        return math.inf
    batch, is_deep = config.batch_size, model_kind(config.model).is_deep
    assert batch is not None
    return statistics.fmean(paired_iterations(len(one), batch, is_deep=is_deep) for one in shards)


def skip_warm_up(model: Model, cohort: Cohort) -> None:
    """Marks the warm-up of a new cohort as done, for trials that measure the step after it."""
    if model.kind.is_joint:
        for vector_V in cohort.vectors["G"]:
            SiteTable.of(vector_V, model.sites).age.clamp_(min=WARM_UP / AGE_UNIT)
    elif model.kind.has_parts:
        for vector_V in cohort.vectors["G"]:
            Parts.of(vector_V, model.sites).ages_S.clamp_(min=WARM_UP / AGE_UNIT)
    else:
        cohort.vectors["D"][:, model.discriminator.parameters] = 1


def _backbone(model: str, device: torch.device) -> resnet.ResNetFeatures:
    weights = resnet.read_weights(resnet.fetched(resnet.WEIGHTS, model))
    backbone = resnet.ResNetFeatures(weights, stream(0, EVERYONE, "scorer"))
    return backbone.requires_grad_(False).to(device)
