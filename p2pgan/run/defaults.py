"""The best known settings, for the keys that the user of a new run does not set.

`RunConfig` has the plain defaults, on which stored runs, recipes and handshakes depend. The rows of
`TABLE` override them before a run begins, and `run.toml` stores the result.
`docs/reference/defaults.md` is generated from the table.
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple

from p2pgan.config._model_kind import TRAITS, model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import DINO
from p2pgan.config.toml import (
    RUN_TABLE,
    config_from,
    flat,
    merge,
    nested,
    own_code,
    read_tables,
    to_tables,
    value_of,
)
from p2pgan.data.datasets import DATASETS, FOLDER, SITES, folder_at, kind_of
from p2pgan.data.examples import Examples
from p2pgan.data.folder import class_names
from p2pgan.data.images import sources
from p2pgan.data.images._plan import why_no_classes
from p2pgan.data.images.sources import Survey
from p2pgan.data.own import site_places
from p2pgan.errors import OverlayError
from p2pgan.gan.checkpoint import about_of
from p2pgan.gan.models import (
    BUILT_IN,
    RESIDUAL,
    fitting_model,
    fitting_site_model,
    is_single,
    model,
)
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.schedules import schedule_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.run import compatibility
from p2pgan.run.components import Clock
from p2pgan.run.images import _reading, held_images
from p2pgan.run.prepare import with_model
from p2pgan.run.systems import System, system_of
from p2pgan.types import NETS

Shell = Literal["all nodes", "one node"]
"""Whether a command starts all nodes of a run (`simulate`, `up`) or only one (`node start`)."""


DIGITS: Final = tuple("0123456789")
"""The class names of a built-in data set, for models that have no class outputs by default."""

GAMMA: Final = 0.1
"""Weight of the penalties R1 and R2 at 28 x 28; it grows with the number of pixels."""

_ITERATIONS_PER_PART: Final = 32
"""A message holds all sites' parts, so the period grows with them to keep the traffic level."""

_ROUNDS_PER_PART: Final = 4
"""In a rotation, the swaps take most of the traffic, so all parts are sent more rarely."""

_WHOLE_SWAPS: Final = {"swap.kept": 0.0, "swap.moments": "stay"}

_MANY_NODES: Final = 20
"""With more nodes, pairwise averaging mixes too slowly at the default `exchange_every`."""


def _adam(loss: str, rate_g: float, rate_d: float, beta1: float) -> dict[str, Any]:
    rates = {"train.learning_rate_g": rate_g, "train.learning_rate_d": rate_d}
    return {"train.loss": loss, **rates, "train.beta1": beta1, "train.beta2": 0.99}


OPTIMISERS: Final[Mapping[str, Mapping[str, Any]]] = {
    "parts": _adam("hinge", 2e-3, 2e-3, 0.0),
    "site model": _adam("hinge", 1e-3, 2e-3, 0.0),
    "mlp-digits": _adam("hinge", 3e-3, 3e-3, 0.0),
    "mlp-mnist-small": _adam("hinge", 4e-3, 4e-3, 0.0),
    "mlp-mnist": _adam("hinge", 2e-3, 2e-3, 0.0),
    "cnn-cifar10-small": _adam("nonsaturating", 4e-3, 2e-3, 0.5),
    "cnn-mnist-small": _adam("nonsaturating", 8e-3, 4e-3, 0.0),
    **{
        name: _adam("relativistic", rate, rate, 0.0)
        for name, (_, side, _) in RESIDUAL.items()
        for rate in [3e-3 if side == 28 else 2e-3 if side == 32 else 4e-4]
    },
}
"""The tuned loss and Adam settings of each model. Other models keep those of the thesis."""

SINGLE: Final = {"train.beta1": 0.9, "score.samples": 10_000}
"""The defaults for a single (non-GAN) network."""


class Found(NamedTuple):
    """A placeholder in the table of defaults, for a value that is computed for each run.

    `text` describes that value in the documentation.
    """

    text: str


