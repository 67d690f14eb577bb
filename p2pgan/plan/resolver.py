"""Turns what the user gave, and what the images are, into settings with a reason for each.

Every command and Python call that starts a run gets its defaults from `resolve`, which applies the
rows of `defaults.TABLE`. Private runs have their own few defaults, which are below.
"""

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Final

from p2pgan import image_product
from p2pgan.config.image_form import SQUARE
from p2pgan.config.model_kind import TRAITS, model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import EFFICIENTNET, RANDOM
from p2pgan.config.toml import value_of, with_settings
from p2pgan.data.datasets import OWN, SITES, kind_of
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.gan.models import fitting_site_model, is_single, model
from p2pgan.gan.scoring import dino, efficientnet, hub, resnet
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan import compatibility
from p2pgan.plan.compatibility import Conflict
from p2pgan.plan.components import Choices, Clock
from p2pgan.plan.defaults import DIGITS, JOINT_ROW, KEYS, TABLE, Found
from p2pgan.plan.facts import check_images
from p2pgan.plan.inheritance import (
    check_fits,
    earlier_config,
    header_of_start,
    inherited,
    is_built_in,
    renames_classes,
    with_new_classes,
)
from p2pgan.plan.reading import (
    NoLargeClassError,
    can_stretch,
    check_masks,
    check_possible,
    patient_limit,
    wants_masks,
    with_masks,
)
from p2pgan.plan.situation import SMALL_SIDE, Situation, has_own_images

Fetch = Callable[[hub.HubFile, str], object]
"""Downloads a file of pretrained weights for the named model or scorer, or raises `ConfigError`."""


OF_ONE_MACHINE: Final = {"daemon.threads", "samples.nodes"}
"""The keys that even a run without tuned training settings takes from the table."""

_OF_THE_EXCHANGE: Final = {"exchange.draw", "final"}
"""The keys that DP-SGD takes from it too. They do not affect its ε."""


@dataclass
class Resolved:
    """The settings of a new run, and why the user's open keys got their values."""

    run: Situation
    values: dict[str, Any] = field(default_factory=dict)
    """The defaults, by dotted key."""
    reasons: dict[str, str] = field(default_factory=dict)
    lost_scorer: str = ""
    """Why the run could not take the best scorer."""
    lost_classes: str = ""
    """Why the run does not use the classes of its images, if they are too small."""

    @property
    def config(self) -> RunConfig:
        return self.run.config

    def warnings(self, title: str) -> list[str]:
        """Returns a line each if the run called `title` does without classes or the best scorer."""
        lines = []
        if self.lost_classes:
            lost = f"{title} trains without classes (`site.min_patients`)"
            lines.append(f"warning: {lost}: {self.lost_classes}")
        if self.lost_scorer:
            lost = f"{title} falls back to `score.scorer={RANDOM}`, which is a coarser measure"
            lines.append(f"warning: {lost}: {self.lost_scorer}")
        return lines

    @property
    def notes(self) -> list[str]:
        """A line on the settings that keep nodes from meeting in pairs, if they otherwise would."""
        config = self.config
        if config.defaults == "plain" or "pushes" not in self.run.traits:
            return []
        paired = with_settings(config, {"exchange.draw": "pairs"})
        keys = {one.key for one in _new_conflicts(config, paired)}
        if config.membership.views == "partial":
            keys.add("membership.views")
        is_chosen = not keys and "exchange.draw" in self.run.given and config.robust.guard
        keys = {"exchange.draw"} if is_chosen else keys - {"exchange.draw"}
        if not (names := ", ".join(f"`{key}`" for key in sorted(keys))):
            return []
        return [f"note: because of {names}, nodes do not exchange their networks in pairs"]

    def open(self, values: Mapping[str, Any]) -> dict[str, Any]:
        """Returns those of `values` whose keys neither the user nor an earlier default has set."""
        taken = {*self.run.given, *self.values}
        return {key: value for key, value in values.items() if key not in taken}

    def take(self, values: Mapping[str, Any], why: str) -> None:
        """Sets those of `values` whose keys are open."""
        self.override(self.open(values), why)

    def override(self, values: Mapping[str, Any], why: str) -> None:
        """Sets `values`, whatever their keys have had."""
        self.run = replace(self.run, config=with_settings(self.config, values))
        self.values |= values
        self.reasons |= dict.fromkeys(values, why)


