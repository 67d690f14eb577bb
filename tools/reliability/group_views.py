"""Does each site of a real group tell what has happened to all three?

    python -m tools.reliability.group_views --count 40 --jobs 4 --namespaces --browser

Three daemons train by a group file, and `east` only dials out. Each seed plans a blow: a kill with
a resume, a pause, a sleep, or a cut. Then each site's own folder is compared with the plan. Cuts
need `--namespaces`, and so root and iproute2. `--browser` keeps a dashboard open in Chromium.
"""

import argparse
import gc
import math
import multiprocessing
import os
import random
import runpy
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime
from multiprocessing.process import BaseProcess
from pathlib import Path

from p2pgan.daemon import control
from p2pgan.daemon.loop import Trainer
from p2pgan.record.rundir import RunDirectory
from p2pgan.views.report.page import report
from p2pgan.views.summary import RunState

SITES = ("north", "south", "east")
BLOWS = {"pause": "paused", "kill": "dead", "sleep": "asleep", "cut": ""}
"""The state that each blow causes."""

WITHIN_S = 10.0

_FORKS, _FORKING = multiprocessing.get_context("forkserver"), threading.Lock()
_PRELOADED = ["tools.reliability.group_views", "p2pgan.cli.app", "p2pgan.daemon.up.supervisor"]

SETTINGS = "--set dataset=digits --set exchange_every=1 --set score.times=1 --set score.samples=32"
ROUND_S = 1.0
"""A round is one iteration and a rest of this length, so that a run leaves the processor idle."""


def _command(words: list[str], folder: Path, said: Path, space: str) -> None:
    """Runs `p2pgan` in a fork of the server that has imported PyTorch."""
    gc.freeze()
    if space:
        with Path("/run/netns", space).open() as network:
            os.setns(network, os.CLONE_NEWNET)
    os.chdir(folder)
    os.environ["XDG_STATE_HOME"] = str(folder / "state")
    with said.open("ab") as file:
        os.dup2(file.fileno(), 1)
        os.dup2(file.fileno(), 2)
    # The rest counts as training. Against a round of milliseconds, a busy machine is a slow link.
    Trainer._resize = lambda *_: time.sleep(ROUND_S)
    sys.argv = ["p2pgan", *words]
    runpy.run_module("p2pgan", run_name="__main__")


def ip(words: str) -> None:
    subprocess.run(["ip", *words.split()], check=True)


def until(is_done: Callable[[], object], what: str) -> None:
    limit_s = time.monotonic() + 300
    while not is_done():
        if time.monotonic() > limit_s:
            raise TimeoutError(what)
        time.sleep(3)


