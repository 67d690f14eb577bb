"""Plans a grid of runs: one base configuration varied along axes, as a user or a recipe gives.

Algorithms, numbers of nodes and seeds are always axes, and any other setting can be added as one. A
variant is an algorithm with its own name and settings. It is listed among the algorithms, so that
methods which differ in several settings can be compared.

Runs that would be identical share one cell: a pooled algorithm has one node whatever `nodes` says,
and a key that does not affect an algorithm keeps its base value.

A recipe is `recipes/NAME.toml` in the package, or any file of that form. `[recipe]` holds `about`,
`[recipe.grid]` the axes (`algorithms`, `nodes`, `seeds`, `vary`), and `[recipe.grid.variants]`
algorithms with their own settings. The rest is ordinary configuration. Omitted settings have their
plain values, so that results stay reproducible, unless the recipe says `defaults = "best"`.
"""

import itertools
import os
import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from p2pgan.comparison.directory import Cell, Clock, Manifest, fitted
from p2pgan.config import virtual
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import (
    canonical,
    config_from,
    flat,
    keys,
    merge,
    nested,
    read_tables,
    unknown_key,
    value_of,
)
from p2pgan.config.values import check
from p2pgan.config.virtual import VirtualConfig
from p2pgan.errors import ConfigError, nearest, unknown_name
from p2pgan.mixing.algorithms import ALGORITHMS, PERIODS, Algorithm, algorithm
from p2pgan.overlay.resolve import is_family, resolve
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.numbers import readings
from p2pgan.user_code import is_own

AXES = {"algorithm": "--algorithms", "nodes": "--nodes", "seed": "--seeds"}
"""Keys that are axes of every grid, and the option of each."""

TOTAL_BATCH = "total_batch_size"
"""A key that only variants have: the batch size summed over all nodes, so more nodes get smaller
batches. It keeps the load of MD-GAN's coordinator constant (thesis, figure 5.4)."""

DEFAULT = "default"
"""Among a grid's algorithms, it stands for the one that a run gets if none is named."""

OF_OVERLAY = 0
"""Among a grid's numbers of nodes, it stands for that of each run's overlay."""

_OF_A_NETWORK = ("virtual.", "membership.", "gate.")

VALUE_CHARACTERS_MAX = 60
"""The maximum length of a value in a cell's name; file systems allow 255 bytes per name."""


