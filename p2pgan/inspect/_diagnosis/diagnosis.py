"""The one diagnosis that opens the summary, the report and the dashboard."""

from collections.abc import Iterator

from p2pgan.inspect._diagnosis.evidence import Evidence
from p2pgan.inspect._diagnosis.findings import NAMED_MAX, Diagnosis, SiteTime, nodes_text
from p2pgan.inspect._diagnosis.flow import discard_findings, shares, split_findings
from p2pgan.inspect._diagnosis.links import link_findings, measured_links
from p2pgan.inspect._diagnosis.nodes import absent_s, node_findings, unwaiting
from p2pgan.text.wording import names_text

_EVEN = 1.1
"""Lockstep has no times, so it gets a table only if a share is this many times an even one."""


def diagnose(run: Evidence) -> Diagnosis:
    """Returns what holds a run back. Discarded work comes last, since it has the other causes."""
    if not run.nodes:
        return Diagnosis()
    findings = [*node_findings(run), *link_findings(run, measured_links(run))]
    findings += [*split_findings(run, findings)]
    findings.sort(key=lambda finding: -finding.severity)
    findings += discard_findings(run)
    notes = []
    if last := unwaiting(run):
        notes.append(f"{nodes_text(last)} hardly waited for partners, and so may set their pace")
    elif not findings and run.round_s and not run.is_lockstep:
        notes.append(f"nothing {'in this log ' if run.unlogged else ''}holds the run back")
    if run.unlogged:
        names = names_text(run.unlogged, NAMED_MAX)
        notes.append(f"there is no log of {names} here, which could tell more")
    return Diagnosis(
        findings=findings, sites=[*_sites(run)], note="; ".join(notes), unlogged=run.unlogged
    )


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
