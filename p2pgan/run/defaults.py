"""The best known settings, for the keys that the user of a new run leaves open.

`RunConfig` has the plain values, which stored runs, recipes and handshakes rest on. These are laid
over it before a run begins, and `run.toml` keeps the result. `docs/results/quality.md` has what
was measured.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any, Final, Literal

from p2pgan.config.run import RunConfig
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
from p2pgan.data.folder import class_names
from p2pgan.data.images.sources import usual_shape
from p2pgan.data.own import site_places
from p2pgan.gan.checkpoint import about_of
from p2pgan.gan.models import BUILT_IN, RESIDUAL, fitting_model, is_single, model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.record.rundir import RunDirectory
from p2pgan.run.images import held_images
from p2pgan.run.prepare import with_model
from p2pgan.run.systems import system_of
from p2pgan.types import NETS

Shell = Literal["all nodes", "one node"]
"""What a command starts: `simulate` and `up` all nodes, `node start` one beside other machines."""


DIGITS: Final = tuple("0123456789")
"""The classes of a public data set, for a model that has no outputs for them."""

GAMMA: Final = 0.1
"""Weight of the penalties R1 and R2 at 28 x 28; it grows with the number of pixels."""


def _adam(loss: str, rate_g: float, rate_d: float, beta1: float) -> dict[str, Any]:
    rates = {"train.learning_rate_g": rate_g, "train.learning_rate_d": rate_d}
    return {"train.loss": loss, **rates, "train.beta1": beta1, "train.beta2": 0.99}


OPTIMISERS: Final[Mapping[str, Mapping[str, Any]]] = {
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
"""A loss, and the rates and moments that go with it; other models keep the thesis's."""

SINGLE: Final = {"train.beta1": 0.9, "score.samples": 10_000}
"""For a single network."""

KEYS: Final = (
    *("model", "classes", "train.conditional", "train.ema", "train.gradient_penalty"),
    *("train.projection", "score.samples", "gate.norm"),
    *OPTIMISERS["mlp-digits"],
)
"""The keys that this module may set."""


def best_settings(
    config: RunConfig, given: Collection[str], shell: Shell, data_dir: Path
) -> dict[str, Any]:
    """The best known values of the keys that are not `given`.

    Raises:
        P2PGanError: for a model, an algorithm or images that are not there.
    """
    given = {*given, *(key for key in KEYS if value_of(config, key) != value_of(RunConfig(), key))}
    if config.train.optimizer == "sgd":
        given |= {"train.beta1", "train.beta2"}
    if config.train.learning_rate is not None:
        given |= {"train.learning_rate_g", "train.learning_rate_d"}
    start = {key: value for key, value in _of_start(config).items() if key not in given}
    if is_single(start.get("model") or config.model) and config.defaults == "best":
        # Layers of a user's network follow the scale of its data, which no gate knows.
        usual = SINGLE | ({"gate.norm": 0.0} if "model" in own_code(config) else {})
        return start | {key: value for key, value in usual.items() if key not in given}
    if not _is_searched(config, shell):
        return start
    if not algorithm(config.algorithm).traits.is_tuned:
        return start | _rates(with_settings(config, start), given, shell)
    config, given = with_settings(config, start), {*given, *start}
    best = _sized(config, shell, data_dir)
    pair = model(best.get("model") or with_model(config).model or "")
    optimiser = OPTIMISERS.get(pair.name, {})
    if "train.loss" not in given or config.train.loss == optimiser.get("train.loss"):
        best |= optimiser
    if shell == "one node" and _moments_travel(config):
        best.pop("train.beta1", None)
    if best.get("train.loss", config.train.loss) == "relativistic":
        best["train.gradient_penalty"] = round(GAMMA * max(1, pair.image_shape[1] / 28) ** 2, 1)
    best |= system_of(config).best_settings
    # A node of 0.1.0 would refuse a conditional neighbor; names of own classes are told to peers.
    is_public = config.dataset in DATASETS and config.data is None
    is_usual = is_public and config.partition == "iid" and shell != "one node"
    is_usual = is_usual and len(config.classes) in (0, len(DIGITS))
    if config.train.conditional if "train.conditional" in given else is_usual:
        best["train.conditional"] = True
        if is_public and not pair.classes:
            best["classes"] = list(DIGITS)
        elif kind_of(config.dataset) == FOLDER and config.data is None and shell != "one node":
            best["classes"] = class_names(folder_at(config.dataset.partition(":")[2], data_dir))
        if is_usual and best.get("train.loss") in ("hinge", "nonsaturating"):
            best["train.projection"] = True
    return start | {key: value for key, value in best.items() if key not in given}


