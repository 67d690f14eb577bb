"""`p2pgan recipes`, and the argument that names a recipe."""

from typing import Annotated

import typer

from p2pgan.api.grids import described, recipe_named
from p2pgan.cli.completion import built_in, recipe_names
from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_json

RecipeArgument = Annotated[
    str | None,
    typer.Argument(
        metavar="RECIPE",
        show_default=False,
        help="A name from `p2pgan recipes`, or a recipe's TOML file.",
        autocompletion=recipe_names,
    ),
]


def recipes(recipe: RecipeArgument = None, as_json: JsonOption = False) -> None:
    """List the ready-made experiments, or print one to edit.

    Example: p2pgan recipes quickstart
    """
    chosen = recipe_named(recipe)
    if chosen is None:
        print_recipes(as_json=as_json)
    elif as_json:
        print_json(described(chosen))
    else:
        typer.echo(chosen.path.read_bytes(), nl=False)


def print_recipes(*, as_json: bool) -> None:
    """Prints the built-in recipes (ready-made experiments), with iterations and node counts."""
    if as_json:
        print_json(built_in()["recipes"])
        return
    for about in built_in()["recipes"]:
        nodes = ", ".join(map(str, about["nodes"]))
        model = about["model"] or f"the usual model of {about['dataset']}"
        name = about["name"]
        typer.echo(f"{name}: {about['about']}")
        typer.echo(
            f"    {model}, {about['iterations']:,} iterations; "
            f"{about['simulated_nodes']} nodes in `p2pgan simulate {name}`; "
            f"{about['runs']} runs of {nodes} nodes in `p2pgan compare {name}`"
        )
