"""`p2pgan keys`: the keys with which daemons encrypt and authenticate."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.group import group
from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_json, say
from p2pgan.text.escaping import shell_word

app = group("Make the keys with which daemons encrypt and authenticate.")


@app.callback()
def _keys() -> None:
    """Does nothing. Without a callback, Typer would turn `keys new` into plain `keys`."""


@app.command()
def new(
    nodes: Annotated[
        list[str] | None,
        typer.Argument(metavar="ID", help="Node ids.  [default: a name based on the host name]"),
    ] = None,
    out: Annotated[Path, typer.Option(help="Key folder, new or existing.")] = Path("keys"),
    json: JsonOption = False,
) -> None:
    """Make a CURVE key pair for each node.

    The keys encrypt and authenticate the nodes' ZeroMQ connections. Secret keys stay in the --out
    folder, readable only by you. Give the public keys in its `authorized_keys` to the other nodes:
    a node accepts only peers whose public keys it has.

    Example: p2pgan keys new 0 1 --out keys
    """
    from p2pgan.daemon.joining import any_name
    from p2pgan.daemon.network.keys import AUTHORIZED, check_new, create

    wanted = dict.fromkeys(nodes or [any_name()])
    for node in wanted:  # all of them first: a refusal leaves nothing behind
        check_new(out, node)
    public_keys = {node: create(out, node).public for node in wanted}
    if json:
        print_json({"folder": str(out), "public_keys": public_keys})
        return
    for node, public in public_keys.items():
        typer.echo(f"{node}  {public}")
    say(
        f"copy the contents of {out / AUTHORIZED} to all other nodes, and start this one with "
        f"`p2pgan node start --keys {shell_word(out)}`"
    )