def with_settings(config: RunConfig, values: Mapping[str, Any]) -> RunConfig:
    """The configuration with other values of some keys."""
    changes = (nested(key, value) for key, value in values.items())
    return config_from(merge(to_tables(config), *changes), at="defaults")


def _rates(config: RunConfig, given: Collection[str], shell: Shell) -> dict[str, Any]:
    """For algorithms that exchange discriminators, feedback or images; their loss stays."""
    if with_model(config).model != "mlp-digits" or config.train.loss != "nonsaturating":
        return {}
    if shell == "one node" and _moments_travel(config):
        return {}
    usual = OPTIMISERS["mlp-digits"]
    return {key: usual[key] for key in usual.keys() - {"train.loss", *given}}


def _moments_travel(config: RunConfig) -> bool:
    """With `beta1=0` one moment less would then travel, which a node of 0.1.0 refuses."""
    return any(algorithm(config.algorithm).moments(net, config) == "travel" for net in NETS)


def _of_start(config: RunConfig) -> dict[str, Any]:
    """The built-in model of `start_from`, and its classes as its run or else its layout tells."""
    path = Path(config.start_from or "").expanduser()
    about = about_of(path) if config.start_from else None
    if about is None or about.model not in BUILT_IN or config.model not in (None, about.model):
        return {}
    pair, values = model(about.model), dict[str, Any](model=about.model)
    run_toml = RunDirectory(path.resolve().parent.parent.parent).run_toml
    if run_toml.is_file() and read_tables(run_toml).get(RUN_TABLE, {}).get("name") == about.run:
        stored = flat(read_tables(run_toml))
        plain = {"classes": [], "train.conditional": False, "train.projection": False}
        values |= {key: stored.get(key, value) for key, value in plain.items()}
    elif about.layout != pair.digest():
        values["train.conditional"] = True
        if config.dataset in DATASETS and config.data is None:
            values["classes"] = list(DIGITS)
    elif not pair.classes:
        values["train.conditional"] = False
    return values


def _is_searched(config: RunConfig, shell: Shell) -> bool:
    if config.defaults == "plain" or config.md.asynchronous or "model" in own_code(config):
        return False
    if config.privacy.is_on or config.virtual.train != "networks":
        return False
    # The handshake of a coordinator holds all settings, and a worker may run another version.
    return shell != "one node" or not algorithm(config.algorithm).has_coordinator


def _sized(config: RunConfig, shell: Shell, data_dir: Path) -> dict[str, Any]:
    """The model that fits a user's files, where none is named."""
    if config.model is not None or held_images(config) is not None:
        return {}
    kind, path = kind_of(config.dataset), config.dataset.partition(":")[2]
    places = []
    if config.data is not None:
        places = [Path(config.data).expanduser()]
    elif kind == SITES:
        places = [place for _, place in site_places(Path(path).expanduser())]
    elif kind == FOLDER and shell != "one node":  # there, 0.1.0 takes `cnn-celeba`
        places = [folder_at(path, data_dir)]
    shapes = [shape for place in places if (shape := usual_shape(place))]
    return {"model": fitting_model(shapes)} if shapes else {}
