"""Parses command lines without running them."""

from contextlib import ExitStack

import typer

from p2pgan.cli.app import app

ROOT_COMMAND = typer.main.get_command(app)


def parse(words):
    """Parses a command line down to its last command, which is not run.

    Raises:
        Exception: of the command line, for an unknown command or option or a value of a wrong type.
    """
    command, name, rest, parent = ROOT_COMMAND, "p2pgan", list(words), None
    with ExitStack() as contexts:  # an open one would reword the messages of later commands
        while True:
            context = command.make_context(name, rest, parent=parent)
            contexts.callback(context.close)
            if not hasattr(command, "commands"):
                return
            name, command, rest = command.resolve_command(
                context, [*context._protected_args, *context.args]
            )
            parent = context


def leaf_commands(command=ROOT_COMMAND, words=()):
    """Returns every listed command that has no subcommands, by its words after `p2pgan`."""
    if not hasattr(command, "commands"):
        return {" ".join(words): command}
    found = {}
    for name, below in command.commands.items():
        if not below.hidden:
            found |= leaf_commands(below, (*words, name))
    return found
