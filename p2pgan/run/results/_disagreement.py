"""Says which sites' images contradict the others', in a run and in `data check`."""

from collections.abc import Mapping, Sequence

from torch import Tensor

from p2pgan.gan.model import Model
from p2pgan.gan.sites._family import Finding
from p2pgan.inspect._named import site_names
from p2pgan.record._disagreement import disagreement_text
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Disagreement, SitesCompared
from p2pgan.run.plan import RunPlan
from p2pgan.text.notes import note


def disagreements(found: "Sequence[Finding]", classes: Sequence[str]) -> list[Disagreement]:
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


def sites_compared(plan: RunPlan, generator_V: Tensor, iterations: int) -> SitesCompared | None:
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
