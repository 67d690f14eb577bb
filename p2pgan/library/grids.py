"""From a user's recipe, settings and axes to base settings and a grid."""

from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.errors import ConfigError
from p2pgan.library.sources import Layer, Sources
from p2pgan.run.own_code.loading import admit
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from p2pgan.comparison.directory import ComparisonDirectory
    from p2pgan.comparison.grid import Grid
    from p2pgan.comparison.recipes import Recipe


def recipe_named(name: str | None) -> "Recipe | None":
    """The recipe that was asked for.

    Raises:
        ConfigError: if there is none of that name.
    """
    if name is None:
        return None
    from p2pgan.comparison.recipes import recipe  # slow to import

    return recipe(name)


def recipe_layers(name: str | None) -> tuple[Layer, ...]:
    """The configuration of a recipe, as a layer beneath all others.

    Raises:
        ConfigError: if there is none of that name.
    """
    found = recipe_named(name)
    return () if found is None else ((found.settings, found.at),)


def described(recipe: "Recipe") -> dict[str, Any]:
    """A recipe's entry in the list."""
    return {**recipe.about_it(), "simulated_nodes": usual_nodes(recipe.config)}


def usual_nodes(config: RunConfig) -> int:
    """The number of nodes of a single run: by the configuration, its sites, or its overlay.

    Raises:
        OverlayError, DataError: for an overlay or sites that cannot be read.
    """
    kind, _, path = config.dataset.partition(":")
    if kind == "sites" and config.nodes is None:
        from p2pgan.data.memory import held, is_held
        from p2pgan.data.own import site_places

        return len(held(path).sites if is_held(path) else site_places(Path(path)))
    from p2pgan.overlay.resolve import resolve
    from p2pgan.seeds import EVERYONE, stream

    rng = stream(config.seed, EVERYONE, "overlay")
    return len(resolve(config.overlay, config.nodes, rng, allow_disconnected=True).nodes)


DEFAULTS: Layer = ({"score": {"final_samples": 10_000}}, "defaults of compare")
"""FID falls with the number of samples; comparisons deserve as many as are usual."""

SEEDS_MAX = 1000
"""More are more likely a seed than a number of seeds."""


class GivenAxes(NamedTuple):
    """The axes that the user of this process has given, which may name code; `None`: not given."""

    algorithms: Sequence[object] | None
    nodes: Sequence[int] | None
    seeds: int | Sequence[int] | None
    """Their number, or each of them."""
    vary: Mapping[str, Sequence[Any]]


def base_of(
    sources: Sources, named: "Recipe | None", directory: "ComparisonDirectory"
) -> "tuple[RunConfig, Grid | None]":
    """The base settings, and the axes of the recipe or the existing comparison, if any.

    An existing comparison keeps its settings if the user gives only axes and machine settings.

    Raises:
        P2PGanError: for what cannot be read.
    """
    from p2pgan.comparison.directory import decides_runs
    from p2pgan.comparison.grid import AXES, grid_there
    from p2pgan.gan.models import is_single

    given = sources.given()
    is_more = any(decides_runs(key) for key in flat(given) if key not in AXES)
    if named is not None or sources.file is not None or is_more or not directory.is_there:
        layers = (DEFAULTS, *([] if named is None else [(named.settings, named.at)]))
        if is_single(sources.config(*layers).model):  # which makes no samples
            layers = layers[1:]
        return sources.config(*layers), None if named is None else named.grid
    manifest = directory.read()
    there = grid_there(manifest)
    first = {"seed": there.seeds[0]} if there.seeds else {}
    layer = {**manifest.base, **first}, str(directory.compare_toml)
    return sources.config(layer), there


def grid_from(
    base: RunConfig, given: Mapping[str, Any], named: "Grid | None", axes: GivenAxes
) -> "Grid":
    """The axes: as given, else from the settings of a single run, else the defaults.

    Args:
        base: the configuration.
        given: the part of it that the user has set.
        named: the axes of a recipe, or of the comparison that is there.
        axes: those that are given.
    Raises:
        ConfigError: for code that cannot be loaded.
    """
    from p2pgan.comparison.grid import Grid

    algorithms, nodes, seeds, vary = axes
    usual = named or Grid()
    chosen, sizes, all_seeds = usual.algorithms, usual.nodes, usual.seeds
    if algorithms is not None:
        chosen = _admitted("algorithm", algorithms, usual.variants)
    elif "algorithm" in given:
        chosen = (base.algorithm,)
    if nodes is not None:
        sizes = tuple(nodes)
    elif "nodes" in given:
        sizes = (base.nodes or 1,)
    elif named is None:
        sizes = (usual_nodes(base),)
    if isinstance(seeds, Sequence):
        all_seeds = tuple(seeds)
    elif seeds is not None or "seed" in given:
        all_seeds = tuple(base.seed + number for number in range(seeds or len(all_seeds)))
    kept = {key: values for key, values in usual.vary.items() if key not in flat(given)}
    return Grid(
        algorithms=chosen,
        nodes=sizes,
        seeds=all_seeds,
        vary=kept | {key: _admitted(key, vary[key]) for key in vary},
        variants=usual.variants,
    )


def _admitted(key: str, values: Sequence[Any], variants: Container[str] = ()) -> tuple[Any, ...]:
    """The values of an axis, with own names for code.

    Raises:
        ConfigError: if two get one name, and would be one run.
    """
    names = tuple(
        value if isinstance(value, str) and value in variants else admit(key, value)
        for value in values
    )
    own = [name for name in names if isinstance(name, str) and is_own(name)]
    if twice := [name for name in own if own.count(name) > 1]:
        raise ConfigError(
            expected="values that differ in their names or their structure",
            got=f"`{twice[0]}` twice",
            at=f"the axis `{key}`",
            hint="modules have the name of the function that returns them",
        )
    return names
