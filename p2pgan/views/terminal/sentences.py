"""Turns records into sentences. A kind without a sentence is shown with its raw fields."""

import math
import re
from collections.abc import Mapping
from typing import Any, Final, Literal

from msgspec import convert

from p2pgan.config.scorers import Uncertainty
from p2pgan.record import schema
from p2pgan.record.order import RecordClock
from p2pgan.record.problems import disagreement_text, outcome_lines
from p2pgan.record.schema import Record, RunOutcome
from p2pgan.record.scores import FORGOTTEN
from p2pgan.text.escaping import printable
from p2pgan.text.wording import bytes_text, count_text, duration_text, names_text, number_text
from p2pgan.types import COORDINATOR
from p2pgan.views.terminal.tail import fields_of, head_of, plain

Weight = Literal["warning", "news", "progress", "detail"]
"""A record's importance. Live output shows `progress` now and then, and `detail` never."""

DETAILS: Final = frozenset(
    {
        *("vector_sent", "vector_received", "vector_mixed", "vector_judged", "vector_dropped"),
        *("vector_returned", "traffic", "consensus", "quality", "recognition"),
        *("samples_saved", "run_started", "account"),
    }
)
VECTORS: Final = frozenset(kind for kind in DETAILS if kind.startswith("vector_"))
PROGRESS: Final = frozenset({"round_finished", "checkpoint_saved"})

REFUSALS: Final[Mapping[str, str]] = {
    "protocol": "another version of p2pgan",
    "run": "it belongs to another run",
    "images": "images of another size or color",
    "classes": "different class names",
    "architecture": "other settings",
    "scorer": "it uses another scorer for shared statistics, maybe for lack of pretrained weights",
    "identity_taken": "another process has that id",
    "own_address": "the address is the node's own",
    "not_neighbor": "they are not neighbors in the overlay",
    "wrong_node": "another node answers at that address",
    "wrong_key": "its key belongs to another node",
    "faults": "too many invalid messages",
    "flood": "it sent too much data, so its connection was closed",
    "no_connection": "its address is invalid, or this machine cannot open another connection",
}
"""The wording for each reason of a failed handshake."""

LOSSES: Final[Mapping[str, str]] = {
    "left": "left",
    "silent": "died or is cut off",
    "disconnected": "lost a connection",
    "detached": "is no longer a neighbor",
}
"""The wording for each reason of `peer_lost`."""

ENDS: Final[Mapping[str, str]] = {
    "finished": "finished {}",
    "failed": "failed {}",
    "crash": "died {}",
    "stopped": "stopped {}, on request",
    "interrupted": "stopped {}, interrupted",
    "terminated": "stopped {}, on a signal",
    "aborted": "stopped {}, without saving",
    "refused": "gave up {}, refused by peers",
    "alone": "gave up {}, left alone",
    "coordinator gone": "gave up {}, without a coordinator",
}
"""The wording for each stop reason. `{}` stands for "after N iterations"."""

OUTAGES: Final[Mapping[str, tuple[str, str]]] = {
    "crash": ("died", "came back"),
    "absence": ("went offline", "came back online"),
    "freeze": ("froze", "woke up"),
    "pause": ("paused training", "resumed training"),
    "full_disk": ("ran out of disk space", "got disk space back"),
    "late": ("joined late", "joined late"),
    "partition": ("the network split", "the network healed"),
    "cut": ("lost the link to {}", "got the link to {} back"),
}
"""The beginning and the end of each simulated fault."""


class StatusChange(Record, frozen=True, kw_only=True):
    """A record restated as a change in one node's status."""

    about: str
    predicate: str
    """The change in words, such as `died`. It must fit both a singular and a plural subject."""
    weight: Weight


def node_name(node: str) -> str:
    """Returns how a sentence refers to a node, such as `node 2` or `the coordinator`.

    An id with spaces or unusual characters is put in backticks.
    """
    if node == COORDINATOR:
        return "the coordinator"
    return f"node {node}" if re.fullmatch(r"[\w.-]+", node) else f"node `{printable(node)}`"


