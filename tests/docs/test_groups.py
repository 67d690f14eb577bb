"""Real daemons live through the guide on groups, and print what it shows."""

import re
import shlex
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.daemon.forked import Forked
from tests.docs.pages import blocks, prompts
from tests.docs.terminal import done, wait_until
from tests.ports import free_ports
from tests.sites import write_sites

TINY = "--set size=8 --set score.scorer=random --set score.times=1 --set score.samples=16"


STEPS = [step for _, text in blocks("groups") for step in prompts(text)]


def check_shown(shown, printed):
    """All lines of the guide are there in order, but for their numbers, keys and fingerprints."""
    lines = (line for line in shown.splitlines() if line != "…" and "settings:" not in line)
    varying = r"public\\-\w+|[0-9a-f]{16}|\d{3,}|10[\\.\d]+"
    patterns = [re.sub(varying, r"[\\w.-]+", re.escape(line)) for line in lines]
    assert re.search(".*".join(patterns), printed, re.S), (shown, printed)


class Servers(ExitStack):
    """A folder and a loopback port for each machine. Runs are shortened to a hundredth."""

    def __init__(self, root, monkeypatch):
        super().__init__()
        self.root, self._enter = root, monkeypatch.chdir
        ports = free_ports(3)
        self._places = {f"10.0.0.{3 + n}": f"127.0.0.1:{port}" for n, port in enumerate(ports)}
        self._nodes, self.results = [], []

    def run(self, machine, command, shown=""):
        command = re.sub(r"10\.0\.0\.\d", lambda host: self._places[host[0]], command)
        command, _, file = re.sub(r" -i (\d+)00 ", r" -i \1 ", command).partition(" > ")
        self._enter(self.root / machine)
        if command.startswith("p2pgan node start "):
            Path("group.json").write_bytes((self.root / "handed.json").read_bytes())
            if machine == "c" and not self.results:  # the late site
                first, _ = self._nodes[0]
                wait_until(lambda: "waiting for `east` to start" in first.output, first)
            self._nodes.append((self.enter_context(Forked("-m", *shlex.split(command))), shown))
            return ""
        self.finish()
        printed = done(command.removeprefix("p2pgan "))
        check_shown(shown, printed)
        if file:
            (self.root / "a" / file).write_text(printed)
        if command.startswith("p2pgan overlay new "):
            shutil.copy("group.json", self.root / "handed.json")
        return printed

    def finish(self):
        """Waits for an edition, which must go from the last one's generator to a single new one."""
        for node, shown in self._nodes:
            assert node.wait() == 0, [one.output for one, _ in self._nodes]
            check_shown(shown, node.output)
            assert re.findall(r"start: the generator (\w+)", node.output) == self.results[-1:]
        if self._nodes:
            (result,) = {re.search(r"fingerprint: (\w+)", one.output)[1] for one, _ in self._nodes}
            self.results.append(result)
        self._nodes = []


def test_a_start_takes_two_commands_at_each_site_and_one_more():
    first_sample = next(place for place, step in enumerate(STEPS) if " sample " in step[1])
    assert sorted(machine for machine, _, _ in STEPS[:first_sample]) == [*"aaabbcc"]


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_the_guide_works_as_printed(tmp_path, monkeypatch):
    sites = {"a": (0, 1), "b": (1, 2), "c": (3,), "d": (4,), "more": (2,)}
    images = write_sites(tmp_path / "images", sites)
    (images / "d/digit-4").rename(images / "d/letter-a")
    for machine in "abcd":
        shutil.move(images / machine, tmp_path / machine / "scans")
    with Servers(tmp_path, monkeypatch) as servers:
        lines = "".join(servers.run(*step) for step in STEPS[:3])
        (tmp_path / "a/sites.txt").write_text(lines)
        for machine, command, shown in STEPS[3:]:
            servers.run(machine, command.replace("--sites", f"{TINY} --sites"), shown)
            if command.endswith("--out samples"):
                shutil.copytree(images / "more", tmp_path / "b/scans", dirs_exist_ok=True)
    assert len(list((tmp_path / "c/samples").rglob("*.png"))) == 1000
    assert len({*servers.results}) == 4
    made = {path.parent.name for path in (tmp_path / "d/later").rglob("*.png")}
    assert made == {"digit-0", "digit-1", "digit-2", "letter-a"}
    for number, result in enumerate(servers.results[:3], 1):
        assert result in done(f"logs summary {tmp_path}/a/run/earlier/edition-{number}")
    done(f"withdraw {tmp_path}/a/run east --yes")
    done(f"sample {tmp_path}/a/run/earlier/edition-2 --count 100 --out {tmp_path}/earlier")
    assert not list(tmp_path.glob("earlier/digit-3/*"))
