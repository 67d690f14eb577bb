"""A group releases together: real daemons, each in a folder of its own."""

import json
import shutil
from contextlib import ExitStack
from pathlib import Path

import numpy as np
import pytest

from p2pgan.errors import ConfigError
from tests.daemon.forked import Forked
from tests.docs.terminal import done, p2pgan
from tests.ports import free_ports
from tools.reliability.leaks import QUICK, write_images

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("rough_audits", "rough_releases")]

SITES = ("north", "south", "east")
PROGRAM = """
import sys
from p2pgan.__main__ import main
from p2pgan.images.audit.copying import CopyCheck
if sys.argv.pop(1) == "copied":
    CopyCheck.finds_copying = lambda *_, **__: True
main()
"""


@pytest.fixture(autouse=True)
def _sites(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for number, site in enumerate(SITES):
        write_images(Path(site, "train"), 40, rng := np.random.default_rng(number))
        write_images(Path(site, "test"), 30, rng)


def group(places, options):
    lines = [done(f"keys new {name} --out keys-{name} {place}") for name, place in places.items()]
    Path("sites.txt").write_text("".join(lines))
    done(f"overlay new --sites sites.txt --out group.json -i 4 {QUICK} {options}")


def chain():
    """`east` only dials out, and hears of `north` only through `south`."""
    north, south = (f"--host 127.0.0.1:{port}" for port in free_ports(2))
    group({"north": north, "south": south, "east": "--dials-out"}, "--set model=mlp-digits")


def train(nodes=SITES, copied=""):
    """Returns each node's output. The check of the site `copied` finds copies."""
    with ExitStack() as stack:
        started = {}
        for node in nodes:
            words = f"node start --overlay group.json --keys keys-{node} --out run-{node}"
            words += f" --data {node}" * (node in SITES)
            kind = "copied" if node == copied else "honest"
            started[node] = stack.enter_context(Forked("-c", PROGRAM, kind, *words.split()))
        statuses = [one.wait() for one in started.values()]
        assert not any(statuses), [one.output for one in started.values()]
        return {node: one.output for node, one in started.items()}


def refusal(command):
    error = p2pgan(command).exception
    assert isinstance(error, ConfigError), error
    return str(error)


def checks(node):
    done(f"export run-{node} --out {node}.safetensors --force")
    return json.loads(Path(f"{node}.json").read_text())["checks"]


def test_a_leak_at_one_site_stops_all_until_that_site_passes_a_later_edition():
    chain()
    said = train(copied="north")
    assert all("its verdict on the last generator" in one for one in said.values())
    assert "the check at `north` has found a leak" in said["east"]
    for site in ("south", "east"):
        assert "`north` has found a leak in it" in refusal(f"sample run-{site} --out made")
        assert "`north`" in refusal(f"export run-{site} --out made.safetensors")
    shutil.copy("run-east/nodes/east/checkpoint.safetensors", "carried.safetensors")
    done(f"train east --from carried.safetensors -i 1 --out alone {QUICK}")
    assert "`north`" in refusal("sample alone --out made")
    done("overlay new group.json --out group.json")
    train()
    assert checks("east")["passed"] == 3


def test_a_later_audit_reaches_the_others_by_a_signed_file(monkeypatch):
    chain()
    train()
    assert [checks(site)["passed"] for site in SITES] == [3, 3, 3]
    with monkeypatch.context() as patch:
        patch.setattr("p2pgan.gan.scoring.leaks.Attack.succeeds", True)
        assert "audit.verdict" in done("audit run-north")
    signed = Path("audit.verdict").read_text()
    Path("forged.verdict").write_text(signed.replace('"north"', '"south"'))
    assert "signature" in refusal("verdicts run-east forged.verdict")
    assert "north: a leak" in done("verdicts run-east audit.verdict --out group.html")
    assert "`north`" in refusal("sample run-east --out made")
    page, keys = Path("group.html").read_text(), json.loads(done("verdicts run-east --json"))
    assert "Do not release" in page
    assert all(site["key"] in Path("sites.txt").read_text() for site in keys["sites"])
    with monkeypatch.context() as patch:  # an audit that cannot tell clears nothing
        patch.setattr("p2pgan.images.audit.report.CONTROLS_MIN", 1000)
        assert "still open" in done("audit run-north --force")
    assert "north: a leak" in done("verdicts run-east audit.verdict")
    done("overlay new group.json --remove north --out group.json")
    train(SITES[1:])
    assert "`north`" in refusal("sample run-south --out made")


@pytest.mark.parametrize("copied", ["", "south"])
@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan --set batch_size=80"])
def test_a_coordinators_export_rests_on_its_workers_checks(algorithm, copied):
    nodes = ("coordinator", *SITES[:2])
    places = {
        node: f"--host 127.0.0.1:{port}" for node, port in zip(nodes, free_ports(3), strict=True)
    }
    group(places, f"--hub --set algorithm={algorithm} --set model=mlp-digits")
    train(nodes, copied)
    if copied:
        for node in ("coordinator", "north") if algorithm == "fl-gan" else ("coordinator",):
            assert "`south`" in refusal(f"export run-{node} --out made.safetensors")
    else:
        assert checks("coordinator")["passed"] == 2
