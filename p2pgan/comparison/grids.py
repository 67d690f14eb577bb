"""Builds a comparison's base settings and grid from the user's recipe, settings and axes."""

from collections.abc import Container, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, cast

from p2pgan import image_product
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import flat
from p2pgan.errors import ConfigError, OverlayError, unknown_name
from p2pgan.plan.own_code.loading import admit
from p2pgan.request.sources import CLOCKS, Layer, Sources
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from p2pgan.comparison.directory import Clock, ComparisonDirectory
    from p2pgan.comparison.grid import Grid, Recipe


def recipe_named(name: str | None) -> Recipe | None:
    """Returns the recipe (a preset of settings for a comparison) `name`; `None` without a name.

    Raises:
        ConfigError: if there is none of that name.
    """
    if name is None:
        return None
    from p2pgan.comparison.grid import recipe  # slow to import

    return recipe(name)


def recipe_layers(name: str | None) -> tuple[Layer, ...]:
    """Returns the settings of the recipe `name` as a layer that the user's settings override.

    The result is empty if `name` is `None`.

    Raises:
        ConfigError: if there is none of that name.
    """
    recipe = recipe_named(name)
    return () if recipe is None else ((recipe.settings, recipe.at),)


def described(recipe: Recipe) -> dict[str, Any]:
    """Returns a recipe's description and node count, for the list that the command line shows."""
    return {**recipe.about_it(), "simulated_nodes": usual_nodes(recipe.config)}


def usual_nodes(config: RunConfig) -> int:
    """Returns the number of nodes of one run, from its configuration, sites or overlay.

    Raises:
        OverlayError, DataError: for an overlay or sites that cannot be read.
    """
    kind, _, path = config.dataset.partition(":")
    if kind == "sites" and config.nodes is None:
        from p2pgan.data.memory import held, is_held

        return len(held(path).sites if is_held(path) else image_product.site_places(Path(path)))
    from p2pgan.comparison.grid import overlay_nodes

    return overlay_nodes(config)


def _nodes_for(base: RunConfig, overlays: Sequence[str]) -> int:
    """Returns the number of nodes of runs on several overlays, if the user names none.

    Families get the size of the files among them. If those differ, each overlay keeps its own.
    """
    from p2pgan.comparison.grid import OF_OVERLAY, varied
    from p2pgan.overlay.resolve import is_family

    files = [overlay for overlay in overlays if not is_family(overlay)]
    try:
        sizes = {usual_nodes(varied(base, {"overlay": one})) for one in files or overlays}
    except OverlayError:  # planning names the value or the run that is at fault
        return usual_nodes(base)
    return sizes.pop() if len(sizes) == 1 else OF_OVERLAY


DEFAULTS: Layer = ({"score": {"final_samples": 10_000}}, "defaults of compare")
"""FID depends on the number of samples, so comparisons use the customary 10,000."""

_FOR_OWN_IMAGES: Layer = ({"score": {"final_samples": 500}}, DEFAULTS[1])
"""The scorer of a user's images is slow, and few sites hold out more test images than this."""

SEEDS_MAX = 1000
"""The maximum number of seeds. A larger number was probably meant as a seed."""


class GivenAxes(NamedTuple):
    """The values that the user asked a comparison to vary: algorithms, node counts, seeds, keys.

    `None` means not given. Values may refer to user code that is not loaded yet.
    """

    algorithms: Sequence[object] | None
    nodes: Sequence[int] | None
    seeds: int | Sequence[int] | None
    """The number of seeds, or a list of them."""
    vary: Mapping[str, Sequence[Any]]
    clock: str | None = None


