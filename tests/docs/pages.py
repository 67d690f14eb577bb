"""Reads code blocks, commands and links from the manual."""

import hashlib
import re
import shlex
import tomllib
from pathlib import Path

ROOT = Path(__file__).parents[2]
OTHER_GUIDES = [ROOT / "README.md", ROOT / "docs/methods/algorithms.md"]
GUIDES = {page.stem: page for page in [*OTHER_GUIDES, *sorted(ROOT.glob("docs/guides/*.md"))]}

_BUILD = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["hatch"]["build"]
BESIDE_THE_PACKAGE = [*_BUILD["targets"]["wheel"]["force-include"]]
"""The files and folders of the repository that a wheel includes."""

FENCE = re.compile(r"^```([^\n]*)\n(.*?)^```", re.MULTILINE | re.DOTALL)
INDENTED = re.compile(r"(?:^ {4}\S.*\n?)+", re.MULTILINE)
PROMPT = re.compile(r"^([a-z]?)\$ (.+?)(?: +# .*)?\n((?:(?![a-z]?\$ ).*\n)*)", re.MULTILINE)
FILE_NAME = re.compile(r"# (\w+\.\w+)\n")
RECORDED = re.compile(
    r"^<!-- recorded (?P<streams>output|stdout) ?(?P<seal>\w*) -->\n```text\n(?P<text>.*?)^```",
    re.MULTILINE | re.DOTALL,
)
"""What the last command above has printed. `tools/make_output.py` writes the text and its seal."""


def blocks(guide):
    """Language and text of each fenced block."""
    return FENCE.findall(GUIDES[guide].read_text("utf-8"))


def files(guide):
    """The blocks whose first line names a file, by that name."""
    named = ((FILE_NAME.match(text), text) for _, text in blocks(guide))
    return {name[1]: text[name.end() :] for name, text in named if name}


def prompts(block):
    """Machine, command and shown output of each prompt."""
    return PROMPT.findall(re.sub(r"\\\n *", "", block))


def typed(text):
    """Machine and command of each prompt in the text of a page."""
    return [(on, line) for _, block in FENCE.findall(text) for on, line, _ in prompts(block)]


def seal(above, output):
    """A checksum that ties recorded output to the commands and files in the text above it."""
    written = [block for _, block in FENCE.findall(above) if FILE_NAME.match(block)]
    return hashlib.sha256(repr((written, typed(above), output)).encode()).hexdigest()[:8]


def commands(text):
    """The arguments after `p2pgan` of every command line in code blocks."""
    fenced = [block for _, block in FENCE.findall(text)]
    for block in fenced + INDENTED.findall(FENCE.sub("", text)):
        for line in block.replace("\\\n", " ").splitlines():
            start = r" *(?:[a-z]?\$ )?(?:[A-Z0-9_]+=\S* )*(?:(?:ssh|torchrun) .*? )?"
            if found := re.fullmatch(start + r"p2pgan (.*?)(?: &)?", line):
                yield tuple(shlex.split(found[1], comments=True))


def links(page):
    """Path and anchor of each relative link."""
    found = re.findall(r"\]\(([^)#:]*)(?:#([^)]*))?\)", _prose(page))
    return [(page.parent / path if path else page, anchor) for path, anchor in found]


def anchors(page):
    headings = re.findall(r"^#+ (.+)$", _prose(page), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def _prose(page):
    return FENCE.sub("", page.read_text("utf-8"))
