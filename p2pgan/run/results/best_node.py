"""Which generators of a run are taken when no node is named: the best one, or all."""

import math
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import numpy as np

from p2pgan.config.scorers import samples_of, titles_of
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.mixing.attacks import attackers
from p2pgan.record.rundir import skimmed
from p2pgan.record.schema import Scores
from p2pgan.record.scores import LatestScores
from p2pgan.run.results.saved import Run
from p2pgan.text.wording import number_text, printable
from p2pgan.user_code import is_own


@dataclass(frozen=True)
class ChosenNode:
    """A chosen node, with its latest logged scores up to its checkpoint."""

    node: str
    among: int
    """Nodes that it was chosen from; 1: there was no choice."""
    fid: float | None
    """`None`: not scored, or diverged; so is the next."""
    ms: float | None
    samples: int
    """Generated images that the scores rest on."""
    scorer: str
    fid_all: float | None = None
    """Against the test images of all nodes, where they share statistics of them."""
    best_at: int | None = None
    """Iterations of the node's best checkpoint, if that is taken."""

    def __str__(self) -> str:
        who = f"node {printable(self.node)}"
        if self.among > 1:
            who += f", the best of {self.among}"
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
        return f"{who} ({titles_of(self.scorer)['fid']} {fid} on {self.samples:,} {on})"


def taken(run: Run, node: str | None) -> ChosenNode:
    """The node of that name, or else the one whose generator has the lowest FID: against
    the shared reference if all nodes have that score, since a node's own may be easier than
    another's. A collapsed generator is taken only if there is no other, and with a warning.

    Raises:
        RecordError: if no node has saved networks, or several have and the log has no scores.
        CheckpointError: if all generators have diverged.
    """
    saved = _saved(run) if node is None else [node]
    if run.kept == "personal":
        if len(saved) > 1:
            hint = "personal networks are each for their own node"
            raise ConfigError(expected="a node's name", got="none", at="--node", hint=hint)
        return ChosenNode(saved[0], 1, None, None, 0, run.config.scorer)
    best_at = {each: run.checkpoint(each).iterations for each in saved if run.kept == "best"}
    known = _scores_at(run, best_at) if best_at else _scores(run, saved)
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
        run.say(
            printable(f"warning: the generator of node {best} has collapsed: its images repeat")
        )
    if (score := known.get(best)) is None:
        return ChosenNode(best, among, None, None, 0, scorer, best_at=at)
    return ChosenNode(best, among, score.fid, score.ms, score.samples, scorer, score.fid_all, at)


def _collapsed(run: Run) -> set[str]:
    """The nodes whose last generators have collapsed, as far as the run's summary says."""
    with suppress(RecordError, AttributeError):
        failures = run.directory.read_summary().get("unusable", {}) if run.kept == "last" else {}
        return {node for node, word in failures.items() if word == "collapsed"}
    return set()


def ensemble(run: Run) -> list[str]:
    """All honest nodes with a saved generator that makes images; `run.say` is told of the others.

    Raises:
        RecordError: if no node has saved networks.
        CheckpointError: if none is left.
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
            run.say(printable(f"{reason}, and left out: {', '.join(nodes)}"))
    unfit = {node for nodes in left_out.values() for node in nodes}
    if unfit.issuperset(saved):
        expected = "an honest node whose generator makes images"
        raise CheckpointError(expected=expected, got="none", at=str(run.directory.path))
    return [node for node in saved if node not in unfit]


def _saved(run: Run) -> list[str]:
    if saved := run.saved_nodes:
        return saved
    raise RecordError(expected="saved networks", got="none", at=str(run.directory.path / "nodes"))


def _scores_at(run: Run, iterations: Mapping[str, int]) -> dict[str, Scores]:
    """Each node's scores at a number of iterations; the best, if a last step left several."""
    found: dict[str, Scores] = {}
    for record in skimmed(run.directory) if run.directory.event_files() else ():
        node, body = record.node, record.body
        if isinstance(body, Scores) and body.iterations == iterations.get(node):
            found[node] = min(found.get(node, body), body, key=_rank)
    return found


def _rank(score: Scores) -> list[float]:
    return [math.inf if fid is None else fid for fid in (score.fid_all, score.fid)]


def _scores(run: Run, nodes: Sequence[str]) -> dict[str, Scores]:
    """The latest scores that lead up to each node's checkpoint."""
    latest = LatestScores()
    for record in skimmed(run.directory) if run.directory.event_files() else ():
        latest.add(record)
    return {node: scores for node in nodes if (scores := latest.of_checkpoint(node)) is not None}


def _without_best(run: Run, *, has_scores: bool) -> CheckpointError | RecordError:
    at = str(run.directory.path)
    if has_scores:
        return CheckpointError(
            expected="a generator that makes images", got="only such as have diverged", at=at
        )
    return RecordError(
        expected="scores in the log, to tell which generator is the best",
        got="none",
        at=at,
        hint="name a node with `--node`",
    )
