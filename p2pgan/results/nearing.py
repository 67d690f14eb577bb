"""Warns at the end of a run if its samples have begun to near their training images."""

from collections.abc import Mapping
from typing import Final

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.data.datasets import OWN, SITES, Dataset
from p2pgan.gan.scoring.leaks import CONTROLS_MIN
from p2pgan.gan.scoring.quality import Copies
from p2pgan.gan.scoring.search import Search, in_parts
from p2pgan.plan.inheritance import header_of_start
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.scoring import spread_out
from p2pgan.record.schema import Problem, RunOutcome
from p2pgan.seeds import EVERYONE, stream

_EXAMINED_MAX: Final = 3
"""The most sites, or different generators, of a simulation that are examined."""

_SAMPLES, _REAL = 200, 200
"""The samples of each generator, and the real images that show how near chance comes."""

_ITERATIONS_MIN, _PASSES_MIN = 200, 30
"""A run is examined only if it is this long, and has shown each image of a node this often."""


def independent_tests(data: Dataset, rng: np.random.Generator) -> np.ndarray:
    """Returns the places of test images in a random order, with one image of each patient."""
    order = rng.permutation(len(data.test_images))
    if data.test_patients is None:
        return order
    return order[np.sort(np.unique(data.test_patients[order], return_index=True)[1])]


def may_near(plan: LoadedPlan, iterations: int) -> bool:
    """Whether a run can have learned images by heart, so that a search is worth its time."""
    config = plan.config
    if plan.model.objective or config.privacy.is_on:
        return False
    sizes = [len(shard) for shard in plan.shards.values() if len(shard)]
    if not sizes:
        return False
    has_repeated = iterations * (config.batch_size or 1) >= _PASSES_MIN * min(sizes)
    return config.start_from is not None or (has_repeated and iterations >= _ITERATIONS_MIN)


def examined(plan: LoadedPlan, fingerprints: Mapping[str, str]) -> dict[str, str]:
    """Returns the nodes whose samples are searched, each with the holder of its generator.

    A small site has few of a generator's samples, and is copied first. A model that tells sites
    apart therefore makes the images of the smallest ones.

    Args:
        plan: the run.
        fingerprints: of the generators that are its result, by their holders.
    """
    if plan.dataset.name == SITES and plan.size_table and fingerprints:
        sites = [node for node, shard in plan.shards.items() if len(shard)]
        smallest = sorted(sites, key=lambda node: len(plan.shards[node]))[:_EXAMINED_MAX]
        return {node: node if node in fingerprints else min(fingerprints) for node in smallest}
    different = {fingerprints[node]: node for node in reversed([*fingerprints])}
    return {node: node for node in spread_out([*different.values()], _EXAMINED_MAX)}


def nearing(plan: LoadedPlan, generators: Mapping[str, Tensor]) -> list[Problem]:
    """Returns a problem if too many samples of any of these nodes' generators count as copies.

    A site often has few held-out images, so training images stand in for the missing ones. Each is
    compared with the other patients only.
    """
    data, rng = plan.dataset, stream(plan.config.seed, EVERYONE, "audit")
    patients_M = data.patients_of(np.arange(len(data.images)))
    search = Search(in_parts(data.images), torch.from_numpy(patients_M))
    tests = data.test_images[independent_tests(data, rng)[:_REAL]]
    others = rng.permutation(len(data.images))[: _REAL - len(tests)]
    of_others = search.matches(in_parts(data.images[others]), torch.from_numpy(patients_M[others]))
    stand_ins_N = of_others.ratios_K[of_others.distances_K.isfinite()]
    real_N = torch.cat([search.matches(in_parts(tests)).ratios_K, stand_ins_N])
    if len(real_N) < CONTROLS_MIN:
        return []
    shares: dict[str, float] = {}
    for node, vector_P in generators.items():
        own_P = plan.for_site(vector_P, node) if data.name in (OWN, SITES) else vector_P
        images_KCHW = plan.scoring.part_of_all(own_P, node, _SAMPLES)
        if images_KCHW.isfinite().all():
            copies = Copies.by_ratios(search.matches([images_KCHW]).ratios_K, real_N, 0)
            shares |= {node: copies.near / copies.images} if copies.are_many else {}
    if not shares:
        return []
    text = (
        f"the samples have begun to near the training images: {max(shares.values()):.0%} of them "
        "count as copies"
    )
    return [Problem(code="nears_images", nodes=[*shares], text=text)]


def inherited_nearing(plan: LoadedPlan) -> list[Problem]:
    """Returns a problem if the run starts from a generator that has had this one.

    The search sees only this run's images, and not those that the generator has learned earlier.
    """
    header = header_of_start(plan.config)
    try:
        problems = msgspec.convert(header.outcome, RunOutcome).problems if header else []
    except msgspec.ValidationError:  # the checkpoint is not that of an ended run
        return []
    text = "this run continues one whose samples had begun to near its training images"
    has_neared = any(problem.code == "nears_images" for problem in problems)
    return [Problem(code="nears_images", text=text)] if has_neared else []
