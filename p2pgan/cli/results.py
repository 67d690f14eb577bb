"""`p2pgan export`, `audit` and `withdraw`, which decide what of a result may be released.

All commands that use saved generators open their run with `open_run`, and share these options.
"""

from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from p2pgan.cli.options import ForceOption, JsonOption, images_path
from p2pgan.cli.runs import run_argument
from p2pgan.cli.terminal import print_json, say
from p2pgan.errors import ConfigError, unknown_name
from p2pgan.plan.own_code.loading import admit
from p2pgan.text.escaping import printable
from p2pgan.user_code import is_own

if TYPE_CHECKING:
    from p2pgan.results.saved import Run

_FAILING = {"leak": ("leak",), "inconclusive": ("leak", "inconclusive")}
"""The outcomes of an audit that fail, by the value of `--fail-on`."""

_EXIT_AUDIT_FAILED = 3

RunArgument = Annotated[Path, run_argument("A run directory.")]
ModelOption = Annotated[
    str | None,
    typer.Option(
        metavar="FILE.py:FUNCTION",
        help="Your copy of the model's code, if the run used a custom model.",
    ),
]
CheckpointOption = Annotated[
    str,
    typer.Option(
        metavar="last|best|personal",
        autocompletion=lambda: ["last", "best", "personal"],
        help="Use each node's latest, best-scoring or personalized networks.",
    ),
]
NodeOption = Annotated[
    str | None, typer.Option(help="The node whose generator is used.  [default: the best-scoring]")
]
EverybodyOption = Annotated[
    bool,
    typer.Option(
        "--everybody", help="Use all nodes' generators, with equally many images from each."
    ),
]
LeakOption = Annotated[
    bool,
    typer.Option(
        "--accept-leak",
        help="Use a generator that is known to copy training images, or has failed an audit.",
    ),
]


def open_run(path: Path, model: str | None, checkpoint: str) -> Run:
    """Opens a run's saved networks for a command such as `sample`; notices go to stderr.

    `model` names the user's own model code, if any. `checkpoint` is `last`, `best` or `personal`.
    """
    from p2pgan.results.finished import to_sample
    from p2pgan.results.saved import Run

    path = to_sample(path, checkpoint, say)
    opened = Run.open(path, admit("model", model)).at_checkpoint(checkpoint)
    return replace(opened, say=say)


def export(
    run: RunArgument,
    *,
    out: Annotated[
        Path,
        typer.Option(
            help="FILE.pt2 for PyTorch, FILE.onnx for ONNX Runtime and others, or "
            "FILE.safetensors: tensors, and the code of the layers."
        ),
    ],
    node: NodeOption = None,
    checkpoint: CheckpointOption = "last",
    data: Annotated[
        Path | None,
        typer.Option(
            metavar="PATH",
            parser=images_path,
            help="The node's own images, to look for copies of them.  [default: as in the run]",
        ),
    ] = None,
    model: ModelOption = None,
    accept_leak: LeakOption = False,
    force: Annotated[bool, typer.Option("--force", help="Replace an earlier export.")] = False,
) -> None:
    """Export a generator to a file that can be used without p2pgan.

    Prints Python code that loads the file, and writes the class names and scores to a JSON file
    beside it. It first checks the generator against the training images that are here, and refuses
    one in which any site has found a leak.

    Example: p2pgan export runs/demo --out generator.pt2
    """
    from p2pgan.images.release.exporting import check_export, write_export

    check_export(out, is_own=is_own(model or ""), force=force)
    opened = open_run(run, model, checkpoint)
    images = None if data is None else str(data)
    typer.echo(write_export(opened, node, out, images, accept_leak=accept_leak), nl=False)


