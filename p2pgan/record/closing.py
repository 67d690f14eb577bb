"""Words the outcome of a run, as all commands and views tell it."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec.structs import replace

from p2pgan.record.schema import Disagreement, Problem, RunOutcome
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.wording import bytes_text, count_text, duration_text, names_text
from p2pgan.user_code import is_own


def with_names(outcome: RunOutcome, names: Mapping[str, str]) -> RunOutcome:
    """Returns an outcome that calls the sites by name, where `names` gives any."""

    def named(nodes: Iterable[str]) -> list[str]:
        return [names.get(node, node) for node in nodes]

    def renamed(problem: Problem) -> Problem:
        # Only the problem's own nodes, since a class may be called like a node.
        own = {f"`{node}`": f"`{names.get(node, node)}`" for node in problem.nodes}
        text = re.sub(r"`[^`]*`", lambda word: own.get(word[0], word[0]), problem.text)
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
    sites = f", without {names_text(outcome.missing)}" if outcome.missing else ""
    lines = [f"outcome: {outcome.state}, after {work} at {everybody}{sites}"]
    if outcome.fingerprint:
        holders = f", held by {names_text(outcome.confirmed)}" if outcome.confirmed else ""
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
    if any(problem.code == "nears_images" for problem in outcome.problems):  # `sample` may refuse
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