def weight_of(kind: str, fields: Mapping[str, Any]) -> Weight:
    """Returns how important a log record is to show: `warning`, `news`, `progress` or `detail`."""
    match kind:
        case "peer_refused":
            # The refusal only means that the peer is leaving, which is reported a moment later.
            return "detail" if fields["reason"] == "leaving" else "warning"
        case "fault_injected" if str(fields.get("detail")).startswith("ends"):
            return "news"
        case "checkpoint_failed" | "fault_injected" | "sum_failed" | "update_clipped":
            return "warning"
        case "records_dropped":
            return "warning"
        case "sites_compared":
            return "warning" if fields["disagreements"] else "detail"
        case "node_stopped" if fields["reason"] in {"failed", "refused"}:
            return "warning"
        case "peer_lost":
            return "warning" if fields["reason"] in {"silent", "dead"} else "news"
        case "link_changed":
            return "warning" if "none" in (fields["outward"], fields["inward"]) else "news"
        case "node_degraded":
            return "warning" if fields["is_degraded"] else "news"
        case "run_started" if fields.get("is_anew"):
            return "warning"
    if kind in DETAILS:
        return "detail"
    return "progress" if kind in PROGRESS else "news"


def words(kind: str, fields: Mapping[str, Any]) -> str:
    """Returns a record as a sentence, given its kind and its fields."""
    if kind in VECTORS:
        text = _of_vector(kind, printable(fields["peer"]), fields)
    elif kind == "fault_injected":
        text = _of_fault(fields)
    elif kind == "link_changed":
        text = way_in_words(schema.LinkChanged(**fields))
    elif "peer" in fields:
        text = _of_peer(kind, node_name(fields["peer"]), fields)
    elif kind.startswith(("node_", "state_")):
        text = _of_node(kind, fields)
    else:
        text = _of_work(kind, fields)
    return text or plain(kind, fields)


def weigh(record: Record) -> Weight:
    """Returns the importance of a record or of a `StatusChange`."""
    if isinstance(record, StatusChange):
        return record.weight
    return weight_of(record.kind, fields_of(record))


def text_of(record: Record, *, is_gan: bool = True) -> str:
    """Returns a record or a `StatusChange` as a sentence.

    Any other model than a built-in GAN travels under the names `G` and `D`, which are not shown.
    """
    if isinstance(record, StatusChange):
        return f"{node_name(record.about)} {record.predicate}"
    fields = fields_of(record)
    if not is_gan and record.kind in VECTORS and len(fields["nets"]) > 1:
        fields["nets"] = ["the model"]
    if not is_gan and record.kind == "consensus" and not fields.get("d"):
        return f"consensus distance {number_text(fields.get('g'))}"
    return words(record.kind, fields)


def line_in_words(record: Record, clock: RecordClock | None = None, *, is_gan: bool = True) -> str:
    """Returns one line: time, node, and the record as a sentence, warnings marked."""
    mark = "warning: " if weigh(record) == "warning" else ""
    return f"{head_of(record, clock)} {mark}{text_of(record, is_gan=is_gan)}"


def way_in_words(link: schema.LinkChanged) -> str:
    """Describes how this node and a peer reach each other: directly, by a relay, or not at all."""
    match link.outward, link.inward:
        case "none", "none":
            text = "has no link with us in either direction"
        case "none", _:
            text = "reaches us, but we cannot reach it"
        case _, "none":
            text = "is reachable, but cannot reach us"
        case _ if link.relay is not None:
            text = f"is linked through {node_name(link.relay)}"
        case "reverse", _:
            text = "accepts no connections: its own connection is used both ways"
        case _, "reverse":
            text = "cannot connect to us: our connection is used both ways"
        case _:
            text = "is linked directly both ways"
    reason = f" ({printable(link.reason)})" if link.reason else ""
    return f"{node_name(link.peer)} {text}{reason}"


def _of_peer(kind: str, peer: str, fields: Mapping[str, Any]) -> str:
    match kind:
        case "peer_joined":
            return f"{peer} joined"
        case "peer_suspected":
            by = f", says {node_name(fields['by'])}" if fields.get("by") else ""
            return f"{peer} stopped answering{by}"
        case "peer_recovered":
            return f"{peer} answered again"
        case "peer_degraded":
            return f"{peer} {_of_node('node_degraded', fields)}"
        case "peer_lost":
            reason = fields["reason"]
            return f"{peer} {LOSSES.get(reason) or f'is gone ({printable(reason)})'}"
        case "peer_refused" if fields["by"] == "us":
            return f"refused {peer}: {refusal_text(fields.get('detail') or fields['reason'])}"
        case "peer_refused":
            return f"{peer} refuses us: {refusal_text(fields.get('detail') or fields['reason'])}"
        case _:
            return ""


