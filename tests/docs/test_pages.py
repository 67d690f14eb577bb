"""Every command in the manual and in `--help` parses, and every link has a target."""

import re
import shlex
from pathlib import Path

import pytest

from p2pgan.record.rundir import RunDirectory
from tests.docs.pages import BESIDE_THE_PACKAGE, ROOT, anchors, commands, links
from tests.docs.parsing import ROOT_COMMAND, parse

MANUAL = sorted(ROOT.glob("docs/**/*.md"))
PAGES = [*sorted(ROOT.glob("*.md")), ROOT / "examples/README.md", ROOT / "tools/README.md", *MANUAL]


def help_examples(command):
    for example in re.findall(r"Example: p2pgan (.+?)(?:\n\s*\n|\Z)", command.help, re.DOTALL):
        yield tuple(shlex.split(example))
    for subcommand in getattr(command, "commands", {}).values():
        yield from help_examples(subcommand)


EXAMPLES = [(page, words) for page in PAGES for words in commands(page.read_text("utf-8"))]
EXAMPLES += [(Path("--help"), words) for words in help_examples(ROOT_COMMAND)]


@pytest.fixture
def latest_run(empty_folder):
    """A run for the commands that name none."""
    run = RunDirectory.create(Path("runs/demo"), name="demo")
    run.run_toml.touch()
    run.events.touch()


def test_the_pages_have_examples():
    assert {page.name for page, _ in EXAMPLES} >= {"README.md", "overlays.md", "--help"}
    assert len(EXAMPLES) > 25


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("page", "words"), EXAMPLES, ids=[f"{page.name}: {' '.join(w)}" for page, w in EXAMPLES]
)
@pytest.mark.usefixtures("latest_run")
def test_it_is_understood(page, words):
    parse(words)


@pytest.mark.parametrize(
    "words",
    [("simulate", "--nodess", "3"), ("simulate", "-n", "x"), ("simulat",), ("overlay", "nww")],
)
def test_what_is_wrong_would_be_found(words):
    with pytest.raises(Exception, match=r"(?i)no such|valid integer|whole number"):
        parse(words)


def test_the_reader_of_pages_finds_what_it_should():
    text = (
        "Say `p2pgan inline`.\n\n```console\n$ A=1 p2pgan up -n 5 \\\n    --seed 1  # five\nother\n"
        "```\n\n    p2pgan sample RUN --node 2\n\n```console\na$ ssh b p2pgan data list &\n```\n"
    )
    assert list(commands(text)) == [
        ("up", "-n", "5", "--seed", "1"),
        ("data", "list"),
        ("sample", "RUN", "--node", "2"),
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("page", PAGES, ids=[str(page.relative_to(ROOT)) for page in PAGES])
def test_links_lead_somewhere(page):
    assert [path for path, _ in links(page) if not path.exists()] == []
    assert [(path, name) for path, name in links(page) if name and name not in anchors(path)] == []


def test_a_wheel_has_all_that_its_pages_link_to():
    included = [ROOT.resolve() / name for name in BESIDE_THE_PACKAGE]

    def is_included(path):
        return any(path.resolve().is_relative_to(one) for one in included)

    targets = {path for page in filter(is_included, PAGES) for path, _ in links(page)}
    assert targets
    assert [path for path in targets if not is_included(path)] == []


def test_the_table_of_contents_links_to_every_page():
    contents = ROOT / "docs/README.md"
    assert set(MANUAL) - {contents} <= {path for path, _ in links(contents)}


def test_the_manual_stays_short():
    written = [page for page in MANUAL if page.parent.name != "reference"]
    assert len(written) <= 20
    written.append(ROOT / "docs/reference/reading.md")  # which is not generated
    assert sum(len(page.read_text("utf-8").split()) for page in written) < 29_000


def test_no_guide_needs_a_clone():
    guides = ROOT.glob("docs/guides/*.md")
    assert [page for page in guides if re.search(r"\btools[./]\w", page.read_text("utf-8"))] == []


def test_the_pages_that_the_code_names_exist():
    sources = [*ROOT.glob("p2pgan/**/*.py"), *ROOT.glob("tools/**/*.py"), *ROOT.glob("deploy/*")]
    texts = (source.read_text("utf-8") for source in sources)
    named = {page for text in texts for page in re.findall(r"docs/[\w/-]+\.md", text)}
    assert [page for page in named if not (ROOT / page).exists()] == []


def test_every_picture_is_used():
    used = {path.resolve() for page in PAGES for path, _ in links(page)}
    assert {path.resolve() for path in ROOT.glob("docs/pictures/*")} <= used
