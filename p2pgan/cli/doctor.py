"""`p2pgan doctor`: checks that this machine can run a node and reach its neighbors."""

import time
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from p2pgan.cli.options import JsonOption
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import ConfigError
from p2pgan.paths import data_dir

if TYPE_CHECKING:
    from p2pgan.daemon.doctor import CheckedNode, CheckResult
    from p2pgan.gan.scoring.hub import HubFile

AGAIN_S: Final = 1.0
"""The pause between two attempts to reach a neighbor that does not answer."""

_AGREEMENT_MIN: Final = 0.95
"""The minimum cosine similarity between the weight updates on a device and on the CPU."""

REACH_S: Final = 3.0
"""The timeout for a neighbor's answer."""


def doctor(
    *,
    overlay: Annotated[
        str | None,
        typer.Option(help="Overlay file; also test the addresses of the node `--id` in it."),
    ] = None,
    id: Annotated[
        str | None, typer.Option("--id", help="Which node of the overlay.  [default: by its key]")
    ] = None,
    listen: Annotated[
        float,
        typer.Option(
            metavar="SECONDS",
            min=0,
            help="Listen on the node's address for this long, and keep retrying its neighbors.",
        ),
    ] = 0.0,
    keys: Annotated[
        Path | None, typer.Option(help="Folder with the node's key pair, as `node start` takes it.")
    ] = None,
    out: Annotated[Path, typer.Option(help="Where runs will be written.")] = Path("runs"),
    device: Annotated[
        str | None,
        typer.Option(
            help="Also get the pretrained weights, and compare a few training steps on this device "
            "(cuda, mps) with the CPU."
        ),
    ] = None,
    json: JsonOption = False,
) -> None:
    """Check that this machine can run a node: versions, disk, data, ports.

    Exits with status 1 if a check fails. A neighbor that does not respond is only a warning. To
    test a connection in both directions, run this on both machines at once with --listen.

    Example: p2pgan doctor --overlay group.json --listen 60
    """
    from p2pgan.daemon import doctor as findings_of

    place = _place(overlay, id, keys)
    if listen and place is None:
        raise ConfigError(
            message="`--listen` needs to know which node's address to listen on",
            at="--listen",
            hint="add `--overlay FILE` and `--id NODE`",
        )
    neighbors = 0 if place is None else len(place.neighbors)
    findings = [*findings_of.machine(out, data_dir(), neighbors), findings_of.keys(place)]
    if place is not None:
        findings += _ports(place, listen)
    if device is not None:
        findings += _device(device)
    _print(findings, as_json=json)
    if any(finding.verdict == "failed" for finding in findings):
        raise typer.Exit(1)


def _device(device: str) -> Iterator[CheckResult]:
    from p2pgan.daemon.doctor import CheckResult
    from p2pgan.gan.scoring import dino, efficientnet, resnet
    from p2pgan.plan.device_check import trials

    for_model = [*_missing("the model for own images", resnet.WEIGHTS, dino.WEIGHTS)]
    yield from (*for_model, *_missing("the scorer for own images", efficientnet.WEIGHTS))
    for trial in trials(device, has_pretrained=not for_model):
        is_right = trial.agreement >= _AGREEMENT_MIN
        yield CheckResult(
            check=trial.name,
            verdict="ok" if is_right else "failed",
            found=trial.fault
            or f"agreement {trial.agreement:.4f}; {trial.per_s:,.1f} iterations a second on "
            f"{device}, and {trial.cpu_per_s:,.1f} on the CPU",
            hint="" if is_right else "train with `--device cpu`, and report this as a bug",
        )


def _missing(check: str, *files: HubFile) -> Iterator[CheckResult]:
    """Gets files of pretrained weights, and yields a warning for the first that cannot be had."""
    from p2pgan.daemon.doctor import CheckResult
    from p2pgan.gan.scoring import hub

    try:
        for file in files:
            hub.fetched(file, check)
    except ConfigError as error:
        yield CheckResult(check=check, verdict="warning", found=error.message, hint=error.hint)


def _place(overlay: str | None, id: str | None, keys: Path | None) -> CheckedNode | None:
    """Returns the address, neighbors and keys of node `id` in the graph file `overlay`.

    Returns `None` if none of the three options was given.

    Raises:
        ConfigError: if the overlay is missing, nothing tells the id, or the node's key is missing.
        OverlayError: if there is no such file, or no such node in it.
    """
    if overlay is None and id is None and keys is None:
        return None
    from p2pgan.daemon.doctor import CheckedNode
    from p2pgan.daemon.network.keys import KEYS_FOLDER, check_member, id_by_key
    from p2pgan.daemon.start.servers import behind_router
    from p2pgan.overlay import files
    from p2pgan.overlay.group_file import is_group

    graph = None if overlay is None else files.read(overlay)
    if graph is not None and is_group(graph) and graph.public_keys:
        keys = keys or Path(KEYS_FOLDER)
    if graph is not None and keys is not None:
        id = id or id_by_key(keys, graph)
        check_member(keys, graph, id, str(overlay))
    if graph is None or id is None:
        raise ConfigError(
            message="testing a node needs `--overlay FILE` and `--id NODE` together", at="doctor"
        )
    place = CheckedNode.of(graph, id, keys, say)
    if is_group(graph) and place.keys and place.address:
        return replace(place, address=behind_router(place.address) or place.address)
    return place


def _ports(place: CheckedNode, listen_s: float) -> Iterator[CheckResult]:
    """Tests whether the node can listen on its address and reach each neighbor; yields the results.

    It keeps listening, and retries neighbors that do not respond, for `listen_s` seconds.
    """
    from p2pgan.daemon.doctor import attended, neighbor, stand_in

    own, transport = stand_in(place)
    yield own
    ends_s = time.monotonic() + listen_s
    with attended(transport):
        findings = {peer: neighbor(place, peer, REACH_S) for peer in place.neighbors}
        # Keep listening even if all neighbors were reached: they may be about to test this node.
        while (left_s := ends_s - time.monotonic()) > 0:
            time.sleep(min(AGAIN_S, left_s))
            findings |= {
                peer: neighbor(place, peer, REACH_S)
                for peer, finding in findings.items()
                if finding.verdict == "warning"
            }
    yield from findings.values()


def _print(findings: list[CheckResult], *, as_json: bool) -> None:
    if as_json:
        print_json({"findings": [asdict(finding) for finding in findings]})
        return
    width = max(len(finding.check) for finding in findings)
    for finding in findings:
        hint = f" (hint: {finding.hint})" if finding.hint else ""
        typer.echo(f"{finding.verdict:8} {finding.check:{width}}  {finding.found}{hint}")
