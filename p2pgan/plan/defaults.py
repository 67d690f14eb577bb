"""The best known settings, for the keys that the user of a new run does not set.

`RunConfig` has the plain defaults, which follow the thesis and which recipes use. The rows of
`TABLE` override them before a run begins, `resolver.py` applies the rows, and `run.toml` stores
the result. `docs/reference/defaults.md` is generated from the table.
"""

from collections.abc import Callable, Collection, Mapping
from statistics import median
from typing import Any, Final, NamedTuple

from p2pgan.config.run import RunConfig
from p2pgan.config.scorers import EFFICIENTNET, RANDOM
from p2pgan.config.toml import value_of
from p2pgan.data.datasets import is_public
from p2pgan.gan.hardware import Hardware, cores, threads_of_calls
from p2pgan.gan.models import RESIDUAL
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.properties import (
    IDEAL_LINK,
    check_units,
    is_stated,
    iteration_times,
    review_properties,
    unread_attributes,
)
from p2pgan.overlay.resolve import is_family
from p2pgan.plan.situation import LONG_BATCH, LONG_ITERATIONS, Situation
from p2pgan.plan.systems import System, system_of
from p2pgan.text.notes import Say
from p2pgan.text.wording import names_text

DIGITS: Final = tuple("0123456789")
"""The class names of a built-in data set, for models that have no class outputs by default."""

GAMMA: Final = 0.1
"""Weight of the penalties R1 and R2 at 28 x 28; it grows with the number of pixels."""


_PAIRED_ITERATIONS: Final = 200
"""The iterations that all paired nodes together make in a round, as ten do at the usual period."""


def _adam(loss: str, rate_g: float, rate_d: float, beta1: float) -> dict[str, Any]:
    rates = {"train.learning_rate_g": rate_g, "train.learning_rate_d": rate_d}
    return {"train.loss": loss, **rates, "train.beta1": beta1, "train.beta2": 0.99}


