"""Finds what a site model's generator has not learned: whole sites, classes, or anything yet.

Daemons, commands and Python calls all report it in these words.
"""

from collections.abc import Mapping, Sequence

from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.family import OddSite
from p2pgan.gan.model import Model
from p2pgan.gan.sampler import unknown_classes
from p2pgan.plan.plan import Plan
from p2pgan.record.problems import disagreement_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Disagreement, Problem, SitesCompared
from p2pgan.record.verdict import ITERATIONS_MIN
from p2pgan.text.notes import note
from p2pgan.text.wording import count_text, names_text
from p2pgan.views.site_names import site_names


def gaps_of(
    config: RunConfig,
    model: Model,
    vector_V: Tensor,
    slots: Mapping[str, int],
    classes: Sequence[str],
) -> list[Problem]:
    """Returns what the generator with these flat weights has not learned.

    Args:
        slots: the slot of each site that the generator should make, by the site's name.
        classes: the class names by label; empty if the generator is unconditional.
    """
    if not model.sites:
        return []
    short, sizes_KSJ = shortness(model, vector_V), model.family.sizes(vector_V)
    problems = [Problem(code="young", text=short)] if short else []
    if missing := [name for name, slot in slots.items() if not sizes_KSJ[:, slot].any()]:
        text = (
            f"the generator makes the images of only {len(slots) - len(missing)} of the "
            f"{len(slots)} sites: nothing has arrived from {names_text(missing)}"
        )
        problems.append(Problem(code="lacks_site", nodes=missing, text=text))
    if config.robust.is_trusting:  # a robust rule lets no clock through
        text, is_outdated = model.family.lagging(vector_V, slots, classes, bool(short))
        code = "outdated_site" if is_outdated else "lagging"
        problems += [Problem(code=code, text=text, remedy="train for longer")] if text else []
    for found in learned_disagreements(model, vector_V, slots, classes) or ():
        text = disagreement_text(found)
        problems.append(Problem(code="disagrees", nodes=[found.site], text=text))
    if classes and (unknown := unknown_classes(model, vector_V)):
        elsewhere = ", unless it is one that is missing" if missing else ""
        lacking = names_text([classes[label] for label in unknown], len(classes))
        text = f"the generator makes no images of {lacking}: no site has enough of them{elsewhere}"
        problems.append(Problem(code="unknown_classes", text=text))
    return problems


def shortness(model: Model, vector_V: Tensor) -> str:
    """Returns a sentence if a generator, or one of its parts, is too young, and else ""."""
    what, age = model.family.youngest(vector_V)
    if age >= ITERATIONS_MIN:
        return ""
    return (
        f"the training was too short: {what} has had only {count_text(int(age), 'iteration')}, "
        f"and images need about {ITERATIONS_MIN} to become recognizable"
    )


# --------------------------------------------------------------------------------------------------
# Says which sites' images contradict the others', in a run and in `data check`.


def disagreements(found: Sequence[OddSite], classes: Sequence[str]) -> list[Disagreement]:
    """Names the classes in some findings. Classes without names are called by their numbers."""

    def name(label: int) -> str:
        return classes[label] if label < len(classes) else str(label)

    return [
        Disagreement(
            site=one.site,
            others=one.others,
            reason="labels" if one.looks else "negatives",
            classes={name(own): name(like) for own, like in one.looks.items()} or None,
        )
        for one in found
    ]


def learned_disagreements(
    model: Model, generator_V: Tensor, slots: Mapping[str, int], classes: Sequence[str]
) -> list[Disagreement] | None:
    """Returns those that a generator shows, or `None` if it knows no two sites well enough."""
    found = model.family.odd_sites(generator_V, slots)
    return None if found is None else disagreements(found, classes)


def sites_compared(plan: Plan, generator_V: Tensor, iterations: int) -> SitesCompared | None:
    """Returns the record that goes with a generator's scores, if its sites can be compared."""
    if (table := plan.size_table) is None:
        return None
    slots = {node: table.slot(node) for node in plan.nodes}
    found = learned_disagreements(plan.model, generator_V, slots, plan.class_names)
    return None if found is None else SitesCompared(iterations=iterations, disagreements=found)


def warn_of(compared: SitesCompared, directory: RunDirectory) -> None:
    """Warns once of each disagreement in the simulation that writes to `directory`."""
    for one in compared.disagreements:
        names = site_names(directory)
        note(disagreement_text(one, names), names.get(one.site, one.site))
