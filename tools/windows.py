"""Tries p2pgan in a real Windows Python under wine.

    python -m tools.windows FOLDER [readme] [group] [system]

It makes a Windows Python with the tested versions in FOLDER, or takes the one that is there, and
runs the code of this checkout with it. Without a name, it runs all three trials:

- `readme` runs the README's commands, shortened, in a folder with spaces and accents in its name;
- `group` trains one Windows and two Linux daemons with keys, and kills and resumes the first;
- `system` tries locks, secret files and the control socket.

It needs wine, `micromamba`, and an `ld` that can write DLLs, such as that of Debian's `binutils`.
"""

import argparse
import os
import re
import shlex
import shutil
import socket
import subprocess
import sys
import threading
import time
import tomllib
import urllib.request
import zipfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from PIL import Image

ROOT = Path(__file__).parents[1]
PYTHON = (ROOT / ".python-version").read_text("utf-8").strip()
PATIENCE_S = 4 * 3600
"""On a busy machine, wine is more than ten times slower than on an idle one."""

SHORT = {"P2PGAN_SCORE__SCORER": "random", "P2PGAN_SCORE__SAMPLES": "16"}
SHORT |= {"P2PGAN_SCORE__TIMES": "1", "P2PGAN_SCORE__FINAL_SAMPLES": "16", "P2PGAN_BATCH_SIZE": "2"}
SITES = ("north", "south", "east")

NATIVE = "ucrtbase,vcruntime140,vcruntime140_1,msvcp140,msvcp140_atomic_wait,vcomp140"
"""Libraries that wine 8 has only in part. Conda's Python brings Microsoft's."""

ABSENT = "mscoree,mshtml,propsys"
"""Wine would offer to download the first two. With the third, Python crashes in a query of WMI."""

COMMANDS = """
import json, sys
from p2pgan.cli.app import main
for words in json.loads(sys.argv[1]):
    print("$ p2pgan", *words, flush=True)
    sys.argv[1:] = words
    try:
        main()
    except SystemExit as end:
        if end.code:
            raise
"""
"""Runs several commands in one process, since PyTorch takes long to import under wine."""


