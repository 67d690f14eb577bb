"""What every test needs: torch in the same surroundings as under the command line."""

import gc
import os
import signal
from collections.abc import Callable, Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from hypothesis import settings

from p2pgan.daemon.up import forks
from p2pgan.record.schema import Body
from p2pgan.record.writer import RecordWriter

pytest_plugins = ["tests.isolation", "tests.savings", "tests.selection", "tests.shortcuts"]

os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")  # before torch is loaded; see p2pgan.cli.app

forks.PRELOADED += ["tests.preloaded"]

# A slow machine is no failure, and the same examples everywhere make a failure reproducible.
settings.register_profile("p2pgan", deadline=None, derandomize=True)
settings.load_profile("p2pgan")

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # As a shell leaves it to what it starts in the background; tests send it to see what it does.
    signal.signal(signal.SIGINT, signal.default_int_handler)
if signal.getsignal(signal.SIGHUP) is signal.SIG_IGN:
    # Under `nohup`. Children inherit an ignored signal, but not a handler.
    signal.signal(signal.SIGHUP, lambda number, frame: None)


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Hides the millions of objects of imports and test items from the garbage collector.

    They live until the end, and each full collection would take a second to visit them.
    """
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


def pytest_unconfigure():
    gc.unfreeze()  # PyTorch's Triton would otherwise report its frozen objects as leaks


@pytest.fixture(scope="session")
def pretrained():
    """Skips a test that needs the pretrained networks, where they cannot be downloaded."""
    from p2pgan.errors import ConfigError
    from p2pgan.gan.scoring import dino, efficientnet, hub, resnet

    try:
        for file in (resnet.WEIGHTS, dino.WEIGHTS, efficientnet.WEIGHTS):
            hub.fetched(file, "tests")
    except ConfigError as error:
        pytest.skip(f"no pretrained weights: {error}")


Line = tuple[str, Body]
Write = Callable[[Path, Iterable[Line]], None]


@pytest.fixture(scope="session")
def write():
    """Writes records, a second apart."""

    def to(path, lines):
        seconds = iter(range(10**6))
        start = datetime(2031, 5, 6, 7, 8, 9, tzinfo=UTC)
        with RecordWriter(
            path,
            "trial",
            "",
            wall=lambda: start + timedelta(seconds=next(seconds)),
            time_s=lambda: 0.0,
        ) as writer:
            for node, body in lines:
                writer.write(body, node=node)

    return to


@pytest.fixture(autouse=True, scope="session")
def own_cache(tmp_path_factory):
    """What tests keep of images and tokens does not lie among the user's own."""
    usual = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")
    os.environ.setdefault("HF_HOME", str(usual / "huggingface"))  # downloaded once, not every run
    os.environ["XDG_CACHE_HOME"] = str(tmp_path_factory.mktemp("cache"))
    os.environ["XDG_STATE_HOME"] = str(tmp_path_factory.mktemp("state"))


@pytest.fixture(autouse=True, scope="session")
def other_hashes_in_children():
    """A fixed order of sets stays fixed in child processes, but differs from the order here.

    A result that depends on that order then differs between the two in every run.
    """
    if (seed := os.environ.get("PYTHONHASHSEED", "")).isdigit():
        os.environ["PYTHONHASHSEED"] = str(int(seed) ^ 1)


@pytest.fixture
def blank_figures(monkeypatch):
    """Figures are built, but saved blank: painting them takes longer than these runs."""
    for method in ("figure.Figure.draw", "layout_engine.ConstrainedLayoutEngine.execute"):
        monkeypatch.setattr(f"matplotlib.{method}", lambda *_: None)
