"""Words the warnings about a study's result and its members."""

from collections.abc import Mapping
from typing import Any

from p2pgan.text.wording import names_text


def result_warnings(report: Mapping[str, Any]) -> list[str]:
    """Returns the ways in which a study's result may not be that of all sites."""
    lines = [*report.get("late_orders", ())]
    if report.get("is_forced"):
        lines.append(
            f"a steward forced the end: only {names_text(report['forced_by'])} decided this "
            "result, and the other sites may have another"
        )
    if report.get("dissenters"):
        lines.append(f"{names_text(report['dissenters'])} ended the study with a different result")
    return lines


def status_warnings(report: Mapping[str, Any]) -> list[str]:
    """Returns the result's warnings, and one about the members that have not confirmed it.

    A site that has voted twice can give them another result, and nobody can tell until they meet.
    """
    lines, dissenters = result_warnings(report), report.get("dissenters", ())
    silent = [
        row["name"]
        for row in report["members"]
        if not (row["confirmed"] or row["is_removed"] or row["name"] in dissenters)
    ]
    if report["digest"] and silent and not report.get("is_forced"):
        lines.append(
            f"{names_text(silent)} did not confirm this result, and may have none or another; "
            "`p2pgan study run` here and there compares them"
        )
    if report["digest"] and report.get("unaware"):
        lines.append(
            f"the result at {names_text(report['unaware'])} may still make the images of a removed "
            "site; `p2pgan study run` here and there erases them"
        )
    return lines
