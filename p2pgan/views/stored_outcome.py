"""Finds the outcome of a stored run, in its summary or else from its log."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from p2pgan.errors import P2PGanError
from p2pgan.record.history import RunHistory
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.problems import with_names
from p2pgan.record.rundir import Log, RunDirectory, event_files, is_summed_up, skimmed, withdrawn
from p2pgan.record.schema import Problem, RunOutcome
from p2pgan.stored.summaries import add_summary, outcome_in, tells_outcome
from p2pgan.types import COORDINATOR
from p2pgan.views.algorithms import traits_of


def outcome_of(log: Log, history: RunHistory | None = None) -> RunOutcome | None:
    """Returns the outcome of a run; `None` if it still runs, or if its log just breaks off.

    It calls the sites by name if `log` does. `history` saves a pass over the log.

    Raises:
        RecordError: if the log cannot be read.
    """
    names: Mapping[str, str] = getattr(log, "names", {})
    plain = RunDirectory(log.path) if isinstance(log, RunDirectory) else Path(str(log))
    outcome = _outcome_of(plain, None if names else history)
    if outcome and isinstance(plain, RunDirectory) and withdrawn(plain):  # that changes the weights
        outcome = msgspec.structs.replace(outcome, fingerprint=None, confirmed=[])
    return outcome and with_names(outcome, names)


def _outcome_of(log: Log, history: RunHistory | None) -> RunOutcome | None:
    summary: Mapping[str, Any] = {}
    with suppress(P2PGanError):
        summary = log.read_summary() if isinstance(log, RunDirectory) and is_summed_up(log) else {}
    if summary and tells_outcome(summary):
        with suppress(msgspec.ValidationError):
            return outcome_in(summary)
    if not event_files(log):
        return None
    history = history or RunHistory.of(log)
    if not summary and history.standing(is_live=True) not in ("finished", "stopped"):
        return None
    facts = _facts_of(log, history.settings)
    for record in skimmed(log):
        if record.kind in ("vector_sent", "vector_mixed", "traffic"):  # frequent, and of no weight
            continue
        if isinstance(record.body, RunOutcome) and not record.node:
            return msgspec.convert(record.to_dict(), RunOutcome)
        facts.add(record)
    diverged = history.diverged - history.hostile
    facts.problems += (Problem(code="diverged", nodes=[node]) for node in diverged)
    with suppress(msgspec.ValidationError):
        add_summary(facts, summary)
    return assess(facts)


def _facts_of(log: Log, settings: Mapping[str, Any]) -> Facts:
    """Returns facts that know whom each node should meet, if the run's overlay can be read."""
    from p2pgan.overlay import files as overlay_files  # networkx is slow to import

    with suppress(P2PGanError):
        if isinstance(log, RunDirectory):
            overlay, algorithm = overlay_files.read(log.overlay_json), settings.get("algorithm")
            members = [node for node in overlay.nodes if node != COORDINATOR]
            if traits_of(algorithm).has_coordinator:
                return Facts(settings, members, {COORDINATOR: members})
            is_linked = algorithm not in ("standalone", "centralised")
            neighbors = {node: overlay.neighbors(node) for node in members if is_linked}
            return Facts(settings, members, neighbors)
    return Facts(settings)