class Group:
    """Three sites in `folder`, each with its keys and its run."""

    def __init__(
        self, stack: ExitStack, folder: Path, minutes: float, *, has_namespaces: bool
    ) -> None:
        self._stack, self.folder = stack, folder
        self._space = f"p2pgan{os.getpid()}-{folder.name}" if has_namespaces else ""
        hosts = self._network() if has_namespaces else [f"127.0.0.1:{_free_port()}" for _ in SITES]
        places = [f"--host {hosts[0]}", f"--host {hosts[1]}", "--dials-out"]
        for site, place in zip(SITES, places, strict=True):
            self._fork(f"keys new {site} --out keys-{site} {place}", "keys").join()
        said = (folder / "keys.txt").read_text()
        lines = [line for line in said.splitlines() if " public-" in line]
        (folder / "sites.txt").write_text("\n".join(lines))
        words = f"overlay new --sites sites.txt --minutes {minutes} {SETTINGS} --out group.json"
        self._fork(words, "overlay").join()
        self.nodes: dict[str, BaseProcess] = {}

    def _network(self) -> list[str]:
        switch = f"{self._space}-switch"
        for space in (switch, *(f"{self._space}-{site}" for site in SITES)):
            ip(f"netns add {space}")
            self._stack.callback(ip, f"netns del {space}")
        ip(f"-n {switch} link add bridge0 up type bridge")
        for number, site in enumerate(SITES, 1):
            space = f"{self._space}-{site}"
            ip(f"-n {switch} link add {site} up type veth peer name eth0 netns {space}")
            self.plug(site, is_in=True)
            ip(f"-n {space} addr add 10.78.0.{number}/24 dev eth0")
            ip(f"-n {space} link set eth0 up")
            ip(f"-n {space} link set lo up")
        return ["10.78.0.1", "10.78.0.2"]

    def plug(self, site: str, *, is_in: bool) -> None:
        ip(f"-n {self._space}-switch link set {site} {'master bridge0' if is_in else 'nomaster'}")

    def _fork(self, words: str, name: str, space: str = "") -> BaseProcess:
        given = words.split(), self.folder, self.folder / f"{name}.txt", space
        with _FORKING:
            process = _FORKS.Process(target=_command, args=given)
            process.start()
        self._stack.callback(lambda: (process.kill(), process.join()))
        return process

    def start(self, site: str, more: str = "") -> BaseProcess:
        words = f"node start --overlay group.json --keys keys-{site} --out {site} {more}"
        return self._fork(words, site, self._space and f"{self._space}-{site}")

    def state(self, site: str) -> RunState:
        return RunState.read(RunDirectory(self.folder / site))

    def has_trained(self, site: str) -> bool:
        logs = RunDirectory(self.folder / site).event_files()
        return bool(logs) and len(self.state(site).course.by_round) > 8

    @contextmanager
    def struck(self, blow: str, site: str) -> Iterator[None]:
        node, address = self.nodes[site], self.state(site).history.controls[site]
        begin, end = {
            "kill": (node.kill, lambda: self.nodes.update({site: self.start(site, "--resume")})),
            "sleep": (
                lambda: os.kill(node.pid, signal.SIGSTOP),
                lambda: os.kill(node.pid, signal.SIGCONT),
            ),
            "cut": (lambda: self.plug(site, is_in=False), lambda: self.plug(site, is_in=True)),
            "pause": (
                lambda: control.request(address, control.PauseRequest()),
                lambda: control.request(address, control.ResumeRequest()),
            ),
        }[blow]
        begin()
        yield
        end()


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return int(server.getsockname()[1])


