"""The README and the guides work as written, each from top to bottom in an empty folder."""

import json
import runpy
from pathlib import Path

import pytest
import torch

from p2pgan.plan.own_code.loading import admit
from p2pgan.results.saved import Run
from tests.daemon.forked import Forked
from tests.docs.pages import FENCE, GUIDES, INDENTED, ROOT, blocks, files, prompts
from tests.docs.terminal import NOT_RUN, VARIABLES, Terminal, done, follow
from tests.sites import write_shaded

pytestmark = pytest.mark.usefixtures("empty_folder", "brief_library", "blank_figures")


def check_own_images(printed):
    programs = [code for command, code in printed.items() if " export " in command]
    assert len(programs) == 3
    blocked = "import sys\nsys.modules.update({m: None for m in sys.modules if 'p2pgan' in m})\n"
    checked = "".join(f"{code}assert images.shape == (16, 1, 28, 28)\n" for code in programs)
    with Forked("-c", blocked + checked) as process:
        assert process.wait() == 0, process.output
    assert len(list(Path("samples").rglob("*.png"))) == 100
    assert Run.open(Path("run")).checkpoint("0").iterations == 20


def check_own_code(printed):
    run, z = Run.open(Path("runs/mine"), admit("model", "nets.py:pair")), torch.randn(5, 16)
    trained = run.module(json.loads(Path("mine.json").read_text())["node"])
    torch.testing.assert_close(torch.export.load("mine.pt2").module()(z).flatten(1), trained(z))
    generator, _ = runpy.run_path("nets.py")["pair"]()
    code = done("export runs/mine --model nets.py:pair --out nets.safetensors")
    exec(code, {"generator": generator})
    torch.testing.assert_close(generator.eval()(z), trained(z))
    assert Path("nets.py").read_text() == files("own-code")["nets.py"]
    assert not [p for p in Path("runs").rglob("*.*") if b"nets.py" in p.read_bytes()]


def check_comparing(printed):
    assert [len(list(Path("runs", grid, "runs").iterdir())) for grid in ("real", "mine")] == [6, 4]
    logs = [log.read_text() for log in Path("runs/jobs/jobs").glob("*/*_log.out")]
    assert [log.splitlines()[-1] for log in logs] == ["finished"] * 2


def check_readme(printed):
    for run in ("daemons", "sites"):
        assert len(list(Path("runs", run, "nodes").glob("*/checkpoint.safetensors"))) == 3
    assert len(list(Path("samples").rglob("*.png"))) == 100
    assert Path("generator.pt2").is_file()
    assert Path("runs/offices/report.html").is_file()
    table = Path("runs/ways/table.md").read_text()
    assert all(name in table for name in ("gossip", "fl-gan", "md-gan"))


def check_masks(printed):
    images, masks = ({path.name for path in Path("samples", kind).iterdir()} for kind in KINDS)
    assert len(images & masks) == 100


KINDS = "images", "masks"

CHECKS = {
    "masks": check_masks,
    "README": check_readme,
    "own-images": check_own_images,
    "own-code": check_own_code,
    "comparing": check_comparing,
}
"""What a guide promises beyond the success of its commands."""


@pytest.mark.slow
@pytest.mark.parametrize("guide", [name for name in GUIDES if name != "groups"])
@pytest.mark.usefixtures("no_forecasts", "rough_audits", "rough_releases", "rough_searches")
def test_a_guide_works_as_written(guide, monkeypatch):
    """The guide for groups needs several folders, and has its own test."""
    monkeypatch.setattr("p2pgan.images.example_sites._OF_A_CLASS", 25)
    monkeypatch.setattr("p2pgan.images.example_sites._WITH_MASKS", 60)
    if guide == "README":
        for site, shade in (("north", "dark"), ("south", "light"), ("east", "dark")):
            write_shaded(Path(site), shade)
    if guide == "comparing":
        for site, shade in (("north", "dark"), ("south", "light"), ("east", "dark")):
            write_shaded(Path(site), shade, side=8)
    if guide in ("README", "own-images", "masks", "release"):
        monkeypatch.setenv("P2PGAN_BATCH_SIZE", "2")
        monkeypatch.setitem(VARIABLES, "P2PGAN_ITERATIONS", "4")
    if guide in ("README", "comparing", "masks"):  # `own-images` has the default scorer
        monkeypatch.setitem(VARIABLES, "P2PGAN_SCORE__SCORER", "random")
    printed = follow(guide)
    if guide in CHECKS:
        CHECKS[guide](printed)


def test_the_guide_prints_the_example_that_is_tested():
    example = ROOT / "examples/real_network.py"
    assert files("comparing")[example.name] == example.read_text("utf-8")


def test_each_exemption_is_for_one_command():
    typed = [line for guide in GUIDES for _, text in blocks(guide) for _, line, _ in prompts(text)]
    counts = {start: sum(line.startswith(start) for line in typed) for start in NOT_RUN}
    assert counts == dict.fromkeys(NOT_RUN, 1)


def test_no_command_hides_in_another_kind_of_block():
    for guide, page in GUIDES.items():
        assert not INDENTED.search(FENCE.sub("", page.read_text("utf-8"))), guide
        for language, text in blocks(guide):
            assert language in ("console", "python", "toml", "json", "sql", "text"), guide
            assert bool(prompts(text)) == (language == "console"), guide


def test_a_file_that_no_command_has_made_is_noticed():
    with Terminal() as terminal, pytest.raises(AssertionError, match="OverlayError"):
        terminal.run("p2pgan overlay show three.json")