_SITE_MODEL: Final = Found("`projected-SIDE`, with `-gray` if no site has color")
_PARTS_MODEL: Final = Found(
    f"`parts-SIDE-deep-xSITES` for up to {TRAITS['parts'].slots_max} sites, or `-gray-xSITES`"
)
_PARTS_PERIOD: Final = Found(f"{_ITERATIONS_PER_PART} for each site")
_PUSH_PERIOD: Final = Found(f"{_ROUNDS_PER_PART} for each site")
_SMALL_MODEL: Final = Found("the smallest `res-` model that fits the images, or `mlp-digits`")
_CLASSES: Final = Found("the names in the data")
_PENALTY: Final = Found(f"{GAMMA} up to 28 x 28, and in proportion to the pixels above")


class _Row(NamedTuple):
    """Default `values` for the runs that have all traits in `when` and none in `unless`.

    A trait is a label such as "own images" or "many nodes"; `_traits` computes them.
    """

    when: tuple[str, ...]
    values: Mapping[str, Any]
    unless: tuple[str, ...] = ()


# fmt: off
TABLE: Final = (
    _Row(("own images", "over 16 pixels", "revision 5", "gossip-swap"),
        {"model": _PARTS_MODEL, **_WHOLE_SWAPS}, unless=("joins", "named model")),
    _Row(("own images", "over 16 pixels", "revision 5"),
        {"model": _PARTS_MODEL, "algorithm": "gossip-sites"}, unless=("joins", "named model")),
    _Row(("own images", "over 16 pixels"), {"model": _SITE_MODEL}),
    _Row(("own images",), {"model": _SMALL_MODEL}),
    _Row(("site model",), {"algorithm": "gossip-sites"}),
    _Row(("site model",), {"batch_size": 6}),
    _Row(("gossip-sites", "parts"), {"exchange_every": _PARTS_PERIOD},
        unless=("period in passes",)),
    _Row(("gossip-sites", "parts"), {"exchange.draw": "push", "exchange.fanout": 1},
        unless=("other draw",)),
    _Row(("gossip-swap", "parts"), _WHOLE_SWAPS),
    _Row(("gossip-swap", "parts"), {"codec.format": "int8", "swap.average_every": _PUSH_PERIOD}),
    _Row(("gossip-swap", "parts"), {"exchange_every": 32}, unless=("period in passes",)),
    _Row(("gossip-swap", "parts"), {"exchange.draw": "push", "exchange.fanout": 1},
        unless=("other draw",)),
    _Row(("gossip-swap", "parts"), {"final": "average"}, unless=("early stopping", "joins")),
    _Row(("gossip-sites", "site model"), {"exchange_every": 32}, unless=("period in passes",)),
    _Row(("gossip-sites",), {"codec.format": "int8"}),
    _Row(("gossip-sites",), {"exchange.draw": "push", "exchange.fanout": 2},
        unless=("other draw",)),
    _Row(("gossip-sites",), {"final": "average"}, unless=("early stopping", "joins")),
    _Row(("gossip", "built-in GAN", "built-in data", "many nodes"), {"exchange_every": 5},
        unless=("period in passes",)),
    *(_Row((name,), values) for name, values in OPTIMISERS.items()),
    _Row(("mlp-digits", "no plain averaging"), _adam("nonsaturating", 3e-3, 3e-3, 0.0)),
    _Row(("relativistic", "built-in GAN"), {"train.gradient_penalty": _PENALTY}),
    _Row(("built-in GAN",), System.best_settings, unless=("averaging coordinator",)),
    _Row(("built-in GAN", "built-in data", "all classes seen"), {"train.conditional": True}),
    _Row(("site model", "class folders"), {"train.conditional": True}),
    _Row(("built-in GAN", "conditional"), {"classes": _CLASSES}),
    _Row(("built-in GAN", "built-in data", "all classes seen", "hinge or nonsaturating"),
        {"train.projection": True}),
    _Row(("built-in GAN", "convolutions"), {"train.precision": "bfloat16"}),
    _Row(("own images", "over 16 pixels"),
        {"score.scorer": DINO, "score.samples": 256}, unless=("single network",)),
    _Row(("own images", "over 16 pixels"), {"score.times": 4},
        unless=("single network", "early stopping")),
    _Row(("own images",), {"score.all_sites": True}, unless=("single network",)),
    _Row(("single network",), SINGLE),
    # The norms of a user's layers follow the scale of the data, so no limit is safe.
    _Row(("single network", "own code"), {"gate.norm": 0.0}),
)
"""The defaults, in order: the first row that sets a key wins. A row is skipped if it names another
loss than the run's, or if `compatibility` would reject the run because of it."""
# fmt: on

