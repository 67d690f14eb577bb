"""Selects a run's generators when no node is named: the best one, or all."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np

from p2pgan.config.scorers import samples_of, titles_of
from p2pgan.config.sites import node_of
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.mixing.attacks import attackers
from p2pgan.plan.reading import has_secrets
from p2pgan.record.history import RunHistory
from p2pgan.record.rundir import skimmed
from p2pgan.record.schema import Scores
from p2pgan.record.scores import LatestScores, stand_apart
from p2pgan.results.saved import Run
from p2pgan.text.escaping import printable
from p2pgan.text.wording import number_text
from p2pgan.user_code import is_own
from p2pgan.views.site_names import site_names


@dataclass(frozen=True)
class ChosenNode:
    """The node whose saved generator is used for sampling or export, with its logged scores."""

    node: str
    among: int
    """The number of nodes that it was chosen from; 1 if there was no choice."""
    fid: float | None
    """`None`, like `ms`, if the generator was not scored or has diverged."""
    ms: float | None
    samples: int
    """The number of generated images that were scored."""
    scorer: str
    fid_all: float | None = None
    """The FID against the test images of all nodes, if they share statistics."""
    best_at: int | None = None
    """The iterations of the node's best checkpoint, if that checkpoint is used."""
    _site: str | None = None
    """The name of the node's site."""
    _unranked: str = ""
    """Why the lowest score does not make it the best node."""
    lacks_tests: bool = False
    """Whether the scores rest on too few test images to say anything."""

    def __str__(self) -> str:
        who = f"node {printable(self.node)}"
        if self._site is not None:
            who += f" at `{printable(self._site)}`"
        if self.among > 1:
            who += f", {'one' if self._unranked else 'the best'} of {self.among}"
        if self.best_at is not None:
            who += f", best checkpoint after {self.best_at:,} iterations"
        if self.fid is None:
            return who
        fid = number_text(self.fid)
        if self.fid_all is not None:
            fid += f", FID (all) {number_text(self.fid_all)}"
        on = (
            f"images by `{self.scorer}`"
            if samples_of(self.scorer) == "samples"
            else "test examples"
        )
        caveat = f"; {self._unranked}" if self._unranked else ""
        return f"{who} ({titles_of(self.scorer)['fid']} {fid} on {self.samples:,} {on}{caveat})"


def taken(run: Run, node: str | None) -> ChosenNode:
    """Chooses the node whose generator to use: `node` if given, else the one with the lowest FID.

    The FID against all nodes' test images is used if every node has one, since one node's own test
    images may be easier than another's. A collapsed generator is chosen only if there is no other,
    with a warning. Scores are not private, so a private run takes the node that trained longest.

    Raises:
        RecordError: if no node has saved networks, or several have and the log has no scores.
        CheckpointError: if all generators have diverged.
    """
    names = site_names(run.directory)
    saved = _saved(run) if node is None else [node_of(names, node)]
    if run.kept == "personal":
        if len(saved) > 1:
            hint = "choose a node with `--node`"
            message = "cannot choose a best node, since each was fine-tuned on different data"
            raise ConfigError(message=message, at="--node", hint=hint)
        return ChosenNode(saved[0], 1, None, None, 0, run.config.scorer)
    if len(saved) > 1 and has_secrets(run.config):
        saved = [max(saved, key=lambda each: run.checkpoint(each).iterations)]
    best_at = {each: run.checkpoint(each).iterations for each in saved if run.kept == "best"}
    history = RunHistory.of(run.directory) if run.directory.event_files() else RunHistory()
    known = _scores_at(run, best_at) if best_at else _scores(history.latest, saved)
    finite = {each: score for each, score in known.items() if score.fid is not None}
    if len(saved) > 1 and not finite:
        raise _without_best(run, has_scores=bool(known))
    collapsed = _collapsed(run) & {*saved}
    finite = {each: finite[each] for each in finite if each not in collapsed} or finite
    fids = {each: score.fid_all for each, score in finite.items()}
    if None in fids.values():
        fids = {each: score.fid for each, score in finite.items()}
    best = min(fids, key=lambda each: fids[each] or 0.0) if len(saved) > 1 else saved[0]
    scorer, at = run.config.scorer, best_at.get(best)
    among = 1 if best in collapsed else len(saved)
    if best in collapsed:
        whose = names.get(best, f"node {best}")
        run.say(printable(f"warning: the generator of {whose} has collapsed: its images repeat"))
    site = names.get(best)
    if (score := known.get(best)) is None:
        return ChosenNode(best, among, None, None, 0, scorer, best_at=at, _site=site)
    fid, fid_all = score.fid, score.fid_all
    why = history.obstacle(finite, of_all=True)
    if not (why or stand_apart(finite, of_all=all(one.fid_all for one in finite.values()))[0]):
        why = "others score as well, within the uncertainty"
    unsure = score.uncertainty
    lacks_tests = unsure is not None and unsure.margin is None and fid_all is None
    figures = fid, score.ms, score.samples, scorer, fid_all
    return ChosenNode(best, among, *figures, at, site, why, lacks_tests)


