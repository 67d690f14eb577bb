"""Tells a site how its masks will be generated, and afterwards whether they are like its own.

Shape letters: M masks, H W mask, P values of a network.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from typing import Final

import numpy as np
from torch import Tensor

from p2pgan.config.image_form import VOID
from p2pgan.errors import CheckpointError
from p2pgan.gan.sampler import Sampler, masked_set
from p2pgan.gan.size_table import SizeTable
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.mask_likeness import UnlikeTrait, differences
from p2pgan.plan.images import site_names
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.scoring import spread_out
from p2pgan.record.schema import Problem
from p2pgan.results.gaps import shortness
from p2pgan.seeds import stream
from p2pgan.text.wording import names_text

_SITES_MAX: Final = 8
"""The most sites of one process that are examined."""

_MASKS: Final = 96
"""The generated masks that are compared at a site, and the most real ones."""

_NAMED_MAX: Final = 3

_ROUTES: Final = {"scattered": "drawn as ellipses", "compact": "drawn as outlines", None: "learned"}

_WORDS: Final = {
    "frequency": "is in {made:.0%} of them (real: {real:.0%})",
    "area": "covers {made:.1%} of a mask (real: {real:.1%})",
    "objects": "has {made:.1f} objects (real: {real:.1f})",
    "thinness": "is {made:.1f} times as long as wide (real: {real:.1f})",
    "x": "lies {made:.0%} of the way from the left (real: {real:.0%})",
    "y": "lies {made:.0%} of the way from the top (real: {real:.0%})",
    "spread": "lies {made:.0%} of the side from the middle (real: {real:.0%})",
    "contact": "touches {neighbor} along {made:.0%} of its outline (real: {real:.0%})",
}


def route_lines(plan: LoadedPlan) -> Iterator[str]:
    """Yields which labels have their shapes drawn, and which learned, at this process's sites."""
    labels, sites = plan.config.mask_labels, defaultdict[str, list[str]](list)
    for node, layouts in _layouts(plan, _examined(plan)).items():
        routes = defaultdict[str, list[str]](list)
        for number, label in enumerate(labels):
            routes[_ROUTES[layouts.get(number)]].append(label)
        parts = [f"of {names_text(some, 16)} are {route}" for route, some in routes.items()]
        sites[", and those ".join(parts)].append(_name(plan, node))
    for text, names in sites.items():
        at = f" at {names_text(names)}" if len(sites) > 1 else ""
        yield f"masks{at}: the shapes {text} (`mask_shapes`)"


def _examined(plan: LoadedPlan) -> list[str]:
    has_masks = plan.dataset.masks is not None
    return spread_out([node for node in plan.shards if has_masks], _SITES_MAX)


def _layouts(plan: LoadedPlan, nodes: Sequence[str]) -> dict[str, dict[int, str]]:
    """Returns the kind of each label, from 0, that has a layout at each of these nodes."""
    if not nodes:
        return {}
    examples = JointFamily(plan.model).examples(plan.config, plan.images_of(nodes), plan.device)
    return {node: {**own.layouts} for node, own in zip(nodes, examples, strict=True)}


def _name(plan: LoadedPlan, node: str) -> str:
    return site_names(plan.config, plan.nodes).get(node, node)


def unlike_masks(
    plan: LoadedPlan, generator_P: Tensor, table: SizeTable, sites: Collection[str]
) -> Iterator[Problem]:
    """Yields a problem for each of these sites whose masks are clearly unlike those made for it."""
    labels = plan.config.mask_labels
    if not labels or shortness(plan.model, generator_P):
        return
    classes = plan.class_names if plan.config.train.conditional else ()
    for node in (node for node in _examined(plan) if node in sites):
        if not table.view(generator_P)[:, table.slot(node), 0].any():  # `gaps_of` reports that
            continue
        own = {node: plan.model.family.for_site(generator_P, table, node)}
        try:
            _, made_MHW = masked_set(Sampler(plan.model, own, classes, plan.config.seed), _MASKS)
        except CheckpointError:  # it has diverged, which is a problem of its own
            return
        if not (found := differences(_real_masks(plan, node), made_MHW, len(labels))):
            continue
        text = f"the masks that are generated for {names_text([_name(plan, node)])} are unlike its "
        text += f"own: {', '.join(_worded(one, labels) for one in found[:_NAMED_MAX])}"
        text += f", and {len(found) - _NAMED_MAX} more" if found[_NAMED_MAX:] else ""
        remedy = "look at some (`p2pgan sample`), and train for longer"
        if {one.label - 1 for one in found} & _layouts(plan, [node])[node].keys():
            remedy += ", or anew with `--set mask_shapes=learned`"
        yield Problem(code="unlike_masks", nodes=[node], text=text, remedy=remedy)


def _real_masks(plan: LoadedPlan, node: str) -> np.ndarray:
    """Returns a site's held-out masks. Those are often few, so training masks fill them up."""
    data, rng = plan.dataset, stream(plan.config.seed, node, "sheet")
    assert data.masks is not None
    assert data.test_masks is not None
    shard, tests = plan.shards[node], plan.tests.get(node, np.arange(0))
    trained_MHW = data.masks[rng.permutation(shard)[:_MASKS]]
    held_MHW = data.test_masks[rng.permutation(tests)[:_MASKS]]
    # A label that the site has left out of its training is not expected among the samples.
    is_known_M = np.isin(held_MHW, [0, VOID, *np.unique(trained_MHW)]).all((1, 2))
    return np.concatenate([held_MHW[is_known_M], trained_MHW])[:_MASKS]


def _worded(difference: UnlikeTrait, labels: Sequence[str]) -> str:
    label, neighbor = (names_text([labels[n - 1]]) for n in (difference.label, difference.neighbor))
    words = _WORDS[difference.trait]
    return f"{label} {words.format(real=difference.real, made=difference.made, neighbor=neighbor)}"
