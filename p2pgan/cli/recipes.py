"""Recipes on the command line: the argument that names one, and the list of all."""

import sys
from typing import Annotated

import typer

from p2pgan.library.recipes import recipe_layers as recipe_layers
from p2pgan.library.recipes import recipe_named as recipe_named
from p2pgan.library.recipes import usual_nodes as usual_nodes

RecipeArgument = Annotated[
    str | None,
    typer.Argument(
        metavar="RECIPE",
        show_default=False,
        help="Named settings, which `--list` of simulate shows, or a file of your own.",
    ),
]


def print_recipes(*, as_json: bool) -> None:
    """What recipes there are and how large each is, on stdout."""
    from p2pgan.comparison.recipes import names, recipe
    from p2pgan.inspect.text import count_text
    from p2pgan.record.rundir import to_json

    told = []
    for found in map(recipe, names()):
        told.append({**found.about_it(), "simulated_nodes": usual_nodes(found.config)})
    if as_json:
        sys.stdout.write(to_json(told))
        return
    for about in told:
        nodes = ", ".join(map(str, about["nodes"]))
        model = about["model"] or f"the usual model of {about['dataset']}"
        name = about["name"]
        typer.echo(f"{name}: {about['about']}")
        typer.echo(
            f"    {model}, {about['iterations']:,} iterations; "
            f"{count_text(about['simulated_nodes'], 'node')} in `p2pgan simulate {name}`; "
            f"{about['runs']} runs of {nodes} nodes in `p2pgan compare {name}`"
        )