class Grid(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The algorithms, node counts, seeds and other settings that a comparison combines."""

    algorithms: tuple[str, ...] = ("standalone", "fl-gan", "gossip", "gossip-ind", "centralised")
    """Names of algorithms, and of variants."""
    nodes: tuple[int, ...] = (10,)
    seeds: tuple[int, ...] = (0,)
    vary: Mapping[str, tuple[Any, ...]] = {}
    """The values of each additional axis, as parsed from TOML or text."""
    variants: Mapping[str, Mapping[str, Any]] = {}
    """Each variant's overrides of the base, by name. They are tables as in a file, with `algorithm`
    and optionally `TOTAL_BATCH`."""
    clock: Clock = "lockstep"


class Method(NamedTuple):
    """An algorithm to compare, or a named variant of one that overrides some settings."""

    name: str
    algorithm: Algorithm
    settings: Mapping[str, Any] = {}
    """The variant's settings by dotted key."""


class PlannedRun(NamedTuple):
    """One run of a comparison: its identity (`cell`) and its full configuration."""

    cell: Cell
    config: RunConfig


def plan(
    base: RunConfig,
    grid: Grid,
    default: Callable[[RunConfig, Collection[str]], str] = lambda config, varied: config.algorithm,
) -> list[PlannedRun]:
    """Returns one run for each distinct combination of the values in `grid`, in table order.

    Centralized algorithms always get one node, and all other algorithms skip the node count 1.

    Args:
        base: the settings that all runs share; its algorithm, nodes and seed are ignored.
        grid: the algorithms, node counts, seeds and other settings to combine.
        default: returns the algorithm that `DEFAULT` stands for, given a run's settings and the
            varied keys.
    Raises:
        ConfigError: for an empty list of values, unknown algorithms or settings, invalid values, or
            if no run results.
    """
    for key, axis in grid.vary.items():
        _check_key(key)
        _check_values(key, axis)
    for name, axis in msgspec.structs.asdict(grid).items():
        if not axis and name not in ("vary", "variants"):
            raise ConfigError(expected="at least one value", got="none", at=f"grid: {name}")
    runs: dict[str, PlannedRun] = {}
    defaults: set[str] = set()
    for name, seed in itertools.product(grid.algorithms, grid.seeds):
        chosen = method_of(grid, name)
        is_pooled = chosen.algorithm.is_pooled
        for count in (1,) if is_pooled else grid.nodes:
            if count == 1 and not is_pooled:
                continue
            for values in _combinations(grid.vary):
                method, nodes = chosen, count or overlay_nodes(varied(base, values))
                if is_default := name == DEFAULT and name not in grid.variants:
                    unnamed = {"algorithm": chosen.name, "nodes": nodes, "seed": grid.seeds[0]}
                    method = method_of(grid, default(varied(base, unnamed | values), values))
                planned = _planned(base, method, (nodes, seed), values, grid.clock)
                if is_default:
                    defaults.add(planned.cell.run)
                first = runs.setdefault(planned.cell.run, planned)
                _check_same(first.cell, planned.cell)
    if not runs:
        raise ConfigError(
            message="there is nothing to run: these algorithms need more than one node",
            at="--nodes",
            hint="increase `--nodes`, or add `centralised` to `--algorithms` to train on one node",
        )
    ordered = in_order([planned.cell for planned in runs.values()], list(grid.vary))
    marked = (msgspec.structs.replace(cell, is_default=cell.run in defaults) for cell in ordered)
    return [PlannedRun(cell, runs[cell.run].config) for cell in marked]


def overlay_nodes(config: RunConfig) -> int:
    """Returns the number of nodes that the settings name, or else that of their overlay.

    Raises:
        OverlayError: for an overlay that cannot be read.
    """
    rng = stream(config.seed, EVERYONE, "overlay")
    return len(resolve(config.overlay, config.nodes, rng, allow_disconnected=True).nodes)


def method_of(grid: Grid, name: str) -> Method:
    """Looks up `name` among the grid's variants (algorithms with overrides), then the algorithms.

    Raises:
        ConfigError: if the name is unknown, or the variant is invalid.
    """
    if name not in grid.variants:
        name = RunConfig().algorithm if name == DEFAULT else canonical("algorithm", name)
        if grid.variants and name not in ALGORITHMS and not is_own(name):
            known = [*grid.variants, *ALGORITHMS]
            raise unknown_name(ConfigError, "an algorithm or a variant", name, known, "algorithms")
        return Method(name, algorithm(name))
    at, tables = f"variant `{name}`", grid.variants[name]
    if name in ALGORITHMS or "," in name or not name.strip():
        expected = "a variant name that has no commas and is not the name of an algorithm"
        raise ConfigError(expected=expected, got=f"`{name}`", at="variants")
    config_from({key: value for key, value in tables.items() if key != TOTAL_BATCH}, at=at)
    settings = flat(tables)
    if TOTAL_BATCH in tables and "batch_size" in {*settings, *grid.vary}:
        raise ConfigError(message=f"`{TOTAL_BATCH}` and `batch_size` cannot be combined", at=at)
    if type(total := tables.get(TOTAL_BATCH, 1)) is not int or total < 1:
        expected = "a whole number of at least 1"
        raise ConfigError(expected=expected, got=f"`{total}`", at=f"{at}: {TOTAL_BATCH}")
    if "algorithm" not in settings:
        raise ConfigError(message="the variant has no `algorithm`", at=at)
    if twice := {"nodes", "seed", *grid.vary} & settings.keys():
        raise ConfigError(
            message=f"a variant cannot set `{min(twice)}`, because the comparison varies it", at=at
        )
    return Method(name, algorithm(canonical("algorithm", settings["algorithm"])), settings)


def grid_there(manifest: Manifest) -> Grid:
    """Reconstructs the algorithms, node counts, seeds and varied settings of a saved comparison."""
    cells = manifest.cells
    vary: dict[str, tuple[Any, ...]] = {}
    for key in manifest.vary:
        values = [cell.vary[key] for cell in cells if key in cell.vary]
        vary[key] = tuple({repr(value): value for value in values}.values())
    several = {cell.nodes for cell in cells if cell.nodes > 1}  # pooled algorithms have one
    return Grid(
        algorithms=manifest.algorithms or tuple(dict.fromkeys(cell.name for cell in cells)),
        nodes=(OF_OVERLAY,) if manifest.is_sized_by_overlay else tuple(sorted(several or {1})),
        seeds=tuple(sorted({cell.seed for cell in cells})),
        vary=vary,
        variants=manifest.variants,
        clock=manifest.clock,
    )


def without_a_run(grid: Grid) -> str:
    """Returns a warning if the node count 1 is requested but will be skipped, else an empty string.

    Only centralized algorithms run with one node.

    Raises:
        ConfigError: for an unknown algorithm.
    """
    if 1 not in grid.nodes or set(grid.nodes) == {1}:  # `plan` refuses a grid without a run
        return ""
    if any(method_of(grid, name).algorithm.is_pooled for name in grid.algorithms):
        return ""
    return "nothing is run with 1 node; add `centralised` to `--algorithms` for that"


def in_order(cells: Sequence[Cell], vary: Sequence[str]) -> list[Cell]:
    """Sorts a comparison's runs by algorithm, variant, nodes, varied settings, and finally seed.

    Args:
        cells: the runs, in any order.
        vary: the names of the varied settings. Numeric values are sorted. Other values, variants
            and user-defined algorithms keep their order of first appearance.
    """
    variants = ["", *dict.fromkeys(cell.variant for cell in cells if cell.variant)]
    algorithms = [*ALGORITHMS, *dict.fromkeys(cell.algorithm for cell in cells)]
    places = {key: _places([cell.vary.get(key) for cell in cells]) for key in vary}

    def place(cell: Cell) -> tuple[Any, ...]:
        varied = tuple(places[key][repr(cell.vary.get(key))] for key in vary)
        method = algorithms.index(cell.algorithm), variants.index(cell.variant)
        return *method, cell.nodes, varied, cell.seed

    return sorted(cells, key=place)


def irrelevant(chosen: Algorithm, config: RunConfig, clock: Clock = "lockstep") -> set[str]:
    """Returns the names of the settings that have no effect on the algorithm `chosen`."""
    unread = chosen.unread(config)
    if clock == "lockstep":
        return unread
    if chosen.is_pooled:
        return unread | {key for key in keys() if key.startswith(_OF_A_NETWORK)}
    of_machines = set() if is_family(config.overlay) else {"overlay"}  # a file may state speeds
    return {key for key in unread if not chosen.daemons_read(key)} - of_machines


def _combinations(vary: Mapping[str, Sequence[Any]]) -> Iterator[dict[str, Any]]:
    for values in itertools.product(*vary.values()):
        yield dict(zip(vary, values, strict=True))


def _planned(
    base: RunConfig, method: Method, size: tuple[int, int], values: Mapping[str, Any], clock: Clock
) -> PlannedRun:
    """Builds the run for one method, one `size` (node count and seed), and the varied `values`."""
    nodes, seed = size
    chosen = method.algorithm
    own = {**method.settings, "algorithm": chosen.name, "nodes": nodes, "seed": seed}
    if total := own.pop(TOTAL_BATCH, 0):
        own["batch_size"], left = divmod(total, nodes)
        if left:
            raise ConfigError(
                expected=f"a number of nodes that divides `{TOTAL_BATCH}` ({total}) evenly",
                got=str(nodes),
                at=f"variant `{method.name}`",
                hint="change `--nodes`, or copy the recipe file and change the total batch size",
            )
    config = varied(base, {**own, **values})
    spared = irrelevant(chosen, config, clock) & values.keys()
    kept = {key: value for key, value in values.items() if key not in spared}
    if spared:
        config = varied(base, {**own, **kept})
    if not chosen.reads("final"):  # one generator has no other to agree with
        config = msgspec.structs.replace(config, final="none")
    if chosen.is_pooled and clock == "virtual":  # one machine has no links to simulate
        config, clock = msgspec.structs.replace(config, virtual=VirtualConfig()), "lockstep"
    normal = {key: value_of(config, key) for key in kept}
    varied_parts = (f"{key}-{_plain(value, key)}" for key, value in normal.items())
    cell = Cell(
        run="-".join([_plain(method.name), f"n{nodes}", *varied_parts, f"s{seed}"]),
        algorithm=chosen.name,
        variant="" if method.name == chosen.name else method.name,
        nodes=nodes,
        seed=seed,
        vary=normal,
        clock=clock,
    )
    return PlannedRun(cell, config)


def varied(base: RunConfig, values: Mapping[str, Any]) -> RunConfig:
    """Returns the configuration `base` with the settings in `values` changed.

    `exchange_every` and `exchange_epochs` are alternatives, so setting one clears the other.

    Raises:
        ConfigError: for invalid values.
    """
    tables = msgspec.to_builtins(base)
    if set(PERIODS) & values.keys():
        tables |= dict.fromkeys(PERIODS)
    return config_from(merge(tables, *(nested(k, v) for k, v in values.items())), at="grid")


def _plain(value: Any, key: str = "") -> str:
    """Returns the value as part of a folder's name."""
    text = re.sub(r"[^A-Za-z0-9._]+", "-", str(value)).strip("-")
    if key == virtual.KEY:  # timelines may differ anywhere, and paths mostly at their end
        return fitted(text, VALUE_CHARACTERS_MAX) or "none"
    return text[-VALUE_CHARACTERS_MAX:]


def _places(values: Sequence[Any]) -> dict[str, int]:
    """Returns each value's sort position by its `repr`. `None` comes first."""
    distinct = list({repr(value): value for value in values if value is not None}.values())
    if all(isinstance(value, int | float) for value in distinct):
        distinct.sort()
    return {repr(value): place for place, value in enumerate([None, *distinct])}


def _check_key(key: str) -> None:
    at = f"--vary {key}"
    if key in AXES:
        raise ConfigError(
            message=f"`--vary` cannot vary `{key}`", at=at, hint=f"use `{AXES[key]}` instead"
        )
    if key not in keys():
        raise unknown_key(key, at)


def _check_values(key: str, values: Sequence[Any]) -> None:
    """Rejects values that are invalid for the key in any configuration."""
    at = f"--vary {key}"
    if not values:
        raise ConfigError(expected="at least one value", got="none", at=at)
    has_parameters = any(":" in str(value) for value in values)
    for value in values:
        # A number may be the tail of a value split at a comma, as in `ring,watts-strogatz:4,0.1`.
        is_torn = has_parameters and bool(readings(str(value)))
        try:
            taken = value_of(config_from(nested(key, value), at=at), key)
            check(not (is_torn and isinstance(taken, str)), key, "text", value)
        except ConfigError as error:
            hint = "put semicolons between values that hold commas" if is_torn else error.hint
            raise error.changed(at=at, hint=hint) from None


def _check_same(first: Cell, second: Cell) -> None:
    if first != second:
        raise ConfigError(
            message=f"two runs would both be named `{first.run}`",
            at="--vary",
            hint="use values and variant names that differ in more than punctuation",
        )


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
        of_folder = "give a folder of images with `--data`"
        raise ConfigError(
            expected="a recipe that `p2pgan recipes` lists, or a `.toml` file",
            got=f"`{name}`",
            at="RECIPE",
            hint=of_folder if os.path.isdir(name) else nearest(name, names()),
        )
    return Recipe(FOLDER / f"{name}.toml")
