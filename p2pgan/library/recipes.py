"""Recipes as sources of settings, and the size of a run that names none."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from p2pgan.config.run import RunConfig
from p2pgan.library.sources import Layer

if TYPE_CHECKING:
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
