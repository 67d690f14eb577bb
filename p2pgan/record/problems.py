"""Words the outcome of a run and its problems, and gives the exit status of each."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from p2pgan.files import natural
from p2pgan.record.schema import Disagreement, Problem, RunOutcome
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import bytes_text, count_text, duration_text, names_text
from p2pgan.user_code import is_own

SUCCEEDED, FAILED, INCOMPLETE, INTERRUPTED = 0, 1, 3, 130
"""The exit statuses of a command that trains."""


class Kind(NamedTuple):
    """A kind of problem. A report may bring its own text and remedy."""

    status: int
    own_status: int
    """The status if the sites have their own images, of which the others hold no copy."""
    text: str
    remedy: str = ""
    is_missing: bool = False
    """Whether the nodes that it names are missing from the result."""


_LINKS: Final = "check the addresses, keys and settings, and begin a new run"
_TOGETHER: Final = "resume all sites together, with a longer training"

# fmt: off
KINDS: Final = {
    "refused": Kind(1, 1, "another node refused {}"),
    "failed": Kind(1, 1, "{} stopped with an error", "mend its cause, and use `--resume`"),
    "process_failed": Kind(1, 1, "the process of {} failed", "`--restart on-failure` restarts it"),
    "diverged": Kind(1, 1, "nodes that diverged (no finite score): {}",
        "start again with a lower `train.learning_rate`, or use this run's best networks with "
        "`p2pgan sample --checkpoint best`"),
    "unfinished": Kind(1, 1, "no node that holds a generator has finished the run",
        "start the nodes again with `--resume`, or simulate fewer faults"),
    "untrained": Kind(1, 1, "nothing was trained within the time limit", "give more `--minutes`"),
    "out_of_line": Kind(1, 1,
        "the updates of {} were far larger than the others', and may have spoiled the generator",
        "check the settings, the images and the machine there, and train again"),
    "collapsed": Kind(1, 1, "collapsed, making nearly one image only: {}"),
    "ruined": Kind(1, 1, "the generator of {} has lost most of what it had learned",
        "look for a broken node with `p2pgan logs summary`, or lower `train.learning_rate`; "
        "`p2pgan sample --checkpoint best` uses this run's best networks"),
    "alone": Kind(3, 3, "no neighbor ever connected to {}, so the generator there has learned "
        "only its own node's images", _LINKS),
    "absent": Kind(0, 3, "{} never took part, and the generator lacks those images", _TOGETHER,
        True),
    "left_early": Kind(0, 3, "{} left in the first two thirds of the training", _TOGETHER, True),
    "split": Kind(0, 3, "a cut has kept {} in separate parts", "mend the links, and train again"),
    "apart": Kind(1, 1, "the last step has failed: {} may not hold the group's generator",
        "start such a node with `--resume`, together with a neighbor that has finished; or else "
        "resume all nodes with the same, slightly longer training"),
    "lacks_site": Kind(3, 3, "nothing has arrived from {}",
        "mend any other problem of those sites, check their links, and train for longer", True),
    "outdated_site": Kind(3, 3, "a site's slot of the generator holds other images than its own",
        "start all nodes anew"),
    "left_out": Kind(0, 0, "the networks of {} were out of line, and were left out",
        "check the settings, the images and the machine there", True),
    "leaks": Kind(0, 0, "the check at {} has found a leak, so no site may release the generator",
        "train on more images or for less long; `p2pgan audit` at that site shows the evidence"),
    "nears_images": Kind(0, 0, "the samples of {} have begun to near the training images",
        "train for less long or on more images, and run `p2pgan audit` before a release"),
    "disagrees": Kind(0, 0, "the images of {} contradict those of the other sites"),
    "unlike_masks": Kind(0, 0, "the masks that are generated for {} are unlike the real ones"),
    "died": Kind(0, 0, "{} did not finish the run, so the result may lack some of their data",
        is_missing=True),
    "unconfirmed": Kind(0, 0,
        "{} lost the coordinator after the time limit, and cannot tell whether it has finished",
        "check the outcome at the coordinator, which holds the result"),
    "counts_little": Kind(0, 0, "the training of {} counts little in the result", _TOGETHER),
    "small_share": Kind(0, 0, "{} had less than half an equal share in the last mean",
        "`p2pgan logs summary` shows absences, slow links and slow machines"),
    "fell_behind": Kind(0, 0,
        "the training of {} counts little in the result, because other networks were far ahead",
        "check for slow links and outages, and if the machines are unequal, use `--iterations` in "
        "place of `--minutes`"),
    "unsent": Kind(0, 0, "{} exchanged no networks during the training",
        "train for longer, lower `--exchange-every`, or check the links"),
    "ended_early": Kind(0, 0, "the training has ended early"),
    "young": Kind(0, 0, "the training was too short", "train for longer"),
    "lagging": Kind(0, 0, "the images of a site have had too few iterations"),
    "unknown_classes": Kind(0, 0, "the generator has not learned some classes"),
    "note": Kind(0, 0, ""),
}
"""All kinds by their code. The first kind that a run has, and whose status is not 0, gives its exit
status. So a site that never came gives 3, although the last step then fails too."""
# fmt: on


def kind_of(code: str) -> Kind:
    """Returns a kind of problem. One of a newer version counts as a note."""
    return KINDS.get(code, KINDS["note"])


def status_of(problems: Iterable[Problem], *, has_own_images: bool) -> int:
    """Returns the exit status of a run that has come to its end with these problems."""
    codes = {problem.code for problem in problems}
    kinds = (kind for code, kind in KINDS.items() if code in codes)
    statuses = (kind.own_status if has_own_images else kind.status for kind in kinds)
    return next((status for status in statuses if status != SUCCEEDED), SUCCEEDED)


def is_lasting(outcome: RunOutcome) -> bool:
    """Returns whether a node has failed in a way that starting it again, alone, cannot mend."""
    codes = {problem.code for problem in outcome.problems}
    return outcome.state in ("failed", "incomplete") and "failed" not in codes


def worded(problems: Iterable[Problem]) -> list[Problem]:
    """Returns the problems with texts and remedies, the worst first, and each of them once."""
    nodes: dict[tuple[str, str, str], set[str]] = {}
    for one in problems:
        kind = kind_of(one.code)
        # A daemon stores its problems with their texts, and those of all daemons must still merge.
        text = "" if one.text == _usual_text(kind, {*one.nodes}) else one.text
        nodes.setdefault((one.code, text, one.remedy or kind.remedy), set()).update(one.nodes)
    once: dict[object, Problem] = {}
    for (code, text, remedy), named in nodes.items():
        if any(node.isdecimal() and text.startswith(f"`{node}` ") for node in named):
            text = f"node {text}"  # or it would read as a count
        problem = Problem(
            code=code,
            nodes=sorted(named, key=natural),
            text=text or _usual_text(kind_of(code), named),
            remedy=remedy,
        )
        # Each neighbor of a node reports it in its own figures.
        once.setdefault((code, frozenset(named) or text), problem)
    order = {code: place for place, code in enumerate(KINDS)}
    return sorted(once.values(), key=lambda one: order.get(one.code, len(order)))


_LOSSES: Final = ("process_failed", "left_early", "died", "counts_little")
"""The problems that one death can cause, the gravest first."""


def told_once(problems: Iterable[Problem]) -> list[Problem]:
    """Returns the `worded` problems for a reader: of those of one lost node, only the gravest."""
    told, lost = [], set[str]()
    for one in worded(problems):
        if one.code not in _LOSSES or not lost.issuperset(one.nodes):
            told.append(one)
        lost.update(one.nodes if one.code in _LOSSES else ())
    return told


def _usual_text(kind: Kind, nodes: set[str]) -> str:
    """Words a problem of some nodes. A number at the start of a sentence would read as a count."""
    is_count = kind.text.startswith("{}") and any(node.isdecimal() for node in nodes)
    return kind.text.format(f"node{'s' * (len(nodes) > 1)} " * is_count + names_text(nodes))


def warnings_of(problems: Iterable[Problem]) -> list[str]:
    """Returns a line for each problem, with its remedy."""
    return ["; ".join(filter(None, (one.text, one.remedy))) for one in worded(problems)]


# --------------------------------------------------------------------------------------------------
# Words the outcome of a run, as all commands and views tell it.


_BEFORE_SITES: Final = {"disagrees": " of | whether |, | and ", "unlike_masks": " generated for "}
"""The words before a site in the problems that quote classes or labels, which may be numbers."""


def with_names(outcome: RunOutcome, names: Mapping[str, str]) -> RunOutcome:
    """Returns an outcome that calls the sites by name, where `names` gives any."""

    def named(nodes: Iterable[str]) -> list[str]:
        return [names.get(node, node) for node in nodes]

    def renamed(problem: Problem) -> Problem:
        sites = names if problem.code in _BEFORE_SITES else problem.nodes
        own = {f"`{node}`": f"`{names.get(node, node)}`" for node in sites}
        quoted = f"({_BEFORE_SITES.get(problem.code, '')})(`[^`]*`)"
        text = re.sub(quoted, lambda word: word[1] + own.get(word[2], word[2]), problem.text)
        return replace(problem, nodes=named(problem.nodes), text=text)

    return replace(
        outcome,
        confirmed=named(outcome.confirmed),
        sites=named(outcome.sites),
        missing=named(outcome.missing),
        problems=[*map(renamed, outcome.problems)],
    )


def outcome_lines(outcome: RunOutcome) -> list[str]:
    """Returns the lines with which every command and view tells an outcome."""
    work = _iterations_text(outcome.iterations)
    if outcome.asked_s:
        trained_s = min(outcome.trained_s or 0.0, outcome.asked_s)
        work += f" in {duration_text(trained_s)} of {duration_text(outcome.asked_s)}"
    elif outcome.iterations_asked:
        work = f"{outcome.iterations:,} of {_iterations_text(outcome.iterations_asked)}"
    everybody = count_text(len(outcome.sites) + len(outcome.missing), "site")
    if outcome.missing:
        everybody = f"{len(outcome.sites):,} of {everybody}, without {names_text(outcome.missing)}"
    lines = [f"outcome: {outcome.state}, after {work} at {everybody}"]
    if outcome.fingerprint:
        holders = f", held by {names_text(outcome.confirmed)}" if outcome.confirmed else ""
        if len(outcome.confirmed) == 1 and {*outcome.confirmed} < {*outcome.sites}:
            holders += "; the other sites may hold other generators"
        lines.append(f"fingerprint: {printable(outcome.fingerprint)}{holders}")
    return lines


def time_text(spent_s: float, virtual_s: float | None) -> str:
    """Returns how long a run has taken, as all commands and views tell it."""
    virtual = f" ({duration_text(virtual_s)} of virtual time)" if virtual_s else ""
    return duration_text(spent_s) + virtual


def traffic_text(sent_bytes: float, nodes: int) -> str:
    """Returns the payload that all of a run's `nodes` and any coordinator have sent."""
    if not sent_bytes:
        return "nothing sent"
    return f"{bytes_text(sent_bytes)} sent, {bytes_text(sent_bytes / max(nodes, 1))} per node"