KEYS: Final = tuple(dict.fromkeys(key for row in TABLE for key in row.values))
"""The keys that this module may set."""

_PAIRED: Final = (
    *("algorithm", "codec.format", "final", "exchange_every", "score.scorer"),
    *("train.conditional", "train.projection"),
)
"""Keys whose new defaults would keep a node from connecting to one of the previous release."""


def best_settings(
    config: RunConfig, given: Collection[str], shell: Shell, data_dir: Path
) -> dict[str, Any]:
    """Returns tuned default values, by dotted key, for the settings that the user left unset.

    Args:
        config: the user's configuration.
        given: the keys that the user has set.
        shell: whether the command starts all nodes of the run or only one.
        data_dir: the folder of the data sets.
    Raises:
        P2PGanError: if the model, the algorithm or the images do not exist.
    """
    given = {*given, *(key for key in KEYS if value_of(config, key) != value_of(RunConfig(), key))}
    if config.train.optimizer == "sgd":
        given |= {"train.beta1", "train.beta2"}
    if config.train.learning_rate is not None:
        given |= {"train.learning_rate_g", "train.learning_rate_d"}
    best = {key: value for key, value in _of_start(config).items() if key not in given}
    config = with_settings(config, best)
    if config.defaults == "best" and config.privacy.is_on:
        best |= _for_privacy(config, given, shell, data_dir)
    if config.defaults == "plain" or (_is_untuned(config) and not is_single(config.model)):
        return best
    sites, held = _surveys(config, data_dir), _held_back(config, shell)
    if (kind := model_kind(best.get("model"))).has_parts:  # `start_from` may have had other sites
        best["model"] = kind.with_slots(min(_slots(config, sites), kind.slots_max)).name
        config = with_settings(config, {"model": best["model"]})
    fixed = {"joins"} if "membership.joins" in given and config.membership.joins else set()
    traits = _traits(config, sites) | fixed
    for row in TABLE:
        if not traits.issuperset(row.when) or not traits.isdisjoint(row.unless):
            continue
        values = {key: value for key, value in row.values.items() if key not in {*given, *best}}
        is_same = {key for key in values if values[key] == value_of(config, key)}
        if values.get("model") in held or held & values.keys() - is_same - {"train.beta1"}:
            continue
        values = {
            key: _resolved(value, config, sites, data_dir) if isinstance(value, Found) else value
            for key, value in values.items()
            if key not in held
        }
        values = {key: value for key, value in values.items() if value not in (None, [])}
        changed = with_settings(config, values)
        has_its_loss = row.values.get("train.loss", changed.train.loss) == changed.train.loss
        if values and has_its_loss and _conflicts(changed) <= _conflicts(config):
            config, best, traits = changed, best | values, _traits(changed, sites) | fixed
    return best


def _against_parts(config: RunConfig, best: Mapping[str, Any], data_dir: Path) -> list[str]:
    """Returns the keys whose values have kept a `parts-` model out of a run's defaults `best`."""
    if config.model is not None or model_kind(best.get("model")).has_parts or config.start_from:
        return []
    if config.defaults == "plain" or _is_untuned(config) or is_built_in(config):
        return []
    sites = _surveys(config, data_dir)
    if not (sites and _traits(config, sites) >= {"over 16 pixels", "revision 5"}):
        return []
    wanted = {"model": _fitting_parts(config, sites)}
    if config.algorithm == RunConfig().algorithm:
        wanted["algorithm"] = best.get("algorithm", "gossip-sites")
    if wanted["model"] is None:
        return []
    keys = {key for _, key in _conflicts(with_settings(config, wanted)) - _conflicts(config)}
    return [] if "algorithm" in keys else sorted(keys)  # another algorithm is a choice of model


