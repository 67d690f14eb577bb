"""Loads recipes: named configurations, each with a grid for `compare`.

A recipe is `recipes/NAME.toml` in the package, or any file of that form. `[recipe]` holds `about`,
`[recipe.grid]` the axes (`algorithms`, `nodes`, `seeds`, `vary`), and `[recipe.grid.variants]`
algorithms with their own settings. The rest is ordinary configuration. Omitted settings have their
plain values, so that results stay reproducible, unless the recipe says `defaults = "best"`.
"""

from functools import cached_property
from pathlib import Path
from typing import Any

import msgspec

from p2pgan.comparison.grid import Grid, plan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, read_tables
from p2pgan.errors import ConfigError, unknown_name

FOLDER = Path(__file__).parent / "recipes"


class _Table(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The `[recipe]` section of a recipe's TOML file: its description and the runs to compare."""

    about: str
    grid: Grid = Grid()


class Recipe:
    """A predefined experiment, loaded from a TOML file: shared settings and the runs to compare.

    Raises:
        ConfigError: if the file is not a valid recipe.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.name, self.settings = path.stem, {"defaults": "plain", **read_tables(path)}
        try:
            table = msgspec.convert(self.settings.pop("recipe", {}), _Table)
        except msgspec.ValidationError as error:
            at = f"{path}: recipe"
            raise ConfigError(
                message=f"the table `[recipe]` is invalid: {error}",
                at=at,
                hint="give it a description `about` and, optionally, a table `grid`",
            ) from None
        self.about, self.grid = table.about, table.grid
        self.at = f"recipe {self.name}"
        """The location that errors name."""

    @cached_property
    def config(self) -> RunConfig:
        """The recipe's base configuration, before any command-line option overrides it."""
        return config_from(self.settings, at=self.at)

    def about_it(self) -> dict[str, Any]:
        """Returns the recipe's name, description, main settings and number of runs."""
        return {
            "name": self.name,
            "about": self.about,
            "dataset": self.config.dataset,
            "model": self.config.model,
            "nodes": list(self.grid.nodes),
            "iterations": self.config.iterations,
            "algorithms": list(self.grid.algorithms),
            "seeds": list(self.grid.seeds),
            "vary": {key: list(values) for key, values in self.grid.vary.items()},
            "runs": len(plan(self.config, self.grid)),
        }


def names() -> list[str]:
    """Returns the sorted names of the built-in recipes."""
    return sorted(path.stem for path in FOLDER.glob("*.toml"))


def recipe(name: str) -> Recipe:
    """Returns the built-in recipe `name`, or loads it as a file if it ends in `.toml`.

    Raises:
        ConfigError: if there is none, with the nearest match.
    """
    if name.endswith(".toml"):
        return Recipe(Path(name))
    if name not in names():
        raise unknown_name(ConfigError, "a recipe", name, names(), "RECIPE")
    return Recipe(FOLDER / f"{name}.toml")