def resolve(run: Situation, fetch: Fetch | None = None) -> Resolved:
    """Returns the settings of a new run, with tuned defaults for the keys that the user left unset.

    Args:
        run: the user's settings. Their images are surveyed, unless it has `sites` already.
        fetch: gets the pretrained weights that the defaults need; `None` takes them for granted.
    Raises:
        P2PGanError: if the model, the algorithm or the images do not exist, or if the run cannot
            have the default model.
    """
    resolved = Resolved(replace(run, given=_settled_keys(run.config, run.given)))
    check_fits(run.config, run.given)
    resolved.take(_of_start(run), "the checkpoint of `--from` has it")
    if has_masks := wants_masks(resolved.config):
        _check_masks_wanted(resolved)
    if run.config.defaults == "plain":
        _add_classes(resolved)
        _keep_limit(resolved)
        return resolved
    if not run.sites and run.config.virtual.train == "networks" and has_own_images(run.config):
        resolved.run = replace(
            resolved.run,
            sites=image_product.surveys_of(
                with_settings(run.config, {"masks": has_masks}), run.data_dir
            ),
        )
    _add_classes(resolved)
    if has_masks:
        _take_masks(resolved, fetch)
    if run.small and (plan := run.plan_of_large_sites()):
        resolved.take({"site.plan": plan}, "small sites follow the others")
    is_settled = run.config.classes or not resolved.open({"train.conditional": True})
    if resolved.run.sites and not (is_settled or is_single(run.config.model)):
        image_product.check_folders(run.config, resolved.run.sites, run.data_dir)
    if run.config.privacy.is_on:
        _take_private(resolved, fetch)
    elif run.config.md.asynchronous:
        _take_asynchronous(resolved, fetch)
    if resolved.run.sites or run.config.dataset == OWN:
        _take_form(resolved, is_unaware=run.is_unaware)
    is_tuned = not _is_untuned(resolved.config) or is_single(resolved.config.model)
    is_dp_sgd = run.config.privacy.is_on and not resolved.run.model.kind.traits.is_private
    untuned = OF_ONE_MACHINE | _OF_THE_EXCHANGE if is_dp_sgd else OF_ONE_MACHINE
    for row in TABLE:
        traits = resolved.run.traits
        if not traits.issuperset(row.when) or not traits.isdisjoint(row.unless):
            continue
        if is_tuned or row.values.keys() <= untuned:
            _apply(resolved, row.values, row.why, fetch)
    _keep_limit(resolved)
    # Without pooling, a small site stops the run. Daemons that have met have allowed for theirs.
    if run.config.site._pools and resolved.run.sites[1:] and not (run.small or run.has_met):
        are_small = image_product.small_sites(resolved.config)
        if any(are_small) and not all(are_small):
            surveyed = replace(run, sites=resolved.run.sites)
            return resolve(surveyed.led_by_large_sites(are_small), fetch)
    if why := _why_no_large_class(resolved):
        sites = [site._replace(labels=Counter()) for site in resolved.run.sites]
        resolved = resolve(replace(run, sites=sites), fetch)
        resolved.lost_classes = resolved.reasons["train.conditional"] = why
    return resolved


def _check_masks_wanted(resolved: Resolved) -> None:
    """Raises `ConfigError` if a run that asks for masks cannot have them, or turns them off."""
    run, config = resolved.run, resolved.config
    check_possible(config)
    if "masks" in run.given and not config.masks:
        message = "`masks` is off, but a `mask_` setting, the model or `--from` asks for masks"
        raise ConfigError(message=message, at="masks", hint="leave out one of them")
    about = header_of_start(config)
    if about and not model_kind(about.model).mask_labels:
        message = f"cannot generate masks: the checkpoint's model, `{about.model}`, makes none"
        raise ConfigError(message=message, at="--masks, --from", hint="leave out one of the two")