def _of_vector(kind: str, peer: str, fields: Mapping[str, Any]) -> str:
    """Describes a log record about a weight transfer to or from `peer`.

    The sentence ends with the transfer's id, which the user can pass to `p2pgan logs path`.
    """
    what = "+".join(fields["nets"]) or "a message"
    purpose = f" ({printable(fields['purpose'])})" if "purpose" in fields else ""
    vector, exchange = f"{what}{purpose}", printable(fields["exchange"])
    match kind:
        case "vector_sent":
            size = bytes_text(fields["bytes"])
            return f"sent {vector} to `{peer}`, {size}: {exchange}"
        case "vector_received":
            return f"received {vector} from `{peer}`: {exchange}"
        case "vector_mixed":
            weight = f", weight {fields['weight']:.3g}" if "weight" in fields else ""
            if each := fields.get("weights"):
                weight = "".join(f", weight {w:.3g} for {printable(n)}" for n, w in each.items())
            return f"mixed {vector} of `{peer}`{weight}{_age(fields)}: {exchange}"
        case "vector_returned":
            return f"took back {vector}, which `{peer}` refused: {exchange}"
        case "vector_judged":
            return f"judged {vector} of `{peer}`, score {_figure(fields['score'], 1)}: {exchange}"
        case "vector_dropped":
            reason = printable(fields["reason"])
            return f"dropped {vector}, `{peer}` at the other end, {reason}: {exchange}"
        case _:
            return ""


def _age(fields: Mapping[str, Any]) -> str:
    """Returns text such as `, 2 rounds old` for the age of received weights; empty for age 0."""
    rounds = fields.get("staleness_rounds") or 0
    if not rounds:
        return ""
    return f", {count_text(abs(rounds), 'round')} {'old' if rounds > 0 else 'ahead'}"


def _of_fault(fields: Mapping[str, Any]) -> str:
    """Describes a simulated fault of a node, a link or the network."""
    fault, peer = fields["fault"], node_name(fields["peer"]) if "peer" in fields else ""
    turn, _, how = printable(fields.get("detail", "")).partition(": ")
    if fault == "speed":
        return f"changed to {how} (simulated)"
    if fault not in OUTAGES:
        detail = f" {printable(fields['detail'])}" if "detail" in fields else ""
        return (
            f"simulated {printable(fault).replace('_', ' ')}{peer and f' towards {peer}'}{detail}"
        )
    how = f"{names_text(fields['nodes'])} on one side" if "nodes" in fields else how
    sides = f", {how}" if how and turn != "ends" else ""
    return f"{OUTAGES[fault][turn == 'ends'].format(peer)}{sides} (simulated)"


def _of_node(kind: str, fields: Mapping[str, Any]) -> str:
    match kind:
        case "node_started":
            pid = f", process {fields['pid']}" if "pid" in fields else ""
            return f"started{pid}"
        case "node_stopped":
            iterations = count_text(fields["iterations"], "iteration")
            if end := ENDS.get(fields["reason"]):
                return end.format(f"after {iterations}")
            return f"stopped after {iterations}: {printable(fields['reason'])}"
        case "state_changed" if "slept_s" in fields:
            return f"woke up after {duration_text(fields['slept_s'])}"
        case "state_changed":
            return {"waiting": "waited for the others", "up": "went on"}.get(
                fields["state"], "paused"
            )
        case "node_degraded" if fields["is_degraded"]:
            return "got stuck in training"
        case "node_degraded":
            return "made progress again"
        case _:
            return ""


