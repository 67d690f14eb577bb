"""`p2pgan dashboard`: a page to watch runs on."""

import html
from collections.abc import Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.runs import resolved, run_paths
from p2pgan.cli.terminal import say
from p2pgan.errors import ConfigError
from p2pgan.temporary import temporary_folder
from p2pgan.text.escaping import shell_word

if TYPE_CHECKING:
    from p2pgan.daemon.remote_logs import Mirror

KeysOption = Annotated[
    Path | None,
    typer.Option(help="Folder with your key pair and the members' public keys."),
]

GroupOption = Annotated[
    Path | None,
    typer.Option("--overlay", help="The group file, which has the members' addresses and keys."),
]


def mirror_of(members: Sequence[str], keys: Path | None, overlay: Path | None = None) -> Mirror:
    """Returns an object that copies the logs of a remote run to this machine.

    `members` are addresses of the run's nodes, and `keys` is the folder with the user's key pair.

    Raises:
        ConfigError: if `keys` does not contain exactly one key pair.
    """
    from p2pgan.daemon.network.keys import Keyring, only_owner
    from p2pgan.daemon.remote_logs import Mirror
    from p2pgan.overlay.files import read

    if not (members or overlay):
        raise typer.BadParameter("give a member's address, or `--overlay`", param_hint="ADDRESS")
    group, ring = read(overlay) if overlay else None, None
    keys = keys or (Path("keys") if group and group.public_keys else None)
    if keys is not None:
        owner = only_owner(keys)
        if owner is None:
            raise ConfigError(
                message="the key folder must contain exactly one key pair, your own",
                at=f"--keys {keys}",
                hint=f"if it has none, run `p2pgan keys new watcher --out {shell_word(keys)}`",
            )
        ring = Keyring(keys, owner, group.public_keys if group else None)
    return Mirror(members, ring, say, group)


def dashboard(
    runs: Annotated[
        list[Path] | None,
        typer.Argument(
            metavar="RUN",
            help="Runs, comparisons, or folders of them.  [default: runs]",
            autocompletion=run_paths,
        ),
    ] = None,
    *,
    member: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ADDRESS",
            help="Any member of a remote run, as in `logs fetch`; repeatable.",
        ),
    ] = None,
    keys: KeysOption = None,
    overlay: GroupOption = None,
    host: Annotated[
        str,
        typer.Option(help="Address to listen on; 0.0.0.0 lets other machines connect."),
    ] = "127.0.0.1",
    port: Annotated[
        int,
        typer.Option(
            min=0, max=65535, help="Port to listen on; 0 picks the first free one from 8765."
        ),
    ] = 0,
    url: Annotated[
        str | None,
        typer.Option(help="Public URL behind a proxy, such as https://hub.example/proxy/8765/."),
    ] = None,
    prefix: Annotated[
        str | None,
        typer.Option(
            metavar="PATH", help="Path prefix that a proxy forwards, such as /node/gpu7/8765."
        ),
    ] = None,
    allow_host: Annotated[
        list[str] | None,
        typer.Option(metavar="NAME", help="Another accepted host name, or *.DOMAIN; repeatable."),
    ] = None,
    open_it: Annotated[bool, typer.Option("--open", help="Open it in the browser.")] = False,
) -> None:
    """Watch runs in the browser, live or afterwards.

    Shows progress, samples, scores and failures. Prints its address and serves until Ctrl-C.

    Example: p2pgan dashboard runs/demo

    Example: p2pgan dashboard --member tcp://10.0.0.3:5550 --keys watch
    """
    from threading import Thread

    _check_installed()
    from p2pgan.comparison.directory import default_path
    from p2pgan.dashboard.access import Access, host_names
    from p2pgan.dashboard.server import serve

    watched = [resolved(run) for run in runs or ()]
    if not watched and not (member or overlay):
        watched.append(default_path())
    _check_address(host, port, url, prefix)
    access = Access(names=host_names(allow_host or ()), prefix=prefix, say=say)
    if member or overlay:
        mirror = mirror_of(member or (), keys, overlay)
        watched.append(mirror.copy(None).path)
        Thread(target=mirror.follow, name="mirror", daemon=True).start()

    def ready(url: str) -> None:
        typer.echo(url)
        if open_it:
            typer.launch(_leading_to(url))

    serve(watched, host, port, ready, url, access)


def _leading_to(url: str) -> str:
    """Returns a private page that leads to `url`. Other users can read a browser's arguments."""
    page = temporary_folder() / "dashboard.html"
    refresh = f'<meta http-equiv="refresh" content="0;url={html.escape(url)}">'
    page.write_text(refresh, encoding="utf-8")
    return page.as_uri()


def _check_address(host: str, port: int, url: str | None, prefix: str | None) -> None:
    from p2pgan.dashboard.access import is_loopback

    if url is not None and prefix is not None:
        raise ConfigError(
            message="`--url` and `--prefix` cannot be combined", at="p2pgan dashboard"
        )
    if url is not None and not port:
        raise ConfigError(
            message="`--url` cannot be used without `--port`",
            at="--port",
            hint="set `--port` to the port that the proxy forwards to",
        )
    if not is_loopback(host):
        say(
            "warning: other machines can reach the page, and its traffic is not encrypted; "
            "an `ssh -L` tunnel is safer"
        )


def _check_installed() -> None:
    """Checks that the packages of the web server are installed.

    Raises:
        ConfigError: if one is missing.
    """
    for package in ("starlette", "uvicorn"):
        if find_spec(package) is None:
            raise ConfigError(
                message=f"the package `{package}` is not installed",
                at="p2pgan dashboard",
                hint="install it with `pip install 'p2pgan[ui]'`",
            )