def _take_masks(resolved: Resolved, fetch: Fetch | None) -> None:
    """Takes the labels of all sites' masks, and their model, which has no fallback."""
    run = resolved.run
    resolved.take({"masks": True}, "the labels or the model ask for masks")
    marks = {mark for site in run.sites for mark in site.mask_marks}
    if not (marks or run.has_met):
        marks = image_product.mask_marks_of(resolved.config, run.data_dir)
    if not (
        labels := [*run.config.mask_labels]
        or image_product.agreed_labels(marks, run.config._mask_meaning)
    ):
        why = "all masks are empty" if run.sites else "this node knows no site's masks"
        if run.has_met:
            why = "the nodes have told no usable values, or their run has begun without masks"
        raise ConfigError(
            message=f"cannot tell the labels of the masks, as {why}",
            at="mask_labels",
            hint="list the values of all sites' masks, as in `--set mask_labels=1,2`",
        )
    resolved.take({"mask_labels": labels}, "the values in the sites' masks")
    if not (name := run.config.model):
        if not run.sites:
            message = "cannot choose a model for masks, as this node knows no site's images"
            hint = "name the model that the other nodes have, such as `joint-64`"
            raise ConfigError(message=message, at="model", hint=hint)
        least = (1, *[TRAITS["joint"].side_min] * 2)
        shapes = [least, *(site.shape for site in run.sites)]
        name = model_kind(fitting_site_model(shapes, run.config.size)).in_family("joint").name
    config = with_masks(with_settings(resolved.config, {"model": name, "mask_labels": labels}))
    check_masks(config)
    _fetch_weights(config, {"model": config.model}, fetch)
    if config.model != run.config.model:  # a named model gets the labels too
        resolved.run = replace(resolved.run, config=config)
        resolved.values["model"] = config.model
        resolved.reasons["model"] = "it makes masks with these labels"


def _take_form(resolved: Resolved, *, is_unaware: bool) -> None:
    """Takes the settings by which images stay whole, and samples get their form."""
    config, sites = resolved.config, resolved.run.sites
    if config.site.fit == "crop":
        # A network that makes no images cannot show the borders.
        fit = "pad" if is_single(config.model) else "auto"
        resolved.take({"site.fit": fit}, "nothing is cropped away")
    are_alike = not is_unaware or config.site.window != "auto" or config.site.plan
    if (
        sites
        and sites[0].units
        and are_alike
        and not (config.site.units or is_single(config.model))
    ):
        resolved.take({"site.units": sites[0].units}, "your images have them")
    if config.site.aspect or not can_stretch(config):
        return
    if resolved.config.site.fit == "crop":
        aspect, why = SQUARE, "`site.fit=crop` makes images square"
    elif is_unaware or not sites:
        aspect, why = SQUARE, "this node does not know the other sites' images"
    elif config.privacy.is_on and "size" not in config.privacy.from_images:
        aspect, why = SQUARE, "this private run takes no size from the images"
    else:
        aspect, why = sites[0].aspect, "the proportions of the median image"
    resolved.take({"site.aspect": aspect}, why)


def _keep_limit(resolved: Resolved) -> None:
    """Makes `site.min_patients` hold if the user has set it."""
    config = resolved.config
    is_meant = "site.min_patients" in resolved.run.given
    if is_meant and patient_limit(config) < config.site.min_patients:
        resolved.take({"site.small_groups": "omit"}, "the limit on patients holds for this model")


def _why_no_large_class(resolved: Resolved) -> str:
    """Returns why the classes that a run has taken unasked would leave a site no images, or "".

    Only reading the images tells their patients. Daemons that have met have settled it already.
    """
    run = resolved.run
    is_unasked = resolved.values.get("train.conditional") and "classes" not in run.given
    if is_unasked and run.sites and not (run.has_met or run.config.start_from):
        with suppress(P2PGanError):  # starting the run reports it
            try:
                if patient_limit(run.config) > 1:
                    check_images(run.config, run.data_dir)
            except NoLargeClassError as error:
                return error.message
    return ""


def _settled_keys(config: RunConfig, given: Collection[str]) -> set[str]:
    """Returns the keys that the user has set, and those that these settings leave no choice for."""
    keys = {*given, *(key for key in KEYS if value_of(config, key) != value_of(RunConfig(), key))}
    if config.train.optimizer == "sgd":
        keys |= {"train.beta1", "train.beta2"}
    if config.train.learning_rate is not None:
        keys |= {"train.learning_rate_g", "train.learning_rate_d"}
    return keys


def _apply(resolved: Resolved, row: Mapping[str, Any], why: str, fetch: Fetch | None) -> None:
    """Takes a row's values, unless the run cannot have them.

    Raises:
        ConfigError: if it cannot have the row's model. Only the user may choose a weaker one.
    """
    values = resolved.open(row)
    try:
        values = {
            key: value.find(resolved.run) if isinstance(value, Found) else value
            for key, value in values.items()
        }
        values = {key: value for key, value in values.items() if value not in (None, [])}
        changed = with_settings(resolved.config, values)
        has_its_loss = row.get("train.loss", changed.train.loss) == changed.train.loss
        if not (values and has_its_loss):
            return
        _check_conflicts(resolved.config, changed)
        _fetch_weights(resolved.config, values, fetch)
    except ConfigError as error:
        if model_kind(name := str(values.get("model"))).is_joint:
            raise _without_default_model(resolved.run, name, error) from None
        if "score.scorer" in values:
            resolved.lost_scorer = resolved.lost_scorer or str(error)
    else:
        resolved.take(values, why)