def audit(
    run: RunArgument,
    *,
    out: Annotated[Path, typer.Option(help="The HTML page; FILE.json gets its data.")] = Path(
        "audit.html"
    ),
    node: NodeOption = None,
    checkpoint: CheckpointOption = "last",
    data: Annotated[
        str | None,
        typer.Option(metavar="PATH", help="The site's own images.  [default: as in the run]"),
    ] = None,
    show_real: Annotated[
        bool, typer.Option("--show-real", help="Show the real images that samples are closest to.")
    ] = False,
    fail_on: Annotated[
        str | None,
        typer.Option(
            metavar="leak|inconclusive",
            autocompletion=lambda: [*_FAILING],
            help="Exit with status 3 on a leak, or also if the audit cannot tell.",
        ),
    ] = None,
    model: ModelOption = None,
    force: ForceOption = False,
    json: JsonOption = False,
) -> None:
    """Write an HTML privacy report on a trained generator.

    The report is meant for a data-protection officer. It covers image quality, memorized training
    images, information leaks and what was sent to other nodes. Run it on the machine that has the
    training images. A later `p2pgan export` includes the report's conclusion. In a group,
    FILE.verdict has that conclusion with the site's signature, for `p2pgan verdicts`.

    Example: p2pgan audit runs/demo --out audit.html
    """
    from p2pgan.images.audit import report as audits
    from p2pgan.images.release.verdict_files import SUFFIX
    from p2pgan.results.export import is_audit
    from p2pgan.results.generators import check_file, choose
    from p2pgan.results.run_evaluation import Evaluation

    if fail_on is not None and fail_on not in _FAILING:
        raise unknown_name(ConfigError, "an outcome", fail_on, _FAILING, "--fail-on")
    check_file(out, ".html", "--out", force=force)
    if (beside := out.with_suffix(".json")).exists() and not is_audit(beside):
        message = f"the audit would replace `{beside.name}`, which no audit has written"
        raise ConfigError(message=message, at=str(out), hint="choose another name with `--out`")
    check_file(beside, ".json", "--out", force=force)
    opened = open_run(run, model, checkpoint)
    evaluation = Evaluation(opened, choose(opened, node, everybody=False), None, data)
    document = audits.audit(evaluation, out, shows_real=show_real)
    if json:
        print_json(document)
    else:
        lines = [document["verdict"], *map(printable, document["answers"]["reasons"])]
        if document["outcome"] != "leak":
            lines.append(printable(document["answers"]["power"]))
        written = [out.with_suffix(suffix) for suffix in (".html", ".json", SUFFIX)]
        typer.echo("\n".join([*lines, ", ".join(str(one) for one in written if one.is_file())]))
    if document["outcome"] in _FAILING.get(fail_on or "", ()):
        raise typer.Exit(_EXIT_AUDIT_FAILED)


def verdicts(
    run: RunArgument,
    files: Annotated[
        list[Path] | None,
        typer.Argument(metavar="[FILE.verdict]...", help="Signed verdicts of other sites' audits."),
    ] = None,
    *,
    out: Annotated[
        Path | None, typer.Option(help="An HTML page on the whole group, for an ethics board.")
    ] = None,
    model: ModelOption = None,
    force: ForceOption = False,
    json: JsonOption = False,
) -> None:
    """Show each site's verdict on a run's generator, and take those of other sites' audits.

    A leak at any site stops `sample` and `export`, also in the group's next editions.

    Example: p2pgan verdicts runs/demo north.verdict --out group.html
    """
    from p2pgan.images.audit.group_record import group_record, write_page
    from p2pgan.images.release import verdict_files
    from p2pgan.results.best_node import taken
    from p2pgan.results.generators import check_file

    if out is not None:
        check_file(out, ".html", "--out", force=force)
    opened = open_run(run, model, "last")
    verdict_files.take(opened, files or [])
    record = group_record(opened, taken(opened, None).node)
    if out is not None:
        write_page(record, out)
    if json:
        print_json(record)
    else:
        for site in record["sites"]:
            typer.echo(printable(f"{site['name']}: {site['verdict']}"))


YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Erase without asking.")]


def withdraw(
    run: RunArgument,
    site: Annotated[str, typer.Argument(metavar="SITE", help="The site's name, or its node id.")],
    *,
    yes: YesOption = False,
) -> None:
    """Erase a site from a run's result and checkpoints, as far as that is possible.

    It first lists what it erases and what it cannot, and asks. It changes only this directory.

    Example: p2pgan withdraw runs/demo north
    """
    from p2pgan.images.release.withdrawing import Withdrawal
    from p2pgan.results.saved import Run

    withdrawal = Withdrawal.of(Run.open(run), site)
    withdrawal.check()
    typer.echo("\n".join(withdrawal.lines()))
    if not yes:
        confirm("Erase this for good?", "withdraw")
    withdrawal.carry_out()
    say("the site is withdrawn from this directory")


def confirm(question: str, command: str) -> None:
    """Asks the user, and raises a `ConfigError` unless the answer is yes."""
    try:
        typer.confirm(question, abort=True, err=True)
    except typer.Abort:
        hint = "add `--yes` to go on without a prompt"
        raise ConfigError(message="nothing was changed", at=command, hint=hint) from None