def _for_privacy(
    config: RunConfig, given: Collection[str], shell: Shell, data_dir: Path
) -> dict[str, Any]:
    """Returns the defaults of a private run, with a note of which ones came from the images."""
    sites = [] if is_built_in(config) else _surveys(config, data_dir)
    values: dict[str, Any] = {}
    if shell == "all nodes" and config.privacy.epsilon:
        values = _for_mixture(config, given, sites, data_dir)
    if not values and config.model is None:
        values = _for_dp_sgd(config, sites, data_dir)
    choices = []
    if sites and "model" in values and not config.size:
        choices.append("size")
    if sites and "model" in values and config.site.color == "auto":
        choices.append("color")
    if sites and not config.classes and values.keys() & {"train.conditional", "classes"}:
        choices.append("classes")
    return values | {"privacy.from_images": choices} if choices else values


def _for_dp_sgd(config: RunConfig, sites: list[Survey], data_dir: Path) -> dict[str, Any]:
    """Returns a model that DP-SGD can train, unless that is so of the data set's usual one."""
    if config.dataset == "cifar10" and is_built_in(config):
        return {"model": "cnn-cifar10-small"}
    name = _resolved(_SMALL_MODEL, config, sites, data_dir)
    return {"model": name} if name else {}


def _for_mixture(
    config: RunConfig, given: Collection[str], sites: list[Survey], data_dir: Path
) -> dict[str, Any]:
    """Returns the defaults for a run with a target ε, which train a mixture model instead of a GAN.

    The result is empty if the keys that the user set (`given`) only make sense for a GAN, which is
    then trained by DP-SGD.
    """
    of_gans = ("model", "batch_size", "privacy.clip", "train.", "exchange_epochs", "virtual.train")
    is_for_gan = any(key.startswith(of_gans) and key != "train.conditional" for key in given)
    name = config.model or ""
    if not model_kind(name).is_fitted and not is_for_gan:
        name = _fitting_mixture(config, sites)
    if not model_kind(name).is_fitted:
        return {}
    has_classes = is_built_in(config) or bool(config.classes)
    values = {
        "model": name,
        "algorithm": "gossip-sites",
        "exchange_every": 1,
        "score.times": 1,
        "iterations": 1,
        "train.conditional": has_classes or "class folders" in _traits(config, sites),
    }
    if config.exchange_epochs is not None:
        del values["exchange_every"]
    if not is_built_in(config) and (config.size or model(name).image_shape[-1] > 16):
        values |= {"score.scorer": DINO, "score.samples": 256}
    if not sites or kind_of(config.dataset) == SITES:
        values["score.all_sites"] = bool(sites)
    values = {key: value for key, value in values.items() if key not in given}
    changed = with_settings(config, values)
    # Own images have no other private default, so a conflict is left for the checks to report.
    if _conflicts(changed) and is_built_in(config):
        return {}
    # Averaging spreads each site's statistics to all nodes.
    if algorithm(changed.algorithm).groups and "final" not in given:
        values["final"] = "average"
    names = (
        changed.train.conditional
        and not config.classes
        and _resolved(_CLASSES, changed, sites, data_dir)
    )
    return values | ({"classes": names} if names else {})


def _fitting_mixture(config: RunConfig, sites: list[Survey]) -> str:
    """Returns the name of the mixture model for a run's images, with a slot for each node."""
    shapes = [site.shape for site in sites] or [model(with_model(config).model or "").image_shape]
    kind = model_kind(fitting_site_model(shapes, config.size))
    return kind.in_family("mixture", _slots(config, sites)).name


def _fitting_parts(config: RunConfig, sites: list[Survey]) -> str | None:
    """Returns the name of the `parts-` model for a run's images, or `None` for too many sites."""
    name = fitting_site_model([site.shape for site in sites], config.size)
    with suppress(OverlayError):  # preparing the run reports it
        name = model_kind(name).in_family("parts", _slots(config, sites)).name
    return name if model_kind(name).has_parts else None


