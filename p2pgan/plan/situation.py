"""The facts about a new run on which its defaults depend: its settings, images and way to run."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Final, Literal

import msgspec

from p2pgan import image_product
from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.model_kind import TRAITS, Family, model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import own_code
from p2pgan.config.training import SamplesConfig
from p2pgan.data.datasets import FOLDER, SITES, is_public, kind_of
from p2pgan.data.surveys import Survey, why_no_classes
from p2pgan.errors import ConfigError, OverlayError
from p2pgan.gan.model import Model
from p2pgan.gan.models import fitting_model, fitting_site_model, is_single, model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.resolve import is_family
from p2pgan.overlay.schedules import schedule_of
from p2pgan.plan.implied import with_model
from p2pgan.plan.inheritance import earlier_config
from p2pgan.plan.placement import device_of
from p2pgan.plan.systems import system_of

Way = Literal["all nodes", "daemon"]
"""What a command starts: all nodes of a run, or one daemon."""

SMALL_SIDE: Final = 16
"""Images of at most this side get a model without a pretrained network."""

LONG_BATCH: Final = 24

LONG_ITERATIONS: Final = 640
"""With time for so many large batches, a `joint-` model learns at least as much from them as from
the small batches that take the same time."""

LONG_MINUTES: Final = 5
"""The time in which a core without bfloat16 makes `LONG_ITERATIONS` at up to 64 pixels. Daemons go
by it, and not by their own speed, so that all sites choose the same batch."""


_FEW_NODES: Final = 10
"""The default number of nodes, for which the usual period was tuned."""

_MANY_NODES: Final = 20
"""With more nodes, pairwise averaging mixes too slowly at the default `exchange_every`."""


_DIGITS: Final = 10


@dataclass(frozen=True, kw_only=True)
class Situation:
    """A new run, with the defaults that have been chosen for it so far."""

    config: RunConfig
    given: Collection[str]
    """The keys that the user has set."""
    way: Way
    data_dir: Path
    sites: Sequence[Survey] = ()
    """The image shape and the classes of each of the user's data sets."""
    small: Collection[int] = ()
    """The places in `sites` of those below `site.min_patients`, if others reach it."""
    has_met: bool = False
    """Whether `sites` describes the images of all daemons of the run, and not only this one's."""

    @cached_property
    def model(self) -> Model:
        return model(with_model(self.config).model or "")

    @property
    def is_unaware(self) -> bool:
        """Whether it is a daemon that must agree with others whose images it knows nothing of."""
        config = self.config
        is_apart = config.data is not None or algorithm(config.algorithm).has_coordinator
        is_settled = bool(config.model or config.start_from) or config.privacy.is_on
        return self.way == "daemon" and not self.has_met and is_apart and is_settled

    @cached_property
    def traits(self) -> set[str]:
        """The labels that decide which rows of the table of defaults apply.

        The run's way, and the names of its model, the model's family, its algorithm and its loss
        are among them.
        """
        config, kind, chosen = self.config, self.model.kind, algorithm(self.config.algorithm)
        is_own, is_alone = "model" in own_code(config), is_single(self.model.name)
        side = max((min(site.shape[1:]) for site in self.sites), default=0)
        labels = {
            str(place): site.labels
            for place, site in enumerate(self.sites)
            if site.labels or place not in self.small
        }
        sees_all = config.partition == "iid" or chosen.is_pooled or bool(chosen.swapped)
        is_gossip = chosen.tuned_as in ("gossip", "gossip-ind")
        holds = {
            "own images": has_own_images(config),
            "built-in data": not has_own_images(config),
            "over 16 pixels": kind.is_site_model or bool(config.size) or side > SMALL_SIDE,
            "class folders": not why_no_classes(labels),
            "all classes seen": sees_all and len(config.classes) in (0, _DIGITS),
            "named model": config.model is not None,
            "single network": is_alone,
            "built-in GAN": not is_own and not is_alone,
            "own code": is_own,
            "convolutions": kind.has_convolutions,
            "no plain averaging": not chosen.traits.is_tuned,
            "averaging coordinator": chosen.is_federated,
            "peers": bool(chosen.mixed) and not chosen.has_coordinator,
            "alone": not chosen.bundles and not chosen.has_coordinator,
            "partners for all": config.overlay == "complete" and self.nodes != 1,
            "may pair": is_gossip and self._may_pair and not chosen.has_own_draw,
            "pairs": config.exchange.draw == "pairs" and chosen.family == "average",
            "pushes": is_gossip and config.exchange.draw != "pairs" and self._may_pair,
            "over 10 nodes": (is_gossip or config.exchange.draw == "pairs")
            and self.nodes > _FEW_NODES,
            "many nodes": (config.nodes or 0) > _MANY_NODES,
            "sparse codec": config.codec.sparse not in ("auto", "none"),
            "period in passes": config.exchange_epochs is not None or chosen.has_own_period,
            "rounds of four": config.exchange_every == 4,
            "conditional": config.train.conditional,
            "hinge or nonsaturating": config.train.loss in ("hinge", "nonsaturating"),
            "other draw": kind.is_site_model and _has_other_draw(config),
            "early stopping": config.score.patience > 0,
            "score gate": bool(config.robust.score_gate) and "algorithm" not in self.given,
            "joins": "membership.joins" in self.given and config.membership.joins,
            "long run": self._is_long,
            "GPU": kind.is_joint and self._has_gpu,
            "own samples": config.samples != SamplesConfig(),
        }
        names = {self.way, self.model.name, kind.family, chosen.tuned_as, config.train.loss}
        return names | {trait for trait in holds if holds[trait]}

    @property
    def _is_long(self) -> bool:
        """Whether the run is long, or continues one that has had the large batch of such a run."""
        earlier = earlier_config(self.config.start_from)
        if earlier and (earlier.batch_size or 0) >= LONG_BATCH:
            return True
        if self.config.minutes is None:
            return self.config.iterations >= LONG_ITERATIONS
        return self.config.minutes >= LONG_MINUTES * max(1, self.model.kind.side / 64) ** 2

    @property
    def _has_gpu(self) -> bool:
        """Whether it trains on a GPU, and no other machine must take over its batch size."""
        config = self.config
        if self.way == "daemon" and algorithm(config.algorithm).has_coordinator:
            return False
        if config.device != "auto":  # a job may be submitted on a machine without its GPU
            return config.device != "cpu"
        return device_of(msgspec.structs.replace(config, model=self.model.name)) != "cpu"

    @cached_property
    def _sparse_overlay(self) -> Overlay | None:
        """The run's overlay, unless it is the complete one, or preparing the run will refuse it."""
        config = self.config
        if kind_of(config.dataset) == SITES and config.nodes is None and is_family(config.overlay):
            config = msgspec.structs.replace(config, nodes=len(self.sites) or None)
        with suppress(OverlayError):
            return None if config.overlay == "complete" else system_of(config).overlay()
        return None

    @property
    def nodes(self) -> int:
        """The number of nodes that the run begins with."""
        if self.config.nodes is not None:
            return self.config.nodes
        if self._sparse_overlay is not None:
            return len(self._sparse_overlay.nodes)
        return len(self.sites) if kind_of(self.config.dataset) == SITES else _FEW_NODES

    @property
    def _may_pair(self) -> bool:
        """Whether every node can know the whole overlay, and that has no schedule of its own."""
        is_group = self.nodes != 1 and self.nodes <= TABLE_NODES_MAX
        return is_group and not _has_other_draw(self.config)

    def led_by_large_sites(self, are_small: Sequence[bool]) -> Situation:
        """Returns this run with the image shape that it would have without its small sites."""
        small = [place for place, is_small in enumerate(are_small) if is_small]
        large = image_product.surveys_of(self.config, self.data_dir, without=small)[0]
        return replace(self, sites=[site._in_form_of(large) for site in self.sites], small=small)

    def plan_of_large_sites(self) -> str:
        """Returns the `site.plan` that the run would have without its small sites."""
        return image_product.plan_without(
            self.config, self.data_dir, self.small, self.sites[0].shape
        )

    def model_name(self, family: Family) -> str:
        """Returns the name of the family's model for the run's images and sites.

        Raises:
            ConfigError: if the family has no model with room for all sites.
        """
        shapes = [site.shape for site in self.sites] or [self.model.image_shape]
        kind = model_kind(fitting_site_model(shapes, self.config.size)).in_family(family)
        if not kind.slots_max:
            return kind.name
        slots = self._slots()
        if not 0 < slots <= kind.slots_max:
            message = f"a `{family}-` model has no room for so many sites"
            raise ConfigError(message=f"{message} (at most {TRAITS[family].slots_max})", at="nodes")
        return kind.with_slots(slots).name

    def small_model_name(self) -> str | None:
        """Returns the name of the smallest model without a pretrained network that fits."""
        size, shapes = self.config.size, [site.shape for site in self.sites]
        sized = [(shape[0], size or shape[1], size or shape[2]) for shape in shapes]
        return fitting_model(sized) if sized else None

    def _slots(self) -> int:
        """Returns the number of sites for which the generator needs room."""
        if algorithm(self.config.algorithm).is_pooled:
            return 1
        if kind_of(self.config.dataset) == SITES:
            return len(self.sites)
        with suppress(OverlayError):  # preparing the run reports it
            return len(system_of(self.config).overlay().nodes)
        return 1

    def class_names(self) -> list[str] | None:
        """Returns the classes of the user's images, or `None` if preparing the run finds them."""
        config = self.config
        if self.has_met:
            return sorted({name for site in self.sites for name in site.labels})
        if config.data is not None or kind_of(config.dataset) != FOLDER:
            return None
        return image_product.folder_classes(config, self.data_dir)


def has_own_images(config: RunConfig) -> bool:
    """Returns whether a run trains on a user's own images, and not on a public data set."""
    return not is_public(config)


def _has_other_draw(config: RunConfig) -> bool:
    """Whether gossip partners are chosen in some other way than by random pushes.

    That is so if `exchange.draw` names another way, or the overlay has a schedule of partners.
    """
    with suppress(OverlayError):  # preparing the run reports it
        if config.exchange.draw == "auto" and config.overlay != "complete":
            return schedule_of(system_of(config).overlay(), config.seed) is not None
    return config.exchange.draw not in ("auto", "push")
