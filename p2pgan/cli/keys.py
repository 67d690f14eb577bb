"""`p2pgan keys`: the keys with which daemons encrypt and authenticate."""

from pathlib import Path
from typing import Annotated

import typer

from p2pgan.cli.command_set import command_set
from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import ConfigError
from p2pgan.text.escaping import shell_word

app = command_set("Make the keys with which daemons encrypt and authenticate.")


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
    *,
    host: Annotated[
        str | None,
        typer.Option(
            metavar="HOST[:PORT]",
            help="Where the other sites reach this machine: print this site's line for "
            "`overlay new --sites`. An existing key is kept.  [port: 5550]",
        ),
    ] = None,
    dials_out: Annotated[
        bool,
        typer.Option(
            "--dials-out", help="Print the line of a site that takes no calls, instead of --host."
        ),
    ] = False,
    replace: Annotated[
        bool, typer.Option("--replace", help="Put the existing key aside, and make a new one.")
    ] = False,
) -> None:
    """Make a CURVE key pair for each node.

    The keys encrypt and authenticate the nodes' ZeroMQ connections. Secret keys stay in the --out
    folder, readable only by you. A node accepts only peers whose public keys it has, from a group
    file or from the folder `authorized_keys`.

    Example: p2pgan keys new north --host north.example.org

    Example: p2pgan keys new 0 1 --out keys
    """
    from p2pgan.daemon.network.keys import AUTHORIZED, any_name, check_new, create

    if host is not None and dials_out:
        message, hint = "a site that only dials out has no host", "leave one of the two out"
        raise ConfigError(message=message, at="--host, --dials-out", hint=hint)
    if host is not None or dials_out:
        _introduce(nodes or [], host, out, as_json=json, replaces=replace)
        return
    wanted = dict.fromkeys(nodes or [any_name()])
    for node in wanted if replace else ():
        _put_aside(out, node)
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
        f"`p2pgan node start --keys {shell_word(out)}`; for a group file, repeat this command with "
        "`--host HOST` instead"
    )


def _put_aside(out: Path, node: str) -> None:
    from p2pgan.daemon.network.keys import retire

    say(f"the old key is now in {retire(out, node)}; delete that folder once no run needs it")


def _introduce(
    nodes: list[str], host: str | None, out: Path, *, as_json: bool, replaces: bool
) -> None:
    """Prints the line of one site, and makes its key pair unless it has one."""
    from p2pgan.daemon.network.keys import SECRET, any_name, create, only_owner, own_pair
    from p2pgan.daemon.network.site_lines import check_site_name, site_address, site_line
    from p2pgan.overlay.group_file import caller_address

    if nodes[1:]:
        raise ConfigError(
            message=f"`--host` belongs to one site, but {len(nodes)} ids were given",
            at="--host",
            hint="let each site run this command on its own machine",
        )
    address = None if host is None else site_address(host, "--host")
    node = nodes[0] if nodes else only_owner(out) or any_name()
    check_site_name(node)
    if replaces:
        _put_aside(out, node)
    secret = out / f"{node}{SECRET}"
    is_kept = secret.exists()
    public = (own_pair if is_kept else create)(out, node).public
    line = site_line(node, address or caller_address(public), public)
    if as_json:
        print_json({"folder": str(out), "public_keys": {node: public}, "line": line})
        return
    typer.echo(line)
    state = "was there already, and stays" if is_kept else "stays"
    say(f"send this line to the group's organizer; the secret key {secret} {state} on this machine")