def _slots(config: RunConfig, sites: list[Survey]) -> int:
    """Returns the number of nodes that hold images, for which a generator needs room."""
    if algorithm(config.algorithm).is_pooled:
        return 1
    if kind_of(config.dataset) == SITES:
        return len(sites)
    return len(system_of(config).overlay().nodes)


def with_settings(config: RunConfig, values: Mapping[str, Any]) -> RunConfig:
    """Returns the configuration with new values for some dotted keys."""
    changes = (nested(key, value) for key, value in values.items())
    return config_from(merge(to_tables(config), *changes), at="defaults")


def is_built_in(config: RunConfig) -> bool:
    """Whether a run trains on a public data set, and not on a user's own images."""
    return config.dataset in DATASETS and config.data is None


def _is_untuned(config: RunConfig) -> bool:
    return config.privacy.is_on or config.md.asynchronous or config.virtual.train != "networks"


def _traits(config: RunConfig, sites: list[Survey]) -> set[str]:
    """Returns the labels that describe a run, such as "own images" or "many nodes".

    They decide which rows of the defaults `TABLE` apply. The names of the run's model, algorithm
    and loss are included. `sites` has the image shape and labels of each of the user's data sets.
    """
    name, chosen = with_model(config).model or "", algorithm(config.algorithm)
    is_own, labels = (
        "model" in own_code(config),
        {str(n): one.labels for n, one in enumerate(sites)},
    )
    sees_all = config.partition == "iid" or chosen.is_pooled or bool(chosen.swapped)
    sides = [min(site.shape[1:]) for site in sites]
    holds = {
        "own images": not is_built_in(config),
        "built-in data": is_built_in(config),
        "over 16 pixels": model_kind(name).is_site_model
        or bool(config.size)
        or max(sides, default=0) > 16,
        "class folders": not why_no_classes(labels),
        "all classes seen": sees_all and len(config.classes) in (0, len(DIGITS)),
        "site model": model_kind(name).is_site_model,
        "parts": model_kind(name).has_parts,
        "named model": config.model is not None,
        "revision 5": config.revision > 4,
        "single network": is_single(name),
        "built-in GAN": not is_own and not is_single(name),
        "own code": is_own,
        "convolutions": model_kind(name).has_convolutions,
        "no plain averaging": not chosen.traits.is_tuned,
        "averaging coordinator": chosen.is_federated,
        "many nodes": (config.nodes or 0) > _MANY_NODES,
        "period in passes": config.exchange_epochs is not None,
        "conditional": config.train.conditional,
        "hinge or nonsaturating": config.train.loss in ("hinge", "nonsaturating"),
        "other draw": chosen.name in ("gossip-sites", "gossip-swap") and _has_other_draw(config),
        "early stopping": config.score.patience > 0,
    }
    return {name, chosen.name, config.train.loss, *(trait for trait in holds if holds[trait])}


def _has_other_draw(config: RunConfig) -> bool:
    """Whether gossip partners are chosen in some other way than by random pushes.

    That is so if `exchange.draw` names another way, or the overlay has a schedule of partners.
    """
    with suppress(OverlayError):  # preparing the run reports it
        if config.exchange.draw == "auto" and config.overlay != "complete":
            return schedule_of(system_of(config).overlay(), config.seed) is not None
    return config.exchange.draw not in ("auto", "push")


def _resolved(value: Found, config: RunConfig, sites: list[Survey], data_dir: Path) -> Any:
    """Computes the default that the placeholder `value` stands for, from the run and its images.

    Returns `None` or an empty list if the setting should stay unset.
    """
    shapes, pair = [site.shape for site in sites], model(with_model(config).model or "")
    if value == _PENALTY:
        return round(GAMMA * max(1, pair.image_shape[1] / 28) ** 2, 1)
    if value == _PARTS_MODEL:
        return _fitting_parts(config, sites)
    if value == _PARTS_PERIOD:
        return _ITERATIONS_PER_PART * pair.sites[1]
    if value == _PUSH_PERIOD:
        return _ROUNDS_PER_PART * pair.sites[1]
    if value == _SITE_MODEL:
        return fitting_site_model(shapes, config.size)
    if value == _SMALL_MODEL:
        sized = [(shape[0], config.size or shape[1], config.size or shape[2]) for shape in shapes]
        return fitting_model(sized) if sized else None
    if config.data is None and kind_of(config.dataset) == FOLDER:
        with _reading(config):
            return class_names(folder_at(config.dataset.partition(":")[2], data_dir))
    return list(DIGITS) if is_built_in(config) and not pair.classes else None


