"""The output that a guide shows was recorded from the commands above it."""

import pytest

from tests.docs.pages import GUIDES, RECORDED, seal, typed

SHOWN = {
    "own-images": "p2pgan train ",
    "masks": "p2pgan score run --utility",
    "inspecting": "p2pgan logs summary",
    "comparing": "p2pgan compare ",
    "overlays": "p2pgan overlay stats ",
    "virtual-time": "p2pgan simulate --clock virtual ",
    "daemons": "p2pgan node status ",
    "images": "p2pgan data check ",
    "release": "p2pgan audit ",
}
"""The command whose output each guide shows first."""


def stale(text):
    """Returns the commands whose recorded output does not bear the seal that it should."""
    blocks = [(text[: block.start()], block) for block in RECORDED.finditer(text)]
    assert len(blocks) == text.count("<!-- recorded"), "a `text` block must follow the comment"
    assert all(above.endswith("```\n\n") for above, _ in blocks), "commands must precede it"
    return [typed(above)[-1][1] for above, one in blocks if one["seal"] != seal(above, one["text"])]


def test_recorded_output_belongs_to_its_commands():
    """If not: `python -m tools.make_output GUIDE`."""
    found = {guide: stale(page.read_text("utf-8")) for guide, page in GUIDES.items()}
    assert {guide: commands for guide, commands in found.items() if commands} == {}


@pytest.mark.parametrize(("guide", "command"), SHOWN.items())
def test_a_main_guide_shows_the_output_of_its_command(guide, command):
    text = GUIDES[guide].read_text("utf-8")
    first = RECORDED.search(text)
    assert typed(text[: first.start()])[-1][1].startswith(command)
    assert first["text"].strip()


@pytest.mark.parametrize(
    ("old", "new", "is_stale"),
    [
        ("--seed 1", "--seed 2", True),
        ("logs summary", "logs traffic", True),
        ("nodes = 3", "nodes = 4", True),
        ("FID 20", "FID 10", True),
        ("Run this", "Type this", False),
        ("# the latest run", "# the last run", False),
    ],
)
def test_a_change_is_noticed_unless_it_is_in_the_prose(old, new, is_stale):
    above = (
        "```toml\n# my.toml\nnodes = 3\n```\n\nRun this:\n\n```console\n"
        "$ p2pgan simulate --config my.toml --seed 1\n"
        "$ p2pgan logs summary  # the latest run\n```\n\n"
    )
    output = "FID 20\n"
    page = f"{above}<!-- recorded stdout {seal(above, output)} -->\n```text\n{output}```\n"
    assert not stale(page)
    assert bool(stale(page.replace(old, new))) == is_stale
