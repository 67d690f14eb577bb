"""`p2pgan withdraw`: erases what can be erased of one site from a run's result."""

from typing import Annotated

import typer

from p2pgan.cli.results import RunArgument
from p2pgan.cli.terminal import say
from p2pgan.errors import ConfigError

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
    from p2pgan.api.withdrawing import Withdrawal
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
