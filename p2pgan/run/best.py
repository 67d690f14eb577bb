"""Which generator of a run is taken when nobody names one: the one with the best score."""

from collections.abc import Sequence
from dataclasses import dataclass

from p2pgan.errors import CheckpointError, RecordError
from p2pgan.inspect.latest_scores import LatestScores
from p2pgan.inspect.text import number_text, printable
from p2pgan.record.rundir import skimmed
from p2pgan.record.schema import Scores
from p2pgan.run.saved import Run


@dataclass(frozen=True)
class Taken:
    """A node whose generator is taken, and its latest scores in the log up to its checkpoint."""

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

    def __str__(self) -> str:
        """Who it is, and why, for a line of text."""
        who = f"node {printable(self.node)}"
        if self.among > 1:
            who += f", the best of {self.among}"
        if self.fid is None:
            return who
        fid = number_text(self.fid)
        if self.fid_all is not None:
            fid += f", FID (all) {number_text(self.fid_all)}"
        return f"{who} (FID {fid} on {self.samples:,} images by `{self.scorer}`)"


def taken(run: Run, node: str | None) -> Taken:
    """The node of that name, or else the one whose generator has the lowest FID: against
    everybody's test images if all know it, since a node's own may be easier than another's.

    Raises:
        RecordError: if nobody has saved networks, or several have and the log has no scores.
        CheckpointError: if all generators have diverged.
    """
    saved = run.saved_nodes if node is None else [node]
    if not saved:
        raise RecordError(
            expected="saved networks", got="none", at=str(run.directory.path / "nodes")
        )
    known = _scores(run, saved)
    finite = {each: score for each, score in known.items() if score.fid is not None}
    if len(saved) > 1 and not finite:
        raise _without_best(run, has_scores=bool(known))
    fids = {each: score.fid_all for each, score in finite.items()}
    if None in fids.values():
        fids = {each: score.fid for each, score in finite.items()}
    best = min(fids, key=lambda each: fids[each] or 0.0) if len(saved) > 1 else saved[0]
    if (score := known.get(best)) is None:
        return Taken(best, len(saved), None, None, 0, run.config.scorer)
    return Taken(
        best, len(saved), score.fid, score.ms, score.samples, run.config.scorer, score.fid_all
    )


def _scores(run: Run, nodes: Sequence[str]) -> dict[str, Scores]:
    """Of those of the nodes that were scored on the way to what they have saved."""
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
