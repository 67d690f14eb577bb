"""The measured speeds and links of a run, as the attributes that virtual time reads."""

from p2pgan.config.virtual import ITERATION_MAX_S, SPLIT_SHARE
from p2pgan.inspect._diagnosis.evidence import Evidence, Pair, pair_of
from p2pgan.inspect._diagnosis.links import measured_links
from p2pgan.inspect.algorithms import traits_of
from p2pgan.types import COORDINATOR


def machine_attributes(run: Evidence) -> dict[str, dict[str, float]]:
    """Returns each measured node's `iteration_s`.

    It includes the node's scoring, for which a simulation allows no time of its own.
    """
    share = SPLIT_SHARE if _is_split(run) else 1.0
    times_s = {
        name: node.iteration_s / share + node.score_s / node.trained
        for name, node in run.trainers.items()
        if node.iteration_s > 0
    }
    return {
        name: {"iteration_s": _rounded(min(time_s, ITERATION_MAX_S))}
        for name, time_s in times_s.items()
    }


def _is_split(run: Evidence) -> bool:
    return not traits_of(run.history.settings.get("algorithm")).workers_generate


def link_attributes(run: Evidence) -> dict[Pair, dict[str, float]]:
    """Returns those of each link's `latency_s`, `bandwidth_mbps` and `loss` that the log tells."""
    attributes = {}
    for link in measured_links(run):
        values = {"loss": link.loss} if link.is_dead or any(link.arrived) else {}
        if link.transfer_s and link.size_bytes > 0:
            values |= {"latency_s": link.latency_s, "bandwidth_mbps": link.mbps}
        attributes[link.ends] = {name: _rounded(value) for name, value in values.items()}
    if _is_split(run):  # batches are not timed, so a worker's best link stands for its spoke
        for worker in run.trainers:
            own = [values for ends, values in attributes.items() if worker in ends]
            best = max(own, key=lambda values: values.get("bandwidth_mbps", 0), default={})
            attributes[pair_of(worker, COORDINATOR)] = best
    return attributes


def _rounded(value: float) -> float:
    return float(f"{value:.4g}")