def _of_work(kind: str, fields: Mapping[str, Any]) -> str:
    match kind:
        case "run_started" if fields.get("is_anew"):
            return "no checkpoint to resume from: the run starts over"
        case "run_started":
            return f"the run begins: {printable(str(fields['config'].get('algorithm', '-')))}"
        case "round_finished" | "scores" | "evaluated":
            return _of_round(kind, fields)
        case "account":
            return f"{node_name(fields['site'])} says that it is in round {fields['round'] + 1:,}"
        case "statistics_shared":
            return f"FID is now also measured against the test images of {fields['nodes']} nodes"
        case "sum_failed":
            return (
                f"the secure sum of round {fields['round']} failed: {printable(fields['reason'])}"
            )
        case "update_clipped":
            clipped = count_text(fields["values"], "value")
            return f"round {fields['round']}: {clipped} of the update clipped to `fl.secure_limit`"
        case "sites_compared":
            found = convert(
                fields["disagreements"], list[schema.Disagreement], from_attributes=True
            )
            return "; ".join(map(disagreement_text, found)) or "no site's images disagree"
        case "records_dropped":
            return f"slow disk: {count_text(sum(fields['kinds'].values()), 'record')} not logged"
        case "averaged":
            took = f"adopted the mean of {count_text(fields['nodes'], 'node')}"
            if fields["nodes"] == 1:
                took = "ended without a mean, with the networks of a single node"
            others = ", ".join(map(node_name, fields.get("unconfirmed") or ()))
            return f"warning: {took}, which {others} did not confirm" if others else took
        case "confirmed" if not fields["holders"]:
            return "too few nodes have taken the last step to confirm a result"
        case "confirmed":
            how = "fetched the result; " if fields.get("is_fetched") else ""
            how += "at least " if fields["holders"] < fields["members"] else ""
            return f"{how}{fields['holders']} of {fields['members']} nodes hold the same generator"
        case "site_checked":
            what = "a leak" if fields["outcome"] == "leak" else "no leak"
            weak = ", but has too few test images to tell" * (fields["outcome"] == "inconclusive")
            return f"the check at {node_name(fields['site'])} has found {what}{weak}"
        case "run_outcome":
            return outcome_lines(convert(fields, RunOutcome))[0]
        case "agreed":
            return f"adopted the networks of {node_name(fields['origin'])}"
        case "overlay_changed":
            gap = fields.get("spectral_gap")
            edges = count_text(fields["edges"], "edge")
            nodes = count_text(fields["nodes"], "node")
            suffix = "" if gap is None else f", spectral gap {number_text(gap)}"
            return f"the overlay has {nodes} and {edges} now{suffix}"
        case "quality":
            samples = count_text(fields["samples"], "sample")
            return f"final FID {_figure(fields.get('fid'), 1)} on {samples}"
        case "recognition":
            known = [share for share in fields["classes"] if share is not None]
            forgotten = sum(share < FORGOTTEN for share in known)
            return f"its discriminator has forgotten {forgotten} of {len(known)} classes"
        case "consensus":
            distances = (number_text(fields.get(net)) for net in "gd")
            return "consensus distance of G {}, of D {}".format(*distances)
        case "traffic":
            counts = (
                sum(t["messages"] for t in fields[way].values()) for way in ("sent", "received")
            )
            return "{} messages sent and {} received since the last count".format(*counts)
        case "samples_saved":
            return f"saved {count_text(fields['count'], 'sample')}: {printable(fields['path'])}"
        case "checkpoint_saved":
            return f"saved {printable(fields['path'])}"
        case "checkpoint_failed":
            return f"checkpoint not saved: {printable(fields['reason'])}"
        case "checkpoint_restored":
            progress = count_text(fields["iterations"], "iteration")
            return f"resumes from {printable(fields['path'])}, after {progress}"
        case _:
            return ""


def _of_round(kind: str, fields: Mapping[str, Any]) -> str:
    """Describes a finished round, or the scores after it."""
    progress = f"round {fields['round']}, {fields['iterations']} iterations"
    metrics = _named_metrics(fields)
    if kind == "round_finished":
        return f"{progress}: {', '.join(metrics)}" if metrics else progress
    if kind == "evaluated":
        if metrics:
            return f"{progress}: test {', '.join(metrics)}"
        loss = fields.get("loss", fields.get("fid"))
        right = fields.get("accuracy", fields.get("ms"))
        suffix = f", accuracy {right:.3f}" if right is not None and right >= 0 else ""
        return f"{progress}: test loss {number_text(loss)}{suffix}"
    if not math.isfinite(math.nan if fields.get("fid") is None else fields["fid"]):
        return f"{progress}: diverged, no FID"
    fid = f"FID {_figure(fields.get('fid'), 1)}"
    uncertainty = convert(fields.get("uncertainty"), Uncertainty | None)
    lacks_tests = uncertainty is not None and uncertainty.margin is None
    if fields.get("nodes_all") is not None:
        nodes = f"test images of {fields['nodes_all']} nodes"
        of_all = f"{_figure(fields.get('fid_all'), 1)} against the {nodes}"
        fid = f"FID {of_all}" if lacks_tests else f"{fid} ({of_all})"
    elif lacks_tests:
        return f"{progress}: {', '.join(['too few test images for an FID', *metrics])}"
    has_ms = fields.get("ms") != 1  # a scorer without classes always gives 1
    figures = [fid, f"MS {_figure(fields.get('ms'), 2)}", *metrics] if has_ms else [fid, *metrics]
    return f"{progress}: {', '.join(figures)}"


def _named_metrics(fields: Mapping[str, Any]) -> list[str]:
    """Returns each metric of a user's task in a record, as its name and its value."""
    metrics = fields.get("metrics") or {}
    return [f"{printable(name)} {number_text(value)}" for name, value in metrics.items()]


def refusal_text(reason: str) -> str:
    """Explains the reason code of a refused handshake in words, followed by the code itself."""
    return f"{REFUSALS[reason]} (`{reason}`)" if reason in REFUSALS else printable(reason)


def _figure(value: float | None, digits: int) -> str:
    return f"{float('nan') if value is None else value:.{digits}f}"
