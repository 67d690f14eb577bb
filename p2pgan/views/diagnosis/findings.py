"""The one form of all advice, and the result of a diagnosis, in the words that all views show."""

from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec

from p2pgan.files import natural
from p2pgan.record.verdict import asks_for_more
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, duration_text, names_text

NAMED_MAX: Final = 3
"""The most nodes or links that a sentence names."""

MEND_REFUSAL: Final = "mend what the warning about the refusal names, such as a setting or a key"

EXPECTED: Final = "simulate without the faults to see what they cost"
"""The remedy for what a simulator has broken on purpose."""


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """One thing that is wrong with a run, or that holds it back, and what to do about it."""

    kind: str
    """Its code, such as `slow_node`, `dead_link`, or that of a problem of the outcome."""
    nodes: list[str] = []
    links: list[tuple[str, str]] = []
    what: str
    cost: str = ""
    remedy: str = ""
    severity: float = 0.0
    """Roughly the share of the run's time, training or exchanges that is lost."""
    spans: list[tuple[float, float]] = []
    """When it held, in seconds since the run's start, if it is a cut."""
    costs_only_time: bool = False
    """Whether the run still does all its training, only later."""

    def __str__(self) -> str:
        return "; ".join(filter(None, (self.what, self.remedy)))


def warning(kind: str, what: str, nodes: Collection[str] = ()) -> Finding:
    """Returns a finding that reports an event, followed by the names of any `nodes`."""
    names = sorted(nodes, key=natural)
    return Finding(kind=kind, nodes=names, what=f"{what}: {names_text(names)}" if names else what)


class SiteTime(msgspec.Struct, frozen=True, kw_only=True):
    """How a site has spent its time. A figure is `None` if the log cannot tell it."""

    node: str
    iteration_s: float | None = None
    training_s: float | None = None
    waiting_s: float | None = None
    """The rest of its running time, which includes transfers, merges and saving."""
    scoring_s: float | None = None
    absent_s: float | None = None
    share: float | None = None
    """Its estimated share of the training that the result holds."""


class Diagnosis(msgspec.Struct, frozen=True, kw_only=True):
    """What holds a run back, worst first, and where each site's time went."""

    findings: list[Finding] = []
    sites: list[SiteTime] = []
    note: str = ""
    """What the log cannot tell. That nothing was found does not show that nothing is wrong."""
    unlogged: list[str] = []
    """The nodes of which only the logs of others tell."""

    def advice(self, remedy: str) -> str:
        """Returns a verdict's remedy, unless it asks for more of a run that loses training."""
        is_held_back = any(one.severity and not one.costs_only_time for one in self.findings)
        is_in_vain = is_held_back and asks_for_more(remedy)
        return "first mend what holds the run back" if is_in_vain else remedy

    def troubled_links(self) -> dict[tuple[str, str], str]:
        """Returns the links that a map marks, each as `dead` or `poor`."""
        return {
            link: "dead" if finding.kind in ("dead_link", "one_way_link") else "poor"
            for finding in self.findings
            if finding.kind.endswith("_link")
            for link in finding.links
        }

    def table(self, most: int | None = None) -> list[list[str]]:
        """Returns the sites' table with its header, or nothing. Of too many, the slowest stay."""
        columns: list[tuple[str, str, Callable[[float], str]]] = [
            ("iteration", "iteration_s", seconds_text),
            ("training", "training_s", duration_text),
            ("waiting", "waiting_s", duration_text),
            ("scoring", "scoring_s", duration_text),
            ("absent", "absent_s", duration_text),
            ("share", "share", percent_text),
        ]
        sites, rows = self.sites, [["site"]]
        if most is not None and len(sites) > most:
            sites = sorted(sites, key=lambda site: -(site.iteration_s or 0))[:NAMED_MAX]
            rows = [["slowest sites"]] if sites[0].iteration_s else []
        if not (sites and rows):
            return []
        rows += [[printable(site.node)] for site in sites]
        for title, name, text in columns:
            values = [getattr(site, name) for site in sites]
            if any(value is not None for value in values):
                cells = ["–" if value is None else text(value) for value in values]
                for row, cell in zip(rows, [title, *cells], strict=True):
                    row.append(cell)
        return rows if len(rows[0]) > 1 else []


def percent_text(share: float) -> str:
    return f"{100 * share:.{1 if 0 < share < 0.02 else 0}f} %"


def seconds_text(time_s: float) -> str:
    return f"{1000 * time_s:.3g} ms" if time_s < 0.9995 else duration_text(time_s)


def spans_text(spans: Sequence[tuple[float, float]]) -> str:
    """Returns the times of the longest of some spans, and counts the others."""
    from_s, to_s = max(spans, key=lambda span: span[1] - span[0])
    more = f", and {count_text(len(spans) - 1, 'more time')}" if len(spans) > 1 else ""
    return f"from {duration_text(max(0.0, from_s))} to {duration_text(to_s)}{more}"


def quoted(node: str) -> str:
    return names_text([node])


def listed(texts: Sequence[str]) -> str:
    """Joins the first few texts, and counts the rest."""
    if len(texts) > NAMED_MAX + 1:
        texts = [*texts[:NAMED_MAX], f"{len(texts) - NAMED_MAX:,} more"]
    return " and ".join(filter(None, [", ".join(texts[:-1]), texts[-1]]))


def nodes_text(nodes: Collection[str]) -> str:
    return f"node{'s' if len(nodes) > 1 else ''} {listed([*map(quoted, nodes)])}"


def links_text(links: Sequence[tuple[str, str]], sign: str = "–") -> str:
    names = listed([f"{quoted(one)}{sign}{quoted(other)}" for one, other in links])
    return f"the link{'s' if len(links) > 1 else ''} {names}"