def _without_default_model(run: Situation, name: str, cause: ConfigError) -> ConfigError:
    """Returns the error for a run that cannot have the model `name`, with a plain one to name."""
    remedy = cause.hint or "leave out that setting"
    with suppress(ConfigError):  # no plain model fits every size
        plain = run.small_model_name()
        remedy += f"; or name a plain model, which makes less realistic images: `--model {plain}`"
    what = cause.changed(at="", hint="")
    return ConfigError(
        message=f"this run cannot have `{name}`, the default model for its images: {what}",
        at=cause.at,
        hint=remedy,
    )


def fetch_model_weights(config: RunConfig, fetch: Fetch | None = None) -> None:
    """Gets the frozen networks that a run of a pretrained model needs, or raises `ConfigError`."""
    needs_dino = image_product.has_critic(config) and not wants_masks(
        config
    )  # the model may lack its labels yet
    for weights in (resnet.WEIGHTS, *([dino.WEIGHTS] if needs_dino else [])):
        (fetch or hub.fetched)(weights, config.model or "")


def _fetch_weights(config: RunConfig, values: Mapping[str, Any], fetch: Fetch | None) -> None:
    """Gets the pretrained weights of the model and scorer in `values`, or raises `ConfigError`."""
    if fetch is not None and model_kind(values.get("model")).is_pretrained:
        fetch_model_weights(with_settings(config, values), fetch)
    if fetch is not None and values.get("score.scorer") == EFFICIENTNET:
        fetch(efficientnet.WEIGHTS, EFFICIENTNET)


def _check_conflicts(config: RunConfig, changed: RunConfig) -> None:
    """Raises `ConfigError` for the first conflict that `changed` has and `config` has not."""
    run = Choices(changed, algorithm(changed.algorithm), _clock(changed))
    try:
        compatibility.refuse(_new_conflicts(config, changed), run)
    except ConfigError as error:  # its hint is for those who have named the model
        raise error.changed(hint="") from None


def _take_asynchronous(resolved: Resolved, fetch: Fetch | None) -> None:
    """Takes the model of asynchronous MD-GAN, for which only the `joint-` models are tuned."""
    if resolved.run.traits.issuperset(JOINT_ROW.when):
        _apply(resolved, JOINT_ROW.values, JOINT_ROW.why, fetch)
    if small := resolved.run.small_model_name():
        resolved.take({"model": small}, "it fits your images")


def _take_private(resolved: Resolved, fetch: Fetch | None) -> None:
    """Takes the defaults of a private run, and notes which of them came from the images."""
    config, sites, before = resolved.config, resolved.run.sites, {*resolved.values}
    if config.privacy.epsilon:
        values = _for_mixture(resolved)
        try:
            _fetch_weights(resolved.config, values, fetch)
        except ConfigError as error:  # only the scorer is pretrained
            resolved.lost_scorer = str(error)
            resolved.take({"score.scorer": RANDOM}, "it needs no pretrained weights")
        resolved.take(values, "the best model under differential privacy")
    if resolved.config.model is None:
        is_photographs = config.dataset == "cifar10" and not has_own_images(config)
        name = "cnn-cifar10-small" if is_photographs else resolved.run.small_model_name()
        resolved.take({"model": name} if name else {}, "DP-SGD can train it")
    taken, choices = resolved.values.keys() - before, []
    if sites and "model" in taken and not config.size:
        choices.append("size")
    if sites and "model" in taken and config.site.color == "auto":
        choices.append("color")
    if sites and not config.classes and taken & {"train.conditional", "classes"}:
        choices.append("classes")
    if choices:
        resolved.take({"privacy.from_images": choices}, "these choices depend on your images")


