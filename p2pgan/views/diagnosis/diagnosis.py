"""The one diagnosis that opens the summary, the report and the dashboard.

It adds where the training went: each site's share, parts that do not mix, and discarded work.
Shape letters: N nodes.
"""

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Any, Final

import numpy as np
import numpy.typing as npt

from p2pgan.record.history import figure_in
from p2pgan.record.scores import summary_lacks_tests
from p2pgan.record.verdict import FOR_UNEVEN, minds_skew
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, duration_text, names_text
from p2pgan.types import COORDINATOR
from p2pgan.views.diagnosis.evidence import Evidence, Pair
from p2pgan.views.diagnosis.findings import (
    NAMED_MAX,
    Diagnosis,
    Finding,
    SiteTime,
    links_text,
    listed,
    nodes_text,
    percent_text,
)
from p2pgan.views.diagnosis.links import LOST, UNTRIED, link_findings, measured_links
from p2pgan.views.diagnosis.nodes import absent_s, node_findings
from p2pgan.views.diagnosis.timings import LoggedPeer

_EVEN = 1.1
"""Lockstep has no times, so it gets a table only if a share is this many times an even one."""

_TOGETHER_S: Final = 10.0
"""Sites that begin together do so within this time."""


def diagnose(run: Evidence) -> Diagnosis:
    """Returns what holds a run back. Discarded work comes last, since it has the other causes."""
    if not run.nodes:
        return Diagnosis()
    findings = [*node_findings(run), *link_findings(run, measured_links(run))]
    findings += [*split_findings(run, findings)]
    findings.sort(key=lambda finding: -finding.severity)
    findings += discard_findings(run)
    note = "; ".join(_unknowns(run))
    return Diagnosis(findings=findings, sites=[*_sites(run)], note=note, unlogged=run.unlogged)


def _unknowns(run: Evidence) -> Iterator[str]:
    """Yields what the logs at hand do not cover."""
    if absent := [name for name in run.unlogged if name not in run.partial]:
        yield f"there is no log of {names_text(absent, NAMED_MAX)} here, which could tell more"
    starts_s = (at_s for site in run.presence.accounts for at_s, _ in run.rests(site, "up"))
    if (before_s := -min(starts_s, default=0.0)) > _TOGETHER_S:
        yield f"other sites had run for {duration_text(before_s)} when this log began"


def _sites(run: Evidence) -> Iterator[SiteTime]:
    of_result = shares(run)
    if run.is_lockstep and max(of_result.values(), default=0) * len(of_result) < _EVEN:
        return
    for name in run.neighbors:
        node, share = run.nodes.get(name), of_result.get(name)
        away_s = None if run.is_lockstep else absent_s(run, name) or None
        if node is not None and not run.is_lockstep:
            yield SiteTime(
                node=name,
                iteration_s=node.iteration_s or None,
                training_s=run.trained_s(name),
                waiting_s=run.waiting_s(name),
                scoring_s=node.score_s,
                absent_s=away_s,
                share=share,
            )
        elif share is not None or away_s:
            yield SiteTime(node=name, absent_s=away_s, share=share)


_NODES_MAX: Final = 500
"""The most nodes whose weights are analyzed, which takes a dense matrix."""

_MIXED_MIN: Final = 0.25
_ROUNDS_MIN: Final = 30
"""Parts hardly mix if a run of at least so many rounds removes less of their difference."""

_ROUTINE: Final = frozenset({"finished", "unused", "not better", "judged before", "not_asked"})
"""The reasons for which a sound run leaves vectors unused."""

_UNUSED_SHARE: Final = 0.4
_UNUSED_MIN: Final = 5
_UNDONE_SHARE: Final = 0.1

TOO_LARGE_REMEDY: Final = "check the sender's learning rate, images and machine"
"""Raising the limit would let a broken sender spoil the networks of all others."""

_REMEDIES: Final = {
    "late": "raise `--exchange-every`, so that a round outlasts the delays",
    "superseded": "raise `--exchange-every`, or let nodes keep step with `exchange.draw=pairs`",
    "norm": TOO_LARGE_REMEDY,
    "not_finite": "lower `train.learning_rate`",
}


def _weights(
    run: Evidence, of: Callable[[LoggedPeer], float] = lambda contact: contact.weight
) -> npt.NDArray[np.float64] | None:
    """Returns the total weight that each node (row) gave each other's generators, if any did."""
    if len(run.nodes) > _NODES_MAX:
        return None
    place = {name: index for index, name in enumerate(run.nodes)}
    weights_NN = np.zeros((len(place), len(place)))
    for name, node in run.nodes.items():
        for peer in node.contacts.keys() & place.keys():
            weights_NN[place[name], place[peer]] = of(node.contacts[peer])
    return weights_NN if weights_NN.any() else None