OPTIMISERS: Final[Mapping[str, Mapping[str, Any]]] = {
    "joint": _adam("hinge", 2e-3, 2e-3, 0.0),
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


SAMPLED_NODES: Final = 32
"""Nodes that save samples: as many as the dashboard shows."""


class Found(NamedTuple):
    """A placeholder in the table of defaults, for a value that is computed for each run."""

    text: str
    """Describes the value in the documentation."""
    find: Callable[[Situation], Any] = lambda run: None
    """Computes it, or returns `None` or an empty list if the key should stay unset."""


def _classes(run: Situation) -> list[str] | None:
    if not is_public(run.config):
        return run.class_names()
    return None if run.model.classes else list(DIGITS)


def _threads(run: Situation) -> int | None:
    batch = run.config.batch_size or run.model.batch_size
    threads = threads_of_calls(run.model, batch, Hardware(cores()))
    return threads if threads > 1 else None


_JOINT_MODEL: Final = Found("`joint-SIDE[-gray]`", lambda run: run.model_name("joint"))
_SMALL_MODEL: Final = Found(
    "the smallest `res-` model that fits the images, or `mlp-digits`", Situation.small_model_name
)
_PAIRS_PERIOD: Final = Found(
    f"{_PAIRED_ITERATIONS} divided by the number of nodes, and at least 6",
    lambda run: max(6, _PAIRED_ITERATIONS // run.nodes),
)
_CLASSES: Final = Found("the names in the data", _classes)
_PENALTY: Final = Found(
    f"{GAMMA} up to 28 x 28, and in proportion to the pixels above",
    lambda run: round(GAMMA * max(1, run.model.image_shape[1] / 28) ** 2, 1),
)
_THREADS: Final = Found("all cores, if the model is large enough to use them", _threads)


class _Row(NamedTuple):
    """Default `values` for the runs that have all traits in `when` and none in `unless`.

    A trait is a label such as "own images" or "daemon"; `Situation.traits` computes them.
    """

    when: tuple[str, ...]
    values: Mapping[str, Any]
    why: str
    """The reason that `p2pgan config` gives for the values."""
    unless: tuple[str, ...] = ()


_IMAGES: Final = ("own images", "over 16 pixels")
_TUNED: Final = "tuned for this model"
_LESS_TRAFFIC: Final = "a quarter of the traffic at the same quality"
_SMALL_SITES: Final = "the images of small sites are learned too"
_BETTER: Final = "a moving average makes better images"
_ONE_RESULT: Final = "all nodes end with the same generator"
_MORE_ROUNDS: Final = "more nodes need more rounds to mix"
_MANY_ON_BUILT_IN: Final = ("built-in GAN", "built-in data", "over 10 nodes")

JOINT_ROW: Final = _Row(_IMAGES, {"model": _JOINT_MODEL}, "the best model for your images")

# fmt: off
TABLE: Final = (
    _Row((*_IMAGES, "score gate"), {**JOINT_ROW.values, "algorithm": "gossip-sites"},
        "the score gate needs discriminators that stay local", unless=("named model",)),
    JOINT_ROW,
    _Row(("own images",), {"model": _SMALL_MODEL}, "it fits your images"),
    _Row(("may pair",), {"exchange.draw": "pairs"}, "a merge uses fresh networks"),
    _Row(("pairs",), {"final": "average"}, _ONE_RESULT, unless=("early stopping",)),
    _Row(("pairs", "sparse codec", *_MANY_ON_BUILT_IN), {"exchange_every": 32},
        "frequent sparse merges slow the training", unless=("period in passes", "joint")),
    _Row(("pairs", *_MANY_ON_BUILT_IN), {"exchange_every": _PAIRS_PERIOD}, _MORE_ROUNDS,
        unless=("period in passes", "joint")),
    _Row(("pushes",), {"final": "average"}, _ONE_RESULT, unless=("early stopping",)),
    _Row(("pushes", *_MANY_ON_BUILT_IN), {"exchange_every": _PAIRS_PERIOD},
        _MORE_ROUNDS, unless=("period in passes", "joint", "many nodes")),
    _Row(("joint", "md-gan"), {"exchange_every": 64}, "moves take little of the traffic",
        unless=("period in passes",)),
    _Row(("joint", "md-gan"), {"md.images": "bytes"}, "about a third of the traffic"),
    _Row(("joint", "pairs"), {"exchange_every": 4}, "pairs need two rounds to mix four sites",
        unless=("period in passes",)),
    _Row(("joint", "pairs", "rounds of four"), {"exchange.round_max": 256},
        "a GPU need not wait for its links"),
    _Row(("joint",), {"exchange_every": 8}, _TUNED, unless=("period in passes", "alone")),
    _Row(("joint",), {"codec.format": "int8"}, _LESS_TRAFFIC, unless=("alone", "md-gan")),
    _Row(("joint", "peers", "partners for all"), {"exchange.fixed_points": False}, _TUNED),
    _Row(("joint", "peers"), {"exchange.weighting": "uniform"}, _SMALL_SITES),
    _Row(("joint", "averaging coordinator"), {"fl.weighting": "uniform"}, _SMALL_SITES),
    _Row(("joint", "peers"), {"final": "average"}, _ONE_RESULT, unless=("early stopping",)),
    _Row(("joint", "GPU"), {"batch_size": 24}, "it learns more in an iteration",
        unless=("md-gan",)),
    _Row(("joint", "long run"), {"batch_size": LONG_BATCH},
        "it suits a long run; the batch is 6 if a time limit allows fewer than "
        f"{LONG_ITERATIONS} iterations"),
    _Row(("joint",), {"batch_size": 6}, _TUNED),
    _Row(("gossip-sites",), {"codec.format": "int8"}, _LESS_TRAFFIC),
    _Row(("gossip-sites",), {"exchange.draw": "push", "exchange.fanout": 2}, _TUNED,
        unless=("other draw",)),
    _Row(("gossip-sites",), {"final": "average"}, _ONE_RESULT,
        unless=("early stopping", "joins")),
    _Row(("gossip", "built-in GAN", "built-in data", "many nodes"), {"exchange_every": 5},
        "many nodes mix too slowly otherwise", unless=("period in passes",)),
    *(_Row((name,), values, _TUNED) for name, values in OPTIMISERS.items()),
    _Row(("mlp-digits", "no plain averaging"), _adam("nonsaturating", 3e-3, 3e-3, 0.0), _TUNED),
    _Row(("relativistic", "built-in GAN"), {"train.gradient_penalty": _PENALTY},
        "this loss needs a penalty"),
    _Row(("built-in GAN",), System.best_settings, _BETTER, unless=("averaging coordinator",)),
    _Row(("built-in GAN", "fl-gan"), System.best_settings, _BETTER),
    _Row(("joint",), System.best_settings, _BETTER),
    _Row(("built-in GAN", "built-in data", "all classes seen"), {"train.conditional": True},
        "every discriminator sees all classes"),
    _Row(("joint", "class folders"), {"train.conditional": True}, "your images have classes"),
    _Row(("built-in GAN", "conditional"), {"classes": _CLASSES}, "the names in the data"),
    _Row(("built-in GAN", "built-in data", "all classes seen", "hinge or nonsaturating"),
        {"train.projection": True}, "it improves the images of each class"),
    _Row(("built-in GAN", "convolutions"), {"train.precision": "bfloat16"},
        "it is faster on processors that have it"),
    _Row(_IMAGES, {"score.scorer": EFFICIENTNET, "score.samples": 256},
        "its features suit any images", unless=("single network",)),
    _Row(_IMAGES, {"score.scorer": RANDOM, "score.samples": 256},
        "it needs no pretrained weights", unless=("single network",)),
    _Row(_IMAGES, {"score.times": 4}, "scoring your images is slow",
        unless=("single network", "early stopping")),
    _Row(("own images",), {"score.all_sites": True}, "the generator should make all sites' images",
        unless=("single network",)),
    _Row(("single network",), SINGLE, "tuned for a network that is no GAN"),
    _Row(("single network", "own code"), {"gate.norm": 0.0},
        "the norms of your layers follow the scale of the data, so no limit is safe"),
    _Row(("all nodes",), {"samples.nodes": SAMPLED_NODES}, "as many as the dashboard shows",
        unless=("own samples",)),
    _Row(("daemon",), {"daemon.threads": _THREADS}, "the node has the machine to itself"),
)
"""The defaults, in order: the first row that sets a key wins. A row is skipped if it names another
loss than the run's, or if `compatibility` would reject the run because of it. A run that cannot
have the model of a row stops instead."""
# fmt: on

KEYS: Final = tuple(dict.fromkeys(key for row in TABLE for key in row.values))
"""The keys that this module may set."""


def on_one_machine(config: RunConfig) -> dict[str, str]:
    """Returns the failure detection for daemons on one machine, unless a preset was chosen."""
    return {"membership.preset": "local"} if config.membership.preset == "auto" else {}


_LINK_KEYS: Final = {f"virtual.{name}": name for name in IDEAL_LINK}
_KEYS: Final = (*_LINK_KEYS, "virtual.speeds", "virtual.iteration_s")

_SET_BY_PRESET: Final = {
    "none": (),
    "extreme": ("virtual.loss",),
    "random": (*_LINK_KEYS, "virtual.speeds"),
}


def overlay_properties(config: RunConfig, given: Collection[str], say: Say) -> dict[str, Any]:
    """Returns the overlay's properties as values for the keys that are not in `given`.

    `say` is told of the properties that the run leaves out although no setting replaces them.

    Raises:
        OverlayError: if the overlay cannot be read, or a property that the run uses is invalid.
    """
    if is_family(config.overlay):
        return {}
    unset = {key for key in _KEYS if value_of(config, key) == value_of(RunConfig(), key)}
    unset -= {*given, *_SET_BY_PRESET[config.virtual.preset]}
    system = system_of(config)
    listed = system.overlay()
    check_units(listed, [name for key, name in _LINK_KEYS.items() if key in unset])
    simulated = system.with_hubs(listed)
    usable, why = unset, ""
    if system.hubs:
        usable = unset - {"virtual.loss"}
        why = "a coordinator uses only the edges of a node `coordinator`, and without loss"
    taken = _settings_of(simulated, usable)
    names = review_properties(listed) | review_properties(simulated)
    stated = {f"virtual.{name}" for name in names} & unset
    if "iteration_s" in names and "virtual.speeds" in unset:
        if "virtual.iteration_s" in unset:
            stated.add("virtual.speeds")
        else:
            say(
                "`virtual.iteration_s` replaces the overlay's times at every node; "
                "`--set virtual.speeds=overlay` keeps those that it states"
            )
    if why and (omitted := sorted(stated - {*taken})):
        keys = ", ".join(f"`{key}`" for key in omitted)
        say(f"the overlay's values for {keys} are left out, as {why}")
    if unset & {*_LINK_KEYS} and (unread := unread_attributes(listed)):
        say(
            f"warning: the simulated links ignore the overlay's {names_text(unread)}; they read "
            "names with a unit, such as `latency_ms`, `rtt_ms`, `bandwidth_mbps` and `loss_percent`"
        )
    return taken


def _settings_of(overlay: Overlay, unset: Collection[str]) -> dict[str, Any]:
    """Returns values for those keys in `unset` about which the overlay says something."""
    values: dict[str, Any] = {
        key: "overlay"
        for key, name in _LINK_KEYS.items()
        if key in unset and is_stated(overlay, name)
    }
    if "virtual.iteration_s" in unset and (times := iteration_times(overlay)):
        values["virtual.iteration_s"] = median(times.values())
        if "virtual.speeds" in unset:
            values["virtual.speeds"] = "overlay"
    return values