def _iterations_text(count: int) -> str:
    return "1 iteration" if count == 1 else f"{count:,} iterations"


def next_command(outcome: RunOutcome, run: Path, model: str) -> str:
    """Returns the command that usually follows a run. `model` is empty unless it makes images."""
    if not (outcome.state == "finished" and outcome.fingerprint and model):
        return f"p2pgan logs summary {shell_word(run)}"
    code = " --model FILE.py:NAME" if is_own(model) else ""
    if {"leaks", "nears_images"} & {one.code for one in outcome.problems}:  # `sample` may refuse
        return f"p2pgan audit {shell_word(run)}{code}"
    return f"p2pgan sample {shell_word(run)}{code} --count 1000 --out samples"


def disagreement_text(found: Disagreement, names: Mapping[str, str] = {}) -> str:
    """Returns what disagrees and what to do. `names` has the sites' names, by their nodes' ids."""
    site = names_text([names.get(found.site, found.site)])
    others = names_text(names.get(one, one) for one in found.others)
    whose = "one of the two sites" if len(found.others) == 1 else site
    if not found.classes:
        return (
            f"the images of {site} look like negatives of those of {others}, so the generator "
            f"would make both kinds; check whether {whose} has exported them inverted"
        )
    (first, like), *rest = ((names_text([a]), names_text([b])) for a, b in found.classes.items())
    further = "".join(f", and its {own} like their {other}" for own, other in rest)
    return (
        f"the class {first} of {site} looks like {like} of {others}{further}, so samples may show "
        f"the wrong class; check the labels of {whose}"
    )