def _for_mixture(resolved: Resolved) -> dict[str, Any]:
    """Returns the defaults for a run with a target ε, which train a mixture model instead of a GAN.

    The result is empty if the keys that the user set only make sense for a GAN, which is then
    trained by DP-SGD.
    """
    run, config, is_own = resolved.run, resolved.config, has_own_images(resolved.config)
    of_gans = ("model", "batch_size", "privacy.clip", "train.", "exchange_epochs", "virtual.train")
    chosen = [key for key in run.given if value_of(config, key) != value_of(RunConfig(), key)]
    is_for_gan = any(key.startswith(of_gans) and key != "train.conditional" for key in chosen)
    name = config.model or ""
    if not model_kind(name).is_fitted and not is_for_gan:
        name = run.model_name("mixture")
    if not model_kind(name).is_fitted:
        return {}
    values = {
        "model": name,
        "algorithm": "gossip-sites",
        "exchange_every": 1,
        "score.times": 1,
        "iterations": 1,
        "train.conditional": not is_own or bool(config.classes) or "class folders" in run.traits,
    }
    if config.exchange_epochs is not None:
        del values["exchange_every"]
    if is_own and (config.size or model_kind(name).side > SMALL_SIDE):
        values |= {"score.scorer": EFFICIENTNET, "score.samples": 256}
    if not run.sites or kind_of(config.dataset) == SITES:
        values["score.all_sites"] = bool(run.sites)
    values = resolved.open(values)
    changed = with_settings(config, values)
    # Own images have no other private default, so a conflict is left for the checks to report.
    if _conflicts(changed) and not is_own:
        return {}
    # Averaging spreads each site's statistics to all nodes.
    if algorithm(changed.algorithm).bundles:
        values["final"] = "average"
    if changed.train.conditional and not config.classes:
        names = run.class_names() if is_own else list(DIGITS)
        values |= {"classes": names} if names else {}
    return values


def _is_untuned(config: RunConfig) -> bool:
    is_stale = config.md.asynchronous and not model_kind(config.model).is_joint
    return config.privacy.is_on or is_stale or config.virtual.train != "networks"


def _clock(config: RunConfig) -> Clock | None:
    return "daemons" if config.membership.views == "partial" else None


def _conflicts(config: RunConfig) -> list[Conflict]:
    """Returns the conflicts between settings that hold however the nodes are run."""
    return compatibility.conflicts(config, _clock(config), algorithm(config.algorithm))


def _new_conflicts(config: RunConfig, changed: RunConfig) -> list[Conflict]:
    """Returns the conflicts that `changed` has and `config` has not."""
    found = _conflicts(changed)
    known = _conflicts(config) if found else []
    return [one for one in found if one not in known]


def _of_start(run: Situation) -> dict[str, Any]:
    """Returns the `model` of the checkpoint `start_from`, and the settings that go with it.

    Without any stored settings, those for classes are inferred from the networks' layout. The
    result is empty unless the model is a built-in one.
    """
    config, about = run.config, header_of_start(run.config)
    if about is None or config.model not in (None, about.model, about.model.partition("-masks")[0]):
        return {}
    if not is_built_in(about):
        return {}
    pair, values = model(about.model), dict[str, Any](model=about.model)
    withdrawn = {*(about.withdrawn_slots or ())}
    if earlier := earlier_config(config.start_from):
        values |= inherited(earlier, config, run.given)
        if not has_own_images(config):
            values = {key: value for key, value in values.items() if not key.startswith("site.")}
        if earlier.mask_labels:
            values["masks"] = True
        if run.is_unaware and earlier.site.aspect:
            values["site.aspect"] = earlier.site.aspect
        withdrawn.update(earlier.withdrawn_slots)
    elif about.layout != pair.digest() and not is_single(about.model):
        values["train.conditional"] = True
        if not has_own_images(config):
            values["classes"] = list(DIGITS)
    elif not pair.classes:
        values["train.conditional"] = False
    # Only weights that all sites share remember a slot that was erased.
    if withdrawn and not pair.kind.slots:
        values["withdrawn_slots"] = sorted(withdrawn)
    return values


def _add_classes(resolved: Resolved) -> None:
    """Gives the classes of the checkpoint `start_from` their labels, and new ones the next."""
    run, config = resolved.run, resolved.config
    earlier = earlier_config(config.start_from)
    if not (earlier and earlier.train.conditional and earlier.classes and config.train.conditional):
        return
    found = [*config.classes]
    if "classes" in resolved.values:
        is_one_of_several = run.is_unaware and run.nodes > 1
        names = {name for site in run.sites for name in site.labels}
        found = [] if is_one_of_several else sorted(names)
    elif renames_classes(config, earlier.classes, found):
        return
    classes = with_new_classes(config, earlier.classes, found)
    resolved.override({"classes": classes}, "those of `--from` come first, and then any new ones")
