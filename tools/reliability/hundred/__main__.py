"""Many real daemons in network namespaces, and the same scenario in virtual time.

    python -m tools.reliability.hundred
    python -m tools.reliability.hundred --nodes 20 --kills 2 --joins 2 --slow 2 --reference 0

All exchange; some are killed; some join; the network is cut in two, and heals; some links become
slow. The daemons have keys and tiny networks, and sleep instead of training. Prints tables in
Markdown; the exit status is 1 if something that should happen did not. Needs root and iproute2.
"""

import argparse
import math
import signal
import sys
import tempfile
import typing
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NoReturn

import torch

from p2pgan.config.daemon import MembershipConfig, Preset
from p2pgan.daemon.network.sockets import allow_descriptors
from p2pgan.errors import P2PGanError
from tools.reliability.chaos import TooLate
from tools.reliability.hundred import daemons, simulated
from tools.reliability.hundred.scenario import SECONDS, Scenario
from tools.reliability.hundred.switch import HOSTS_MAX, SwitchError, obstacle
from tools.reliability.hundred.tables import Played, misses, report

PROG: Final = "python -m tools.reliability.hundred"

SPARE_S: Final = 300.0
"""The default limit, beyond the phases themselves."""


def _count(text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise argparse.ArgumentTypeError(f"expected a whole number of 0 or more, got `{text}`")
    return int(text)


def _positive(text: str) -> float:
    try:
        if 0 < float(text) < math.inf:
            return float(text)
    except ValueError:
        pass
    raise argparse.ArgumentTypeError(f"expected a number above 0, got `{text}`")


def parse(words: Sequence[str]) -> tuple[Scenario, argparse.Namespace]:
    """The scenario of a command line, and all its options."""
    parser = argparse.ArgumentParser(
        prog=PROG, description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )

    def option(name: str, kind: Callable[[str], object], default: object, what: str) -> None:
        told = what if default is None else f"{what} (default: {default})"
        parser.add_argument(f"--{name}", type=kind, default=default, help=told)

    option("nodes", _count, 100, "daemons at the start")
    option("kills", _count, 10, "of them are killed at once")
    option("joins", _count, 10, "newcomers, all at once")
    option("slow", _count, 10, "nodes get a slow link")
    option("slow-kbit", _positive, 128, "its kbit/s each way; a vector has about 80 kbit")
    option("reference", _count, 10, "daemons of a second run, with deaths alone; 0: none")
    option("degree", _count, 4, "of the random regular overlay")
    option("round-s", _positive, 1, "length of a round")
    for phase, seconds in SECONDS.items():
        option(f"{phase}-s", _positive, seconds, f"length of the phase `{phase}`")
    parser.add_argument(
        "--preset", choices=typing.get_args(Preset), default="local", help="of the membership"
    )
    option("probe-s", _positive, None, "between probes, with half as their timeout")
    option("seed", _count, 0, "decides the overlay, and who is hit")
    option("limit-s", _positive, None, f"gives up after it (default: the phases + {SPARE_S:g})")
    option("keep", Path, None, "a new folder in which the runs stay")
    given = parser.parse_args(words)
    for is_right, expected in (
        (given.kills <= given.nodes - 2, "`--kills` that leave two of `--nodes`"),
        (given.slow <= given.nodes - given.kills + given.joins, "no more `--slow` than live"),
        (given.nodes + given.joins <= HOSTS_MAX, f"`--nodes` + `--joins` of {HOSTS_MAX} at most"),
        (given.nodes > given.degree > 1, "a `--degree` from 2 to less than `--nodes`"),
        (
            not given.reference or given.degree < given.reference <= given.nodes,
            "a `--reference` of 0, or above `--degree` and up to `--nodes`",
        ),
        (given.keep is None or not given.keep.exists(), "a `--keep` that is not there yet"),
    ):
        if not is_right:
            parser.error(f"expected {expected}")
    timeout_s = given.probe_s and given.probe_s / 2
    scenario = Scenario(
        nodes=given.nodes,
        kills=given.kills,
        joins=given.joins,
        slow=given.slow,
        slow_kbit=given.slow_kbit,
        overlay=f"random-regular:{given.degree}",
        round_s=given.round_s,
        membership=MembershipConfig(
            preset=given.preset, probe_s=given.probe_s, timeout_s=timeout_s
        ),
        seconds={phase: getattr(given, f"{phase}_s") for phase in SECONDS},
        seed=given.seed,
    )
    return scenario, given


def measure(scenarios: Sequence[Scenario], folder: Path) -> list[Played]:
    """The daemons come first: forks would share, and so count, the simulations' memory."""
    real = []
    for number, scenario in enumerate(scenarios):
        print(f"{scenario.nodes} daemons …", file=sys.stderr, flush=True)
        real.append(daemons.play(scenario, folder / f"daemons-{number}"))
    print("virtual time …", file=sys.stderr, flush=True)
    return [
        Played(history, simulated.play(history.scenario, folder / f"virtual-{number}"), costs)
        for number, (history, costs) in enumerate(real)
    ]


def _end(number: int, _: object) -> NoReturn:
    """Unwinds the stack, so that folders are removed too."""
    if number == signal.SIGALRM:
        raise SystemExit(f"{PROG}: not done within `--limit-s`")
    raise SystemExit(128 + number)


def main() -> int:
    scenario, given = parse(sys.argv[1:])
    if reason := obstacle():
        raise SystemExit(f"{PROG} {reason}")
    scenarios = [scenario, *([scenario.reference(given.reference)] if given.reference else [])]
    for number in daemons.STOPS:
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, _end)
    phases_s = sum(sum(one.seconds.values()) + 2 * one.settle_s for one in scenarios)
    signal.setitimer(signal.ITIMER_REAL, given.limit_s or phases_s + SPARE_S)
    torch.set_num_threads(1)
    allow_descriptors()
    try:
        with tempfile.TemporaryDirectory() as folder:
            played = measure(scenarios, given.keep or Path(folder))
    except (P2PGanError, SwitchError, TooLate) as error:
        raise SystemExit(f"{PROG}: {error}") from None
    print(report(played[0], played[1] if given.reference else None))
    missed = [
        f"{one.real.scenario.nodes} daemons: {miss}" for one in played for miss in misses(one)
    ]
    for line in missed:
        print(line, file=sys.stderr)
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
