"""The figures of both clocks side by side, as Markdown."""

import math
from collections.abc import Callable, Iterable, Sequence
from statistics import median
from typing import Final, NamedTuple

from tools.reliability.hundred.daemons import Costs
from tools.reliability.hundred.figures import History, Rates

PSS_BAR_BYTES: Final = 12e9

RATES: Final[dict[str, Callable[[Rates], str]]] = {
    "nodes that exchange": lambda rates: f"{rates.exchanging}",
    "exchanges per node and s": lambda rates: f"{rates.exchanges:.2f}",
    "vectors lost, %": lambda rates: f"{100 * rates.lost:.1f}",
    "membership, bytes per node and s": lambda rates: f"{rates.membership_bytes:,.0f}",
    "false deaths": lambda rates: f"{rates.false_deaths}",
}


class Played(NamedTuple):
    """One scenario on both clocks."""

    real: History
    virtual: History
    costs: Costs


def report(whole: Played, reference: Played | None) -> str:
    parts = (
        "Real daemons, with virtual time in brackets:",
        _phases(whole),
        "Seconds, as median (worst):",
        _times(whole, reference),
        _costs(whole),
    )
    return "\n\n".join(parts)


def misses(played: Played) -> list[str]:
    """What the daemons should have done, and did not."""
    real, costs = played.real, played.costs
    found = [f"node `{node}` ended: {words}" for node, words in costs.failed.items()]
    if (rates := real.rates("steady")).exchanging < rates.living:
        found.append(f"{rates.exchanging} of {rates.living} nodes exchanged")
    if any(math.isinf(death.all_s) for death in real.deaths()):
        found.append("a death was not noticed by all")
    if "join" in real.scenario.seconds and math.inf in real.newcomers_s():
        found.append("a newcomer never mixed")
    if "heal" in real.scenario.seconds and math.isinf(real.whole_s()):
        found.append("the partition did not heal within its phase")
    if costs.pss_bytes >= PSS_BAR_BYTES:
        found.append(f"the memory is not under {PSS_BAR_BYTES / 1e9:g} GB")
    return found


def _phases(played: Played) -> str:
    rows = []
    for phase, seconds in played.real.scenario.seconds.items():
        real, virtual = played.real.rates(phase), played.virtual.rates(phase)
        cells = [f"{cell(real)} ({cell(virtual)})" for cell in RATES.values()]
        load = played.costs.loads[phase]
        cells += [f"{load.cores:.2f}", f"{100 * load.starved:.0f}"]
        rows.append([f"{phase}, {seconds:g} s", str(real.living), *cells])
    return _table(["phase", "living", *RATES, "cores busy", "waiting for a core, %"], rows)


def _times(whole: Played, reference: Played | None) -> str:
    plays = [whole] if reference is None else [whole, reference]
    histories = [history for played in plays for history in (played.real, played.virtual)]
    head = [f"{p.real.scenario.nodes} {clock}" for p in plays for clock in ("daemons", "virtual")]
    deaths = [history.deaths() for history in histories]
    rows = {
        "a neighbor suspects a killed node": [[d.suspected_s for d in one] for one in deaths],
        "a neighbor declares it dead": [[d.neighbor_s for d in one] for one in deaths],
        "all have declared it dead": [[d.all_s for d in one] for one in deaths],
        "a newcomer has mixed": [history.newcomers_s() for history in histories[:2]],
        "a newcomer's vector is mixed": [history.heard_s() for history in histories[:2]],
        "healing: a vector crosses": [[history.crossing_s()] for history in histories[:2]],
        "healing: nobody is taken for dead": [[history.whole_s()] for history in histories[:2]],
    }
    return _table(["until", *head], ([what, *map(_spread, row)] for what, row in rows.items()))


def _costs(played: Played) -> str:
    costs, nodes = played.costs, played.real.scenario.nodes
    rows = [
        ["memory, sum of PSS", f"{costs.pss_bytes / 1e9:.2f} GB"],
        ["until all have made a round", f"{costs.start_s:.1f} s"],
        [
            "processor time of one, steady",
            f"{1000 * costs.loads['steady'].cores / nodes:.1f} ms a second",
        ],
        ["most descriptors of one", str(costs.descriptors)],
        ["most threads of one", str(costs.threads)],
        ["ended by themselves", str(len(costs.failed))],
    ]
    return _table([f"{nodes} daemons", "measured"], rows)


def _spread(times_s: Sequence[float]) -> str:
    def told(time_s: float) -> str:
        return "never" if math.isinf(time_s) else f"{time_s:.1f}"

    if len(times_s) < 2:
        return "".join(map(told, times_s))
    return f"{told(median(times_s))} ({told(max(times_s))})"


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = [head, ["---"] * len(head), *([*row, *[""] * (len(head) - len(row))] for row in rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)