@contextmanager
def watching(run: Path) -> Iterator[Callable[[], str]]:
    """Keeps a run's dashboard open, and yields a function that reads its status strip."""
    from playwright.sync_api import sync_playwright

    run.mkdir()
    command = [sys.executable, "-m", "p2pgan", "dashboard", str(run)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            with sync_playwright() as playwright:
                flags = ["--no-sandbox", "--disable-gpu"]
                browser = playwright.chromium.launch(
                    executable_path=shutil.which("chromium"), args=flags
                )
                page, errors = browser.new_page(reduced_motion="reduce"), []
                page.on("pageerror", errors.append)
                page.set_default_timeout(120_000)
                assert server.stdout is not None
                page.goto(server.stdout.readline().strip())

                def strip() -> str:
                    if "#" not in page.url:  # it still shows the list of runs
                        page.locator("#list tbody th a").first.click()
                    page.locator(".glance").first.wait_for()
                    return f"{page.locator('.glance').first.inner_text()} {errors or ''}"

                yield strip
        finally:
            server.terminate()


def false_words(
    group: Group, site: str, blow: str, victim: str, span: tuple[float, float]
) -> Iterator[str]:
    """Compares one site's own folder with the plan. `span` has the blow's Unix times."""
    state = group.state(site)
    summary = state.summary(state.outcome())
    ends = {node.node: (node.state, node.iterations) for node in summary.nodes}
    true = {one: next(n for n in group.state(one).nodes() if n.node == one) for one in SITES}
    if ends != {one: ("finished", node.iterations) for one, node in true.items()}:
        yield f"the sites end as {ends}"
    most, outcome = max(node.iterations for node in true.values()), summary.outcome
    if not outcome or (outcome.state, outcome.iterations) != ("finished", most):
        yield f"the group has finished after {most} iterations, but the outcome is {outcome}"
    sent_bytes = sum(node.traffic.bytes_sent for node in true.values())
    if not 0.97 * sent_bytes <= summary.payload_bytes <= sent_bytes:
        yield f"the group has sent {sent_bytes} bytes, and not {summary.payload_bytes}"
    due = [state.clock.at_s(at_s) for at_s in span]
    if blow == "kill":  # its next process takes a while to start
        due[1] = state.clock.at_s(_restart_s(group.state(victim), victim))
    cuts = [span for one in summary.diagnosis.findings for span in one.spans]
    spans = state.presence.spans(victim, BLOWS[blow]) if BLOWS[blow] else cuts
    off_s = [abs(told - real) for told, real in zip(spans[0], due, strict=True)] if spans else []
    figures = f"`{site}` places `{victim}`'s {blow} within {max(off_s, default=math.inf):.1f} s"
    if len(spans) != 1 or max(off_s) > WITHIN_S or (cuts and blow != "cut"):
        yield f"the {blow} from {due[0]:.0f} to {due[1]:.0f} s is told as {spans}, with cuts {cuts}"
    for one in {*SITES} - {victim}:
        if wrong := state.presence.spans(one, "dead", "paused", "asleep"):
            yield f"`{one}` is said to have been away: {wrong}"
    yield from (
        str(one) for one in summary.advice if "firewall" in one.remedy or "link" in one.kind
    )
    kinds = state.kinds()
    share = (kinds["account"].bytes or 0) / sum(one.bytes or 0 for one in kinds.values())
    print(f"seed {group.folder.name}: {figures}; accounts are {share:.3%}", flush=True)
    if share > 0.01:
        yield f"accounts are {share:.1%} of the traffic"
    if blow == "cut":
        page = report(state.log, datetime.now(UTC), {})
        if f"<code>{victim}</code> was cut off" not in page or "3 nodes" not in page:
            yield "the report lacks the cut or a site"


def _restart_s(state: RunState, site: str) -> float:
    return state.presence.spans(site, "dead")[0][1] - state.clock.at_s(0.0)


def mistakes(seed: int, folder: Path, *, has_namespaces: bool, has_browser: bool) -> list[str]:
    rng, found = random.Random(seed), []
    blow, victim = [*BLOWS][seed % (3 + has_namespaces)], rng.choice(SITES)
    with ExitStack() as stack:
        group = Group(stack, folder, 2 if blow == "kill" else 1.5, has_namespaces=has_namespaces)
        strip = stack.enter_context(watching(folder / victim)) if has_browser else None
        group.nodes = {site: group.start(site) for site in SITES}
        until(lambda: all(map(group.has_trained, SITES)), "the sites do not train")
        if strip:
            strip()
        with group.struck(blow, victim):
            began_s = time.time()
            time.sleep(rng.uniform(20, 28) if blow == "cut" else rng.uniform(8, 20))
            word = {"kill": "died", "pause": "paused"}.get(blow, "")
            if strip and word not in (shown := strip()):
                found.append(f"during the {blow}, the page says: {shown!r}")
        span = began_s, time.time()
        for node in group.nodes.values():
            node.join(600)
        if strip:
            time.sleep(3)
            if "finished" not in (shown := strip()).lower() or "Error" in shown:
                found.append(f"in the end, the page says: {shown!r}")
        for site in SITES:
            found += (f"`{site}`: {text}" for text in false_words(group, site, blow, victim, span))
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seed", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=40)
    parser.add_argument("--namespaces", action="store_true")
    parser.add_argument("--browser", action="store_true")
    parser.add_argument("--keep", type=Path, help="where the runs stay (default: nowhere)")
    parser.add_argument("--jobs", type=int, default=1, help="the runs at a time")
    options = parser.parse_args()
    _FORKS.set_forkserver_preload(_PRELOADED)

    def is_wrong(seed: int) -> bool:
        with tempfile.TemporaryDirectory() as temporary:
            folder = (options.keep or Path(temporary)).absolute() / str(seed)
            folder.mkdir(parents=True)
            try:
                found = mistakes(
                    seed, folder, has_namespaces=options.namespaces, has_browser=options.browser
                )
            except Exception:  # noqa: BLE001 -- the other runs go on
                found = [traceback.format_exc()]
        print(f"seed {seed}:", "\n  wrong: ".join(["done", *found]), flush=True)
        return bool(found)

    with ThreadPoolExecutor(options.jobs) as pool:
        wrong = sum(pool.map(is_wrong, range(options.seed, options.seed + options.count)))
    print(f"{options.count - wrong} of {options.count} runs without a false word")
    return int(wrong > 0)


if __name__ == "__main__":
    raise SystemExit(main())