def _last_weights(run: Evidence) -> dict[str, float]:
    """Returns each node's weight in the last mean, or equal ones if no single tree took it."""
    if logged := max((node.last_shares for node in run.nodes.values()), key=len, default={}):
        return {name: logged.get(name, 0.0) for name in run.nodes}
    children = {
        name: {
            merge.peer: merge.weight
            for merge in node.merges
            if merge.weight and 0 < merge.weight < 1 and merge.peer in run.nodes
        }
        for name, node in run.nodes.items()
    }
    parents = Counter(child for taken in children.values() for child in taken)
    weights, roots = dict.fromkeys(run.nodes, 1.0), children.keys() - parents.keys()
    if run.is_paired and len(roots) == 1 and parents.total() == len(children) - 1:
        reached = [*roots]
        for name in reached:
            reached += children[name]
            for child, weight in children[name].items():
                weights[child] = weights[name] * weight
            weights[name] *= max(0, 1 - sum(children[name].values()))
    return weights


def shares(run: Evidence) -> dict[str, float]:
    """Estimates each site's share of the training in the result; nothing if logs are missing.

    A site's iterations count by how much of its networks survives the averaging. That is found from
    the run's weights, each of which acts only on the training before its round.
    """
    amounts: dict[str, float] = {}
    is_whole = all(absent_s(run, name) >= run.duration_s for name in run.unlogged)
    if is_whole and not run.partial:
        kept_N: npt.NDArray[np.floating] = np.array([*_last_weights(run).values()])
        rounds = max([1, *(node.round for node in run.nodes.values())])

        def acting(contact: LoggedPeer) -> float:  # a peer may claim any round
            return min(max(0, contact.weighted_rounds / rounds), contact.weight)

        if (weights_NN := _weights(run, acting)) is not None:
            if COORDINATOR in run.nodes:
                kept_N = np.array([float(name == COORDINATOR) for name in run.nodes])
            laplacian_NN = np.diag(weights_NN.sum(1)) - weights_NN
            kept_N = np.linalg.solve(np.eye(len(kept_N)) + laplacian_NN.T, kept_N)
        kept = dict(zip(run.nodes, kept_N.tolist(), strict=True))
        amounts = {name: kept[name] * node.trained for name, node in run.trainers.items()}
    total = sum(amounts.values())
    return {name: amount / total for name, amount in amounts.items()} if total > 0 else {}


def _parts(run: Evidence, cut: Collection[Pair], gone: Collection[str]) -> list[list[str]]:
    """Returns the groups of nodes that stay joined without some links and nodes, smallest first."""
    parts, seen = [], set(gone)
    for root in run.neighbors:
        if root in seen:
            continue
        seen.add(root)
        part = [root]
        for name in part:
            for peer in run.neighbors[name]:
                if peer not in seen and (name, peer) not in cut and (peer, name) not in cut:
                    seen.add(peer)
                    part.append(peer)
        parts.append(part)
    return sorted(parts, key=len)


def split_findings(run: Evidence, causes: Sequence[Finding]) -> Iterator[Finding]:
    """Yields the parts of the overlay that did not mix. They follow the findings that cut it."""
    if not run.planned or run.has_coordinator:
        return
    cut = {link for cause in causes if cause.kind == "dead_link" for link in cause.links}
    absent = (name for cause in causes if cause.kind == "absent_node" for name in cause.nodes)
    gone = [  # the parts have mixed again through a node that came back
        name
        for name in absent
        if run.share_of(absent_s(run, name)) > _MIXED_MIN and run.is_away_at_end(name)
    ]
    parts = _parts(run, cut, gone)
    if len(parts) > 1:
        lacking = [
            *([links_text(sorted(cut))] if cut else []),
            *([nodes_text(gone)] if gone else []),
        ]
        why = f"without {' and without '.join(lacking)}, " if lacking else ""
        groups = listed([f"({names_text(part, NAMED_MAX + 1)})" for part in parts])
        remedy = "add a link between the parts"
        if gone and not cut:
            remedy = f"bring {nodes_text(gone)} back"
        elif _are_linked(run, parts[0], gone):
            remedy = "mend the links"
        yield Finding(
            kind="split",
            nodes=parts[0],
            what=f"{why}the overlay splits into parts that do not mix: {groups}",
            cost="while they are apart, each learns only its own sites' images",
            remedy=remedy,
            severity=min((cause.severity for cause in causes), default=1) if lacking else 1.0,
        )
    elif not (causes or run.unlogged or run.partial):
        yield from _bottleneck(run)


def _are_linked(run: Evidence, part: Sequence[str], gone: Collection[str]) -> bool:
    """Returns whether a part has a link to every other node, so that none could be added."""
    others = run.neighbors.keys() - {*part, *gone}
    return all(others.issubset(run.neighbors[node]) for node in part)