class Process:
    """A running command, whose output is shown and kept."""

    def __init__(self, name: str, command: list[str], folder: Path, environment: dict) -> None:
        self.name, self.output = name, ""
        # Under wine, Python starts only if all three standard streams are pipes.
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        self.popen = subprocess.Popen(
            command, cwd=folder, env=environment, stderr=subprocess.STDOUT, **pipes
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self.popen.stdout:
            text = line.decode("utf-8", "replace").rstrip()
            print(f"{self.name:8}| {text}", flush=True)
            self.output += text + "\n"

    def until(self, pattern: str) -> re.Match:
        """Waits for the command to print something."""
        limit_s = time.monotonic() + PATIENCE_S
        while not (found := re.search(pattern, self.output)):
            expect(self.popen.poll() is None and time.monotonic() < limit_s, f"`{pattern}`")
            time.sleep(0.1)
        return found

    def finish(self, statuses: tuple[int, ...] = (0,)) -> str:
        status = self.popen.wait(PATIENCE_S)
        self._reader.join(10)  # wine's server may keep the pipe open
        expect(status in statuses, f"another status of {self.name} than {status}")
        return self.output

    def kill(self) -> None:
        self.popen.kill()
        self.popen.wait()


class Machines:
    """Starts Python under wine or under Linux, in one working folder."""

    def __init__(self, top: Path, work: Path, stack: ExitStack) -> None:
        self.top, self.work, self._stack = top, work, stack

    def windows(self, *words: str) -> Process:
        command = ["wine", str(self.top / "winpy/python.exe"), *words]
        return self._start("windows", command, wine_environment(self.top))

    def commands(self, *lines: str) -> Process:
        words = repr([shlex.split(line) for line in lines]).replace("'", '"')
        return self.windows("-c", COMMANDS, words)

    def linux(self, line: str, name: str = "linux") -> Process:
        command = [sys.executable, "-m", "p2pgan", *shlex.split(line)]
        return self._start(name, command, {**os.environ, "PYTHONPATH": str(ROOT)})

    def _start(self, name: str, command: list[str], environment: dict) -> Process:
        process = Process(name, command, self.work, environment | SHORT)
        self._stack.callback(process.kill)
        return process


def expect(holds: object, what: str) -> None:
    if not holds:
        raise SystemExit(f"failed: expected {what}")


# -- the Windows Python ----------------------------------------------------------------------------


def wine_environment(top: Path) -> dict[str, str]:
    weights = os.environ.get("HF_HOME", Path.home() / ".cache/huggingface")
    of_linux = ("P2PGAN_DATA_DIR", "PYTHONDONTWRITEBYTECODE")  # compiling takes minutes under wine
    inherited = {key: value for key, value in os.environ.items() if key not in of_linux}
    return inherited | {
        "LC_ALL": "C.UTF-8",
        "WINEPREFIX": str(top / "wp"),
        "WINEDEBUG": "-all",
        "WINEDLLOVERRIDES": f"{NATIVE}=n,b;{ABSENT}=",
        "WINEPATH": f"Z:{top}/winpy;Z:{top}/winpy/Library/bin",
        "PYTHONPATH": f"Z:{ROOT}",
        "PYTHONPYCACHEPREFIX": f"Z:{top}/compiled",
        "PYTHONUNBUFFERED": "1",
        "KMP_AFFINITY": "disabled",  # wine does not describe the processors as OpenMP expects
        "HF_HOME": f"Z:{weights}",
        "HF_HUB_OFFLINE": "1",
    }


def install(top: Path) -> None:
    """Makes whatever `top` still lacks of a Windows Python with p2pgan's dependencies."""

    def run(*command: object, **more: object) -> None:
        subprocess.run([*map(str, command)], check=True, **more)

    home, packages = top / "winpy", top / "winpy/Lib/site-packages"
    if not (home / "python.exe").is_file():
        source = ("--channel", "conda-forge", "--platform", "win-64")
        run("micromamba", "create", "--yes", "--prefix", home, *source, f"python={PYTHON}")
    if not (top / "wp").is_dir():
        run("wine", "winecfg", "-v", "win10", env=wine_environment(top))
    if not (library := home / "bcryptprimitives.dll").is_file():
        # Extensions in Rust take random bytes from this library, which wine 8 lacks.
        forwarding = top / "random.def"
        forwarding.write_text("EXPORTS\n  ProcessPrng = advapi32.SystemFunction036\n")
        run("ld", "-m", "i386pep", "--shared", "--entry", "0", "--output", library, forwarding)
    if not (packages / "torch").is_dir():
        project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
        wanted = [*project["dependencies"], *project["optional-dependencies"]["ui"]]
        pip = [sys.executable, "-m", "pip", "install", "--quiet", "--target", packages]
        pip += ["--platform", "win_amd64", "--python-version", PYTHON, "--only-binary", ":all:"]
        pip += ["--no-compile", "--constraint", ROOT / "constraints.txt"]
        # pip resolves dependencies as for Linux, so those of PyTorch and of Windows are named here.
        others = [name for name in wanted if not name.startswith("torch")]
        run(*pip, *others, "sympy", "setuptools", "colorama")
        run(*pip, "--no-deps", "torch")
    # The Windows Python stays offline, and reads the weights that this fetches.
    fetch = "from p2pgan.plan import resolver as r; r.fetch_model_weights(r.RunConfig())"
    run(sys.executable, "-c", fetch, cwd=ROOT)


@contextmanager
def machines(top: Path, trial: str) -> Iterator[Machines]:
    work = top / f"Données de Zoë ({trial})"
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    with ExitStack() as stack:
        yield Machines(top, work, stack)


# -- the trials ------------------------------------------------------------------------------------


def readme_commands() -> list[str]:
    """Returns the README's commands but for `up`, with a few iterations each."""
    lines = re.findall(r"(?m)^\$ p2pgan (?!up )([^#\n]*)", (ROOT / "README.md").read_text("utf-8"))
    lines = [re.sub(r" -i \d+", "", line).strip() for line in lines]
    training = ("simulate", "train", "compare")
    return [f"{line} -i 8" if line.startswith(training) else line for line in lines]


def readme(on: Machines, images: Path | None) -> None:
    write_sites(on, images)
    more = ("train --resume run -i 12", "logs summary run", "runs", "doctor")
    on.commands(*readme_commands(), *more).finish()
    expect(len([*(on.work / "samples").rglob("*.png")]) == 100, "100 samples")
    for name in ("generator.pt2", "runs/offices/report.html", "runs/ways/table.md"):
        expect((on.work / name).is_file(), name)
    dashboard = on.commands(f"dashboard run --port {free_ports(1)[0]}")
    address = dashboard.until(r"http://\S+")[0]
    cookies = urllib.request.HTTPCookieProcessor()
    with urllib.request.build_opener(urllib.request.ProxyHandler({}), cookies).open(
        address
    ) as page:
        expect(b"p2pgan" in page.read(), "the dashboard's page")
    expect("WSL" in on.commands("up --nodes 3").finish((1,)), "that `up` asks for WSL")


def group(on: Machines, images: Path | None) -> None:
    write_sites(on, images)
    keys = [
        f"keys new {site} --host 127.0.0.1:{port} --out keys-{site}"
        for site, port in zip(SITES, free_ports(3), strict=True)
    ]
    told = on.commands(keys[0]).finish() + "".join(on.linux(line).finish() for line in keys[1:])
    (on.work / "sites.txt").write_text("\n".join(re.findall(r"(?m)^\w+ \S+ public-\w+", told)))
    on.linux("overlay new --sites sites.txt -i 24 --out group.json").finish()

    def start(site: str) -> str:
        return f"node start --overlay group.json --keys keys-{site} --data {site} --out run-{site}"

    def control(node: Process, action: str) -> str:
        address = node.until(r'--control "?(ipc://[^")]+)')[1]
        return on.windows("-m", "p2pgan", "node", action, "--control", address).finish()

    saving = start("north") + " --set daemon.checkpoint_every=1"
    first = on.commands(saving)
    others = [on.linux(start(site), site) for site in SITES[1:]]
    while not (on.work / "run-north/nodes/north/checkpoint.safetensors").exists():
        expect(first.popen.poll() is None, "a checkpoint")
        time.sleep(0.1)
    first.kill()
    first = on.commands(f"{saving} --resume")
    outputs = [node.finish() for node in (first, *others)]
    prints = {re.findall(r"\b[0-9a-f]{16}\b", output)[-1] for output in outputs}
    expect(len(prints) == 1, f"one fingerprint, and not {prints}")

    alone = f"node start --id 0 --nodes 1 --address tcp://127.0.0.1:{free_ports(1)[0]} --out alone"
    node = on.commands(f"{alone} -i 1000000")
    expect("train" in control(node, "status"), "the status of a node that trains")
    expect("already running" in on.commands(f"{alone} --resume").finish((1,)), "a refusal")
    control(node, "stop")
    node.finish()
    node = on.commands(f"{alone} --resume")
    control(node, "stop")
    node.finish()


def system(on: Machines, images: Path | None) -> None:
    on.windows(f"Z:{Path(__file__).with_name('windows_system.py')}").finish()


def write_sites(on: Machines, images: Path | None) -> None:
    """Deals 60 images of each of two classes to every site, from a zip file or from the digits."""
    if images is None:
        on.linux("data example").finish()
        return
    with zipfile.ZipFile(images) as archive:
        names = [name for name in archive.namelist() if name.endswith((".png", ".jpg", ".jpeg"))]
        for label in sorted({Path(name).parent.name for name in names})[:2]:
            own = [name for name in names if Path(name).parent.name == label][:180]
            for number, name in enumerate(own):
                folder = on.work / SITES[number % len(SITES)] / label
                folder.mkdir(parents=True, exist_ok=True)
                Image.open(archive.open(name)).resize((32, 32)).save(folder / f"é {number}.png")


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        bound = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [one.getsockname()[1] for one in bound]


TRIALS: dict[str, Callable[[Machines, Path | None], None]] = {
    "system": system,
    "readme": readme,
    "group": group,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path, help="where the Windows Python and the runs are kept")
    parser.add_argument("trials", nargs="*", help=f"some of {', '.join(TRIALS)}")
    parser.add_argument("--images", type=Path, help="a zip file with a folder for each class")
    options = parser.parse_args()
    if unknown := set(options.trials) - TRIALS.keys():
        parser.error(f"there is no trial `{min(unknown)}`")
    top = options.folder.resolve()
    top.mkdir(parents=True, exist_ok=True)
    install(top)
    for name in options.trials or TRIALS:
        with machines(top, name) as on:
            TRIALS[name](on, options.images)
        print(f"passed: {name}")


if __name__ == "__main__":
    main()