def _collapsed(run: Run) -> set[str]:
    """Returns the nodes whose last generators have collapsed, according to the run's summary."""
    with suppress(RecordError, AttributeError):
        failures = run.directory.read_summary().get("unusable", {}) if run.kept == "last" else {}
        return {node for node, word in failures.items() if word == "collapsed"}
    return set()


def ensemble(run: Run) -> list[str]:
    """Returns the nodes whose saved generators can be sampled together.

    Nodes that saved nothing, are simulated attackers or have diverged are left out, and the user is
    told.

    Raises:
        RecordError: if no node has saved networks.
        CheckpointError: if all nodes are left out.
    """
    config, saved = run.config, _saved(run)
    is_attacked = is_own(config.algorithm) or algorithm(config.algorithm).reads("attack.kind")
    hostile = attackers(config.attack, run.overlay.nodes, config.seed) if is_attacked else ()
    left_out = {
        "without saved networks": run.unsaved_nodes,
        "hostile": [node for node in saved if node in hostile],
        "diverged": [node for node in saved if not np.isfinite(run.images(node, 2, 0)).all()],
    }
    for reason, nodes in left_out.items():
        if nodes:
            run.say(printable(f"left out ({reason}): {', '.join(nodes)}"))
    unfit = {node for nodes in left_out.values() for node in nodes}
    if unfit.issuperset(saved):
        message = "no generator is usable: each has diverged or belongs to a simulated attacker"
        raise CheckpointError(message=message, at=str(run.directory.path))
    return [node for node in saved if node not in unfit]


def _saved(run: Run) -> list[str]:
    if saved := run.saved_nodes:
        return saved
    raise RecordError(message="the run has no saved networks", at=str(run.directory.path / "nodes"))


def _scores_at(run: Run, iterations: Mapping[str, int]) -> dict[str, Scores]:
    """Returns each node's logged scores at the iteration that `iterations` gives for it.

    If a node was scored several times at that iteration, the lowest FID is taken.
    """
    by_node: dict[str, Scores] = {}
    if run.directory.event_files():
        for record in skimmed(run.directory):
            node, body = record.node, record.body
            if isinstance(body, Scores) and body.iterations == iterations.get(node):
                by_node[node] = min(by_node.get(node, body), body, key=_rank)
    return by_node


def _rank(score: Scores) -> list[float]:
    return [math.inf if fid is None else fid for fid in (score.fid_all, score.fid)]


def _scores(latest: LatestScores, nodes: Sequence[str]) -> dict[str, Scores]:
    """Returns each node's last scores that were logged no later than its saved checkpoint."""
    return {node: scores for node in nodes if (scores := latest.of_checkpoint(node)) is not None}


def _without_best(run: Run, *, has_scores: bool) -> CheckpointError | RecordError:
    at = str(run.directory.path)
    if has_scores:
        return CheckpointError(message="cannot choose the best generator: all have diverged", at=at)
    return RecordError(
        message="cannot choose the best generator: the log has no scores",
        at=at,
        hint="name a node with `--node`",
    )