def base_of(
    sources: Sources, named: Recipe | None, directory: ComparisonDirectory
) -> tuple[RunConfig, Grid | None]:
    """Returns the settings common to a comparison's runs, and its default grid of runs.

    The grid comes from the recipe `named` or from the comparison already in `directory`; it is
    `None` if neither applies. An existing comparison keeps its stored settings if the user gives
    only values to vary and settings that do not affect results.

    Raises:
        P2PGanError: if the settings or the existing comparison cannot be read.
    """
    from p2pgan.comparison.directory import decides_runs
    from p2pgan.comparison.grid import AXES, grid_there
    from p2pgan.comparison.play import makes_own_images
    from p2pgan.gan.models import is_single

    given = sources.given()
    clock = directory.read().clock if directory.is_there else "lockstep"
    is_more = any(decides_runs(key, clock) for key in flat(given) if key not in AXES)
    if named is not None or sources.file is not None or is_more or not directory.is_there:
        layers = (DEFAULTS, *([] if named is None else [(named.settings, named.at)]))
        if is_single(sources.config(*layers).model):  # a single network generates no samples
            layers = layers[1:]
        elif makes_own_images(sources.config(*layers)):
            layers = (_FOR_OWN_IMAGES, *layers[1:])
        return sources.config(*layers), None if named is None else named.grid
    manifest = directory.read()
    there = grid_there(manifest)
    first = {"seed": there.seeds[0]} if there.seeds else {}
    layer = {**manifest.base, **first}, str(directory.compare_toml)
    return sources.config(layer), there


def clock_for(directory: ComparisonDirectory, asked: str | None) -> str | None:
    """Returns the clock that the user names, or else that of the existing comparison, if any."""
    return directory.read().clock if asked is None and directory.is_there else asked


def grid_from(
    base: RunConfig, given: Mapping[str, Any], named: Grid | None, axes: GivenAxes
) -> Grid:
    """Returns the algorithms, node counts, seeds and other values that a comparison combines.

    Each list comes from `axes` if it is given there, else from the user's single value (such as
    `algorithm`), else from `named` or the default.

    Args:
        base: the settings common to all runs.
        given: those of the settings that the user has set.
        named: the grid of a recipe or of the existing comparison, if any.
        axes: the lists of values that the user gave.
    Raises:
        ConfigError: for code that cannot be loaded.
    """
    from p2pgan.comparison.grid import DEFAULT, Grid
    from p2pgan.comparison.play import WAYS, makes_own_images

    algorithms, nodes, seeds, vary, clock = axes
    if clock not in (None, *CLOCKS):
        raise unknown_name(ConfigError, "a clock", str(clock), CLOCKS, "--clock")
    usual = named or (Grid(algorithms=WAYS) if makes_own_images(base) else Grid())
    chosen, sizes, all_seeds = usual.algorithms, usual.nodes, usual.seeds
    if algorithms is not None:
        chosen = _admitted("algorithm", algorithms, [*usual.variants, DEFAULT])
    elif "algorithm" in given:
        chosen = (base.algorithm,)
    if nodes is not None:
        sizes = tuple(nodes)
    elif "nodes" in given:
        sizes = (base.nodes or 1,)
    elif named is None:
        overlays = vary.get("overlay")
        sizes = (_nodes_for(base, overlays) if overlays else usual_nodes(base),)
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
        clock=cast("Clock", clock or usual.clock),
    )


def _admitted(key: str, values: Sequence[Any], variants: Container[str] = ()) -> tuple[Any, ...]:
    """Returns the `values` that a comparison tries for `key`, with any user code loaded.

    Code is replaced by its registered name. Names in `variants`, which a recipe defines, are kept.

    Raises:
        ConfigError: if two values get the same name and would share one run.
    """
    names = tuple(
        value if isinstance(value, str) and value in variants else admit(key, value)
        for value in values
    )
    own = [name for name in names if isinstance(name, str) and is_own(name)]
    if twice := [name for name in own if own.count(name) > 1]:
        raise ConfigError(
            message=f"two of the values to compare are indistinguishable: both are `{twice[0]}`",
            at=f"the axis `{key}`",
            hint="return each model from a function with a different name",
        )
    return names
