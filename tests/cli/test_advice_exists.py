"""Every command, option and setting that a message names exists, and its value parses.

The messages are the string literals of the package, other than docstrings.
"""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
import typer

import p2pgan
from p2pgan.config.toml import keys
from p2pgan.errors import P2PGanError
from p2pgan.request.sources import Sources
from tests.docs.parsing import ROOT_COMMAND, leaf_commands

PACKAGE = Path(p2pgan.__file__).parent
COMMANDS = leaf_commands()
CONTEXT = ROOT_COMMAND.make_context("p2pgan", ["config"])
GROUPS = {name.split()[0] for name in COMMANDS if " " in name}
TABLES = {key.partition(".")[0] for key in keys() if "." in key}

HOLE = "§"
"""Stands for a value that a message computes."""

COMMAND_LINE = re.compile(
    r"(?:(?:`|^\s+|^(?=p2pgan \S+ --)|: |with )p2pgan "
    rf"|`(?=(?:{'|'.join(GROUPS)}) [a-z]+[ `]))([^`\n]*)",
    re.MULTILINE,
)
"""Finds the words after `p2pgan`, which a message may leave out before a group of commands."""

OTHER_PROGRAMS = ("hf download", "tensorboard ", "python -m ", "pip install", "`ulimit ", "`jq ")
OTHER_OPTIONS = {
    "cli/command_set.py": {"--lr", "--learning-rate", "--epochs"},
    "comparison/cluster/engines.py": {
        "--name",
        "--all",
        "--array",
        "--states",
        "--noheader",
        "--format",
        "--quiet",
    },
    "gan/scoring/": {"--local-dir"},
}
"""Options of other programs that are named without them."""

READERS = {
    "comparison/": "compare",
    "api/comparing": "compare",
    "api/grid": "compare",
    "api/node": "node start",
    "api/other_sites": "node start",
    "daemon/doctor": "doctor",
    "daemon/process": "node start",
    "dashboard/": "dashboard",
    "views/diagnosis/": "node start",  # its remedies are for the next start of the nodes
    "views/": "logs",
    "record/verdict": "simulate",
    "views/terminal/overview": "simulate",
    **{f"cli/{name.split()[0]}.py": name.split()[0] for name in COMMANDS},
}
"""The command, or group of commands, that shows the messages of each part of the package."""


@cache
def messages():
    """Returns each message with its file."""
    found = []
    for path in sorted(PACKAGE.rglob("*.py")):
        nodes = [*ast.walk(ast.parse(path.read_text("utf-8")))]
        skipped = {id(node.value) for node in nodes if isinstance(node, ast.Expr)}
        skipped |= {id(part) for n in nodes if isinstance(n, ast.JoinedStr) for part in n.values}
        for node in (node for node in nodes if id(node) not in skipped):
            parts = node.values if isinstance(node, ast.JoinedStr) else [node]
            texts = [getattr(part, "value", None) for part in parts]
            if isinstance(node, ast.JoinedStr | ast.Constant):
                text = "".join(text if isinstance(text, str) else HOLE for text in texts)
                found.append((path.relative_to(PACKAGE).as_posix(), re.sub("{.*?}", HOLE, text)))
    return [(file, text) for file, text in found if re.search("`|--|p2pgan ", text)]


def is_literal(value):
    return bool(value) and not re.search(f"[{HOLE}…A-Z]", value)


def commands_of(prefix):
    return [one for name, one in COMMANDS.items() if f"{name} ".startswith(f"{prefix} ".lstrip())]


def option_faults(text, prefix):
    """Yields what is wrong with the options in `text` for commands that begin with `prefix`."""
    parameters = [one for command in commands_of(prefix) for one in command.params]
    for flag, value in re.findall(
        r"(?:(?<![\w-])(--[a-z][a-z-]*|(?<=[` ])-[a-z]\b))(?: (\S+)`)?", text
    ):
        known = [one for one in parameters if flag in (*one.opts, *one.secondary_opts)]
        if not known and flag != "--help" and (prefix or flag != "--version"):
            yield f"`p2pgan {prefix}` has no `{flag}`"
        elif is_literal(value) and not any(takes(one, value) for one in known):
            yield f"`{flag}` does not take `{value}`"


def takes(parameter, value):
    if value == "latest":  # there is no run here
        return True
    try:
        parameter.process_value(CONTEXT, [value] if parameter.multiple else value)
    except typer.BadParameter, P2PGanError:
        return False
    return not parameter.is_flag


def setting_faults(text):
    assigned = re.findall(r"(?:--set |`)([a-z_.]+)=([^\s`]*)", text)
    for key, value in assigned + [(key, "") for key in re.findall(r"`(\w+\.[a-z_]+)`", text)]:
        is_setting = f"--set {key}" in text or key in keys() or key.split(".")[0] in TABLES
        if is_setting and key not in keys() and not re.search(r"\.(json|toml|py|csv|txt)$", key):
            yield f"there is no setting `{key}`"
        elif key in keys() and is_literal(value):
            try:
                Sources({}, assignments=[f"{key}={value}"]).config()
            except P2PGanError as error:
                yield str(error)


def faults(text, reader=""):
    """Yields what is wrong with a message that the commands beginning with `reader` show."""
    yield from setting_faults(text)
    for words in COMMAND_LINE.findall(text):
        first, second, *_ = [*words.split(), "", ""]
        name = f"{first} {second}".strip() if first in GROUPS and is_literal(second) else first
        if is_literal(first) and not first.startswith("-") and not commands_of(name):
            yield f"there is no command `p2pgan {name}`"
        else:
            yield from option_faults(words, name if commands_of(name) else "")
    rest = COMMAND_LINE.sub("", text)
    if not any(program in rest for program in OTHER_PROGRAMS):
        yield from option_faults(rest, reader if rest == text else "")


@pytest.mark.slow
def test_all_that_the_messages_name_exists():
    wrong = []
    for file, text in messages():
        reader = next((name for start, name in READERS.items() if file.startswith(start)), "")
        others = {
            f"`{one}`" for at in OTHER_OPTIONS if file.startswith(at) for one in OTHER_OPTIONS[at]
        }
        wrong += [
            f"{file}: {fault}, in: {text[:120]}"
            for fault in faults(text, reader)
            if fault.split()[-1] not in others
        ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.slow
def test_the_search_finds_the_messages():
    assert sum("`--" in text for _, text in messages()) > 200
    assert sum("`p2pgan " in text for _, text in messages()) > 40


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("text", "reader"),
    [
        ("use `--batch-sise 4`", ""),
        ("use a smaller `--batch-size`", "sample"),
        ("use `--final everyone`", ""),
        ("use `--iterations many`", ""),
        ("use `--set train.los=hinge`", ""),
        ("use `--set batch_size=few`", ""),
        ("raise `score.patients`", ""),
        ("run `p2pgan node continue`", ""),
        ("run `node stop --minutes 5`", ""),
        ("continue with: p2pgan sample § --resume §", ""),
    ],
)
def test_a_wrong_message_is_noticed(text, reader):
    assert len([*faults(text, reader)]) == 1