def _conflicts(config: RunConfig) -> set[tuple[int, str]]:
    """Returns the conflicts between settings that hold however the nodes are run.

    Each is the index of a rule in `compatibility.ROWS`, with the key that it rejects.
    """
    clock: Clock | None = "daemons" if config.membership.views == "partial" else None
    return compatibility.conflicts(config, clock, algorithm(config.algorithm))


def _held_back(config: RunConfig, shell: Shell) -> set[object]:
    """Returns the keys and models whose tuned defaults `p2pgan node start` must not apply.

    Without them, the node can still connect to a node of the previous release that was given the
    same options. The set is empty if one command starts all nodes.
    """
    chosen = algorithm(config.algorithm)
    if shell == "all nodes":
        return set()
    if chosen.name == "gossip-sites" or model_kind(config.model).is_site_model:
        # Conditional training would reveal the class names, and a last step blocks late joins.
        # Nodes of version 0.2.0 have the plain batch size and period.
        if model_kind(config.model).has_parts:
            return {"train.conditional"}
        return {"train.conditional", "final", "batch_size", "exchange_every", _PARTS_MODEL}
    if is_single(config.model):
        return set()
    if chosen.has_coordinator:  # its handshake holds all settings
        return {*KEYS}
    held: set[object] = {*_PAIRED, _PARTS_MODEL, _SITE_MODEL}
    if config.data is None and kind_of(config.dataset) == FOLDER:
        held |= {"model", "classes"}
    if not chosen.traits.is_tuned:  # that release chooses neither for these algorithms
        held |= {"model", "train.loss"}
    if any(chosen.moments(net, config) == "travel" for net in NETS):
        held.add("train.beta1")  # with 0, the first moment would not be sent
    return held


def _surveys(config: RunConfig, data_dir: Path) -> list[Survey]:
    """Returns the image shape and class labels of each of the user's readable data sets."""
    kind, path = kind_of(config.dataset), config.dataset.partition(":")[2]
    if (given := held_images(config)) is not None:
        places = [*given.sites.values()]
    elif config.data is not None:
        places = [Path(config.data).expanduser()]
    elif kind == SITES:
        places = [place for _, place in site_places(Path(path).expanduser())]
    else:
        places = [folder_at(path, data_dir)] if kind == FOLDER else []
    images = [place for place in places if not isinstance(place, Examples)]
    with _reading(config):
        return sources._surveys(images)


def _of_start(config: RunConfig) -> dict[str, Any]:
    """Returns the `model` and class settings that match the checkpoint named by `start_from`.

    The class settings come from the `run.toml` of the run that saved the checkpoint, or else are
    inferred from its network layout. The result is empty unless the model is a built-in one.
    """
    path = Path(config.start_from or "").expanduser()
    about = about_of(path) if config.start_from else None
    if about is None or config.model not in (None, about.model):
        return {}
    if about.model not in BUILT_IN and not model_kind(about.model).is_site_model:
        return {}
    pair, values = model(about.model), dict[str, Any](model=about.model)
    run_toml = RunDirectory(path.resolve().parent.parent.parent).run_toml
    if run_toml.is_file() and read_tables(run_toml).get(RUN_TABLE, {}).get("name") == about.run:
        stored = flat(read_tables(run_toml))
        plain = {"classes": [], "train.conditional": False, "train.projection": False}
        values |= {key: stored.get(key, value) for key, value in plain.items()}
    elif about.layout != pair.digest() and not is_single(about.model):
        values["train.conditional"] = True
        if is_built_in(config):
            values["classes"] = list(DIGITS)
    elif not pair.classes:
        values["train.conditional"] = False
    return values
