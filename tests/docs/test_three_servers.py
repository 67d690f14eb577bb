"""The guide for three servers works as printed, with a folder and a loopback port for each."""

import re
import shlex
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from p2pgan.daemon.up.supervisor import reserve_ports
from tests.daemon.forked import Forked
from tests.docs.pages import blocks, prompts
from tests.docs.terminal import done, wait_until
from tests.sites import write_sites

STEPS = [step for _, text in blocks("three-servers") for step in prompts(text)]


def forms(output):
    """The beginnings of the lines that the guide explains."""
    explained = "settings|waiting for|plan|expected|iteration|after the last step|outcome|finger"
    return set(re.findall(rf"(?m)^(?:{explained}|next)", output))


def test_it_takes_two_commands_at_each_site_and_one_more():
    before = [step for step in STEPS if re.match("p2pgan (keys|overlay|node) ", step[1])]
    assert sorted(machine for machine, _, _ in before) == [*"aaabbcc"]


@pytest.mark.slow
def test_the_guide_works_as_printed(tmp_path, monkeypatch):
    """The training is shortened to a tenth, and the images are tiny."""
    write_sites(tmp_path / "images", {"a": (0, 1), "b": (2, 3), "c": (4, 5)}, count=40)
    for machine in "abc":
        shutil.move(tmp_path / "images" / machine, tmp_path / machine / "scans")
    held, ports = reserve_ports(3)
    places = {f"10.0.0.{3 + n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
    lines, nodes, shown = [], {}, ""
    with ExitStack() as running:
        for machine, printed, output in STEPS:
            monkeypatch.chdir(tmp_path / machine)
            command = re.sub(r"10\.0\.0\.\d", lambda host: places[host[0]], printed)
            command = re.sub(r" -i (\d+)0 ", r" -i \1 ", command)
            if command == "cat sites.txt":
                Path("sites.txt").write_text("".join(lines))
            elif command.startswith("p2pgan node start "):
                if machine == "c":  # the late site
                    wait_until(
                        lambda: "waiting for `east` to start" in nodes["a"].output, nodes["a"]
                    )
                if machine != "a":
                    shutil.copy(tmp_path / "a/group.json", ".")
                held[len(nodes)].close()
                nodes[machine] = running.enter_context(Forked("-m", *shlex.split(command)))
                shown += output
            else:
                for node in nodes.values():
                    assert node.wait() == 0, node.output
                lines.append(done(command.removeprefix("p2pgan ")))
    assert len(list((tmp_path / "c/samples").rglob("*.png"))) == 1000
    assert forms(shown) == forms(nodes["a"].output)
    (result,) = {re.search("fingerprint: .*", node.output)[0] for node in nodes.values()}
    assert result.endswith("held by `east`, `north` and `south`")
    for machine, node in nodes.items():
        assert "outcome: finished" in node.output
        assert not re.search(r"(?m)^round \d", node.output)
        summary = done(f"logs summary {tmp_path / machine / 'run'}")
        assert "logs are missing" not in summary
