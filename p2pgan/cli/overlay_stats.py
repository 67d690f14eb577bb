"""The figures of `p2pgan overlay stats`, as data and as the cells of its table."""

from collections.abc import Mapping
from typing import Any, Final

from p2pgan.cli.gossip_forecast import forecast, scheduled_forecast
from p2pgan.overlay.analysis import cuts, stats
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.schedules import consensus, schedule_of
from p2pgan.seeds import EVERYONE, stream

LEGEND: Final = """\
The rows from `exchange` to `busiest_transfers` describe a new gossip run:
the rounds that shrink the nodes' disagreement to a thousandth, and what a node
sends plus receives in a round. `spectral_gap`, `messages_per_round` and the
consensus hold only if every node averages with all its neighbors at once."""

SCHEDULE_LEGEND: Final = """\
With a schedule, messages, consensus and period describe the schedule, and the
graph's metrics describe the union of all its edges."""

_NAMED_MAX: Final = 4


def figures(overlay: Overlay, seed: int) -> dict[str, Any]:
    """Returns all figures of an overlay, beginning with those that help to choose one."""
    schedule, rng = schedule_of(overlay, seed), stream(seed, EVERYONE, "draws")
    measured = stats(overlay, rng).to_dict()
    measured["is_schedule"] = schedule is not None
    if schedule is None:
        gossip = forecast(overlay, seed)
    else:
        convergence = consensus(schedule, len(overlay.nodes), rng)
        gossip = scheduled_forecast(overlay, schedule, convergence.rounds)
        measured |= {
            "period": schedule.period,
            "messages_per_round": convergence.messages,
            "consensus_rounds": convergence.rounds,
            "consensus_is_exact": convergence.is_exact,
        }
        measured["bounds"].pop("consensus_rounds", None)
    head = {name: measured[name] for name in ("name", "nodes", "edges")}
    return head | gossip._asdict() | cuts(overlay, measured["connectivity"])._asdict() | measured


def cells(measured: Mapping[str, Any]) -> dict[str, str]:
    """Returns the text of each of an overlay's `figures` that the table shows."""
    texts = {name: _readable(value) for name, value in measured.items()}
    del texts["bounds"], texts["is_schedule"]
    texts |= {name: f"{bound} {texts[name]}" for name, bound in measured["bounds"].items()}
    if measured["connectivity"] is None:
        texts["connectivity"] = "skipped"
    if measured["mixing_rounds"] is None:
        texts["mixing_rounds"] = "skipped" if measured["exchange"] == "push" else "never"
    for name in ("split_by_nodes", "split_by_links"):
        texts[name] = _failures(measured[name]) if measured["connected"] else "split already"
    return texts


def _failures(groups: list[list[Any]] | None) -> str:
    """Words failures of which any one splits an overlay, or of which all together do."""
    if not groups:
        return "skipped" if groups is None else "none"
    names = [one if isinstance(one, str) else "-".join(one) for group in groups for one in group]
    if len(names) > _NAMED_MAX:
        names[_NAMED_MAX - 1 :] = [f"{len(names) - _NAMED_MAX + 1} more"]
    return (" or " if len(groups) > 1 else " and ").join(names)


def _readable(value: object) -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return "-" if value is None else f"{value:.4g}" if isinstance(value, float) else str(value)
