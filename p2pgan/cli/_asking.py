"""Sends one request to the running daemons that a command selects, and prints their answers."""

from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from p2pgan.cli.runs import run_option
from p2pgan.cli.terminal import print_json, print_whole, say
from p2pgan.errors import ConfigError, ProtocolError, TransportError
from p2pgan.text.escaping import printable

if TYPE_CHECKING:
    from p2pgan.daemon.control import Answer, Request

RunOption = Annotated[
    Path | None,
    run_option(
        "All daemons in this run directory.  [default for status, peers and scores: the latest]",
        of_daemons=True,
    ),
]
ControlOption = Annotated[
    str | None,
    typer.Option("--control", help="One daemon, by the control address that it printed."),
]


_OF_A_NODE = ("node", "peer", "relay")
"""The fields of a reply that hold a node's id."""


def answers_to(
    run: Path | None, control: str | None, question: "Request", *, as_json: bool
) -> list[dict[str, Any]]:
    """Asks the selected nodes, and returns their replies. Only JSON keeps ids for sites' names."""
    answers = _ask_all(_controls(run, control), question)
    names = {} if as_json else names_in(run)
    for answer in answers if names else ():
        links = answer.get("peers")  # a status has only their number
        for row in (answer, *(links if isinstance(links, list | tuple) else ())):
            row |= {key: names[row[key]] for key in _OF_A_NODE if row.get(key) in names}
    return answers


def names_in(run: Path | None) -> Mapping[str, str]:
    """Returns the names of a run's sites, by node id."""
    from p2pgan.inspect._named import site_names
    from p2pgan.record.rundir import RunDirectory

    return {} if run is None else site_names(RunDirectory.open(run))


def _controls(run: Path | None, control: str | None) -> dict[str, str]:
    """Returns the control addresses selected by `--run` or `--control`, by node id.

    With `--control`, the node's id is not known, so the key is an empty string.
    """
    if (run is None) == (control is None):
        raise ConfigError(
            message="give exactly one of `--run DIR` and `--control ADDRESS`",
            at="p2pgan node",
            hint="use `--run latest` for the most recent run" if run is None else "",
        )
    return {"": control} if control is not None else _logged_controls(run)


def _logged_controls(run: Path | None) -> dict[str, str]:
    """Returns each node's latest control address from its log, except for nodes that stopped."""
    from p2pgan.record.reader import skimmed
    from p2pgan.record.rundir import RunDirectory
    from p2pgan.record.schema import NodeStarted, NodeStopped

    assert run is not None
    controls: dict[str, str] = {}
    for path in RunDirectory.open(run).event_files():
        for record in skimmed([path]):
            if isinstance(record.body, NodeStarted) and record.body.control is not None:
                controls[record.node] = record.body.control
            elif isinstance(record.body, NodeStopped):
                controls.pop(record.node, None)
    if not controls:
        raise TransportError(message="no node of this run is still running", at=str(run))
    return controls


def _ask_all(controls: dict[str, str], question: "Request") -> list[dict[str, Any]]:
    """Sends a request to all control addresses in `controls` in parallel, and returns the replies.

    A reply has the key `error` if its node did not respond or declined.
    """
    from concurrent.futures import ThreadPoolExecutor

    with ThreadPoolExecutor(max_workers=16) as pool:
        futures = {
            node: pool.submit(_ask, node, address, question) for node, address in controls.items()
        }
        return [future.result() for future in futures.values()]


def _ask(node: str, address: str, question: "Request") -> dict[str, Any]:
    import msgspec

    from p2pgan.daemon.control import Declined, request

    try:
        answer: Answer = request(address, question)
    except (TransportError, ProtocolError) as error:
        return {"node": node, "control": address, "answer": "no answer", "error": str(error)}
    if isinstance(answer, Declined):
        fields = {"node": answer.node, "control": address, "answer": "declined"}
        return {**fields, "error": f"node `{answer.node}` declined: {answer.reason}"}
    fields = msgspec.to_builtins(answer)
    fields.pop("type")
    return {"control": address, **fields}


def print_answers(
    answers: list[dict[str, Any]],
    columns: tuple[str, ...],
    *,
    as_json: bool,
    rows: list[dict[str, Any]] | None = None,
) -> None:
    """Prints the nodes' replies as a table or JSON, and exits with status 1 if any is an error.

    If `rows` is given, the table shows them instead of the raw replies in `answers`.
    """

    if as_json:
        print_json({"nodes": answers})
    else:
        rows = [row for row in (answers if rows is None else rows) if row["node"]]
        if rows:
            _print_table(rows, columns)
    silent = [answer for answer in answers if "error" in answer]
    for answer in silent:
        say(f"p2pgan: {answer['error']}")
    if silent:
        raise typer.Exit(1)


def _print_table(rows: list[dict[str, Any]], columns: tuple[str, ...]) -> None:
    from rich.console import Console
    from rich.table import Table

    table = Table(box=None, pad_edge=False)
    for column in columns:
        table.add_column(column.replace("_", " "), justify="left" if column == "node" else "right")
    for row in rows:
        shown = [row.get(column, "") for column in columns]
        if "error" in row:
            shown = [row["node"], row["answer"], *[""] * (len(columns) - 2)]
        table.add_row(*(printable("-" if value is None else str(value)) for value in shown))
    print_whole(Console(markup=False, emoji=False), table)