def _bottleneck(run: Evidence) -> Iterator[Finding]:
    """Yields the two sides of the difference that the logged weights have reduced least."""
    rounds = min((node.round for node in run.nodes.values()), default=0)
    if rounds < _ROUNDS_MIN or len(run.nodes) < 2 or (weights_NN := _weights(run)) is None:
        return
    weights_NN = (weights_NN + weights_NN.T) / 2
    rates_N, modes_NN = np.linalg.eigh(np.diag(weights_NN.sum(1)) - weights_NN)
    mixed = max(0.0, float(-np.expm1(-rates_N[1])))
    mode_N = modes_NN[:, 1] - modes_NN[:, 1].mean()
    side = [name for name, value in zip(run.nodes, mode_N, strict=True) if value * mode_N[0] > 0]
    if mixed < _MIXED_MIN and side:
        yield Finding(
            kind="split",
            nodes=side,
            what=f"the part with {names_text(side, NAMED_MAX)} hardly mixes with the other nodes",
            cost=f"{rounds:,} rounds removed only {percent_text(mixed)} of their difference",
            remedy="add links between the parts, or lower `--exchange-every`",
            severity=1 - mixed,
        )


def discard_findings(run: Evidence) -> Iterator[Finding]:
    """Yields the vectors that arrived in vain, and the training that restarts have undone."""
    unused, sent, reasons = Counter[str](), Counter[str](), Counter[str]()
    refused = {key: count for key, count in run.tally.undelivered.items() if key[2] not in UNTRIED}
    fates = Counter(refused) + run.tally.unused
    wasted = {key: count for key, count in fates.items() if key[2] not in LOST | _ROUTINE}
    for (sender, _), edge in run.edges.items():
        sent[sender] += max(edge.sent, edge.received + edge.dropped)
    for (sender, _, _), count in wasted.items():
        unused[sender] += count
    senders = {
        name: count
        for name, count in unused.most_common()
        if count >= max(_UNUSED_MIN, _UNUSED_SHARE * sent[name])
    }
    for (sender, _, reason), count in wasted.items():
        reasons[reason] += count * (sender in senders)
    if senders:
        reason, total = reasons.most_common(1)[0][0], sum(sent[name] for name in senders)
        yield Finding(
            kind="discarded",
            nodes=[*senders],
            what=f"much of the work of {nodes_text(senders)} was discarded, mostly as "
            f"`{printable(reason)}`",
            cost=f"{reasons.total():,} of {total:,} vectors arrived but were not used",
            remedy=_REMEDIES.get(reason, "see `p2pgan logs tail --kind vector_dropped`"),
            severity=reasons.total() / max(1, sent.total()),
        )
    yield from _undone(run)


def _undone(run: Evidence) -> Iterator[Finding]:
    keepers = run.nodes.keys() & {COORDINATOR} if run.has_coordinator else run.nodes
    undone = {
        name: node.undone
        for name in keepers
        if (node := run.nodes[name]).undone > _UNDONE_SHARE * node.trained > 0
    }
    if undone:
        yield Finding(
            kind="discarded",
            nodes=[*undone],
            what=f"{nodes_text(undone)} lost unsaved training in a restart",
            cost=count_text(sum(undone.values()), "iteration"),
            remedy="lower `daemon.checkpoint_s`",
            severity=min(1, sum(undone.values()) / sum(one.trained for one in run.nodes.values())),
        )


_APART: Final = 0.6
"""Nodes are apart if their mixed images have less than this share of their mean FID. It is 0.5 for
averaging with one class per node, and above 0.9 for alike shards."""


def apart_findings(result: Mapping[str, Any]) -> Iterator[Finding]:
    """Yields advice if by `summary.json` all nodes' images score far better than each node's."""
    # The mixed images are scored on all test images, and fewer of those give a higher FID.
    suffix = "_all" if figure_in(result, "scores", "fid_all", "mean") else ""
    each = figure_in(result, "scores", f"fid{suffix}", "mean")
    margin = figure_in(result, "uncertainty", f"margin{suffix}")
    is_apart = 0 < figure_in(result, "together", "fid") < min(_APART * each, each - margin)
    has_mixed = figure_in(result, "consensus", "g") and figure_in(result, "traffic", "messages")
    is_judged = is_apart and not summary_lacks_tests(result)
    if is_judged and has_mixed and result.get("algorithm") not in FOR_UNEVEN:
        remedy = "for shards that differ, try `--set algorithm=gossip-swap`"
        yield Finding(
            kind="learned_apart",
            what="the nodes have learned little from each other",
            remedy=remedy if minds_skew(result.get("model")) else "",
        )
