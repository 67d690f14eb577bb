"""Ends a run: examines its generators for collapse and near copies, and stores the outcome.

Shape letters: K images, C H W image, P values of a network.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final, Literal

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan import image_product
from p2pgan.data.datasets import OWN, SITES, Dataset
from p2pgan.devices import in_float64
from p2pgan.errors import CheckpointError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, load, mark
from p2pgan.gan.model import Model
from p2pgan.gan.scoring.leaks import CONTROLS_MIN
from p2pgan.gan.scoring.quality import CopyCounts
from p2pgan.gan.scoring.search import Search, in_parts
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.merging import has_exact_mean
from p2pgan.plan.plan import Plan
from p2pgan.plan.scoring import spread_out
from p2pgan.plan.situation import has_own_images
from p2pgan.record import release
from p2pgan.record.outcome import Facts, assess
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import RunDirectory, skimmed
from p2pgan.record.schema import Problem, RunOutcome, Scores
from p2pgan.record.verdict import LEEWAY
from p2pgan.results.gaps import gaps_of, shortness
from p2pgan.seeds import EVERYONE, stream

_EXAMINED_MAX: Final = 3
"""The most sites, or different generators, of a simulation that are examined."""

_SAMPLES, _REAL = 200, 200
"""The samples of each generator, and the real images that show how near chance comes."""

_PASSES_MIN: Final = 30
"""A run is examined only if it has shown each image of a node this often."""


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
    return config.start_from is not None or (has_repeated and iterations >= findings.ITERATIONS_MIN)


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
            copies = CopyCounts.by_ratios(search.matches([images_KCHW]).ratios_K, real_N, 0)
            shares |= {node: copies.near / copies.images} if copies.are_many else {}
    if not shares:
        return []
    text = (
        f"the samples have begun to near the training images: {max(shares.values()):.0%} of them "
        "count as copies"
    )
    return [Problem(code="nears_images", nodes=[*shares], text=text)]


def record_search(
    plan: LoadedPlan, directory: RunDirectory, found: list[Problem], iterations: int
) -> None:
    """Stores what `nearing` has `found`. A search of a few generators clears no finding."""
    if found:
        verdict = msgspec.structs.replace(findings.of_own_images(directory), text=found[0].text)
        images = findings.digests_of(plan.dataset)
        verdict = msgspec.structs.replace(verdict, images=images, iterations=iterations)
    else:
        verdict = Verdict(outcome="no leak found", check="search", iterations=iterations)
    release.store(directory, findings.dated(verdict))


VARIETY_IMAGES: Final = 32
"""Images of each generator that are examined for a collapse."""

COLLAPSED: Final = 0.1
"""A generator has collapsed if its `variety` is below this fraction of the real images'. On digits,
collapsed generators have 0.04 or less, and one that has learned a single class has 0.5."""

SHORT_ITERATIONS: Final = 500
"""In runs shorter than this, a generator counts as collapsed only if it also has less than half its
untrained variety, because many networks start with little."""


def variety(images_KCHW: Tensor) -> float:
    """Returns how much images differ: the square root of the mean variance per pixel."""
    return float(images_KCHW.var(0, correction=0).mean().sqrt())


def _spacing(images_KCHW: Tensor) -> float:
    """Returns the median distance from an image to its nearest other image.

    A generator with site codes can collapse to one image per code, and still have `variety`.
    """
    flat = in_float64(images_KCHW.flatten(1))
    return float(torch.cdist(flat, flat).fill_diagonal_(math.inf).amin(1).median())


def failure(
    plan: LoadedPlan, vector_P: Tensor, node: str, iterations: int
) -> Literal["collapsed", "diverged", ""]:
    """Checks whether a node's generator (flat weights `vector_P`) has failed.

    Returns "diverged" if its images are not finite, "collapsed" if they are nearly all alike, and
    otherwise "". `iterations` is how long it has trained; short runs are judged more leniently.
    """
    measure, count = variety, VARIETY_IMAGES
    if plan.model.sites:
        # Most images must share their code with another one.
        codes = int(plan.model.family.sizes(vector_P).count_nonzero())
        measure, count = _spacing, min(max(count, 2 * codes), 4 * count)
    images_KCHW = plan.scoring.part_of_all(vector_P, node, count)
    if not images_KCHW.isfinite().all():
        return "diverged"
    if shortness(plan.model, vector_P):  # early images are alike, and only time helps
        return ""
    spread, real_KCHW = measure(images_KCHW), plan.scoring.real_images(count)
    # A coordinator may have no images to compare with.
    if len(real_KCHW) < 2 or spread >= COLLAPSED * measure(real_KCHW):
        return ""
    if iterations >= SHORT_ITERATIONS:
        return "collapsed"
    untrained_KCHW = plan.scoring.part_of_all(plan.random_vectors["G"], EVERYONE, count)
    return "collapsed" if spread < measure(untrained_KCHW) / 2 else ""


# --------------------------------------------------------------------------------------------------
# Tells from a run's scores whether it has lost what it had learned, whatever its algorithm.

_RISE: Final = 4
"""A ruined generator's FID is at least so many times its lowest. Sound runs vary far less."""

_FAR: Final = 10
"""It is also at least so many times that of real images."""

_ITERATIONS_MIN: Final = 100
"""The scores of a shorter run say little."""


def ruined(plan: LoadedPlan, directory: RunDirectory, nodes: Collection[str]) -> list[Problem]:
    """Returns a problem for those of `nodes` whose last score is far worse than their best.

    A score on one site's images does not count, since it rises as the site learns the others'.
    """
    if plan.model.objective is not None or not directory.event_files():
        return []
    is_local = has_own_images(plan.config) and len(plan.nodes) > 1
    series: defaultdict[str, list[float]] = defaultdict(list)
    iterations = 0
    for record in skimmed(directory):
        if isinstance(scores := record.body, Scores) and record.node in nodes:
            iterations = max(iterations, scores.iterations)
            if fid := scores.fid_all if is_local else scores.fid:
                series[record.node].append(fid)
    risen = {node: fids[-1] for node, fids in series.items() if fids[-1] > _RISE * min(fids)}
    if not risen or iterations < _ITERATIONS_MIN:
        return []
    far = _FAR * LEEWAY.get(plan.scorer_name, 1) * plan.score_real().fid
    named = [node for node, fid in risen.items() if fid > far]
    return [Problem(code="ruined", nodes=named)] if named else []


_CUT = (
    "the nodes hold different generators, because `virtual.duration_s` has cut off the last step",
    "raise that duration, or use `--final none`",
)


@dataclass(frozen=True)
class LastNetworks:
    """The networks in the latest checkpoints of a run that has ended. Each file is read once."""

    directory: RunDirectory
    model: Model
    _read: dict[str, Checkpoint] = field(default_factory=dict)

    def __getitem__(self, node: str) -> Checkpoint:
        """Returns a node's checkpoint, without the tensors that only resuming needs.

        Raises:
            CheckpointError: if it cannot be read.
        """
        if node not in self._read:
            whole = load(self.directory.checkpoint(node), self.model)
            self._read[node] = replace(whole, kept={})
        return self._read[node]

    def among(self, nodes: Iterable[str]) -> list[str]:
        """Returns those of `nodes` that have a checkpoint."""
        return [node for node in nodes if self.directory.checkpoint(node).is_file()]


def holders(plan: Plan, last: LastNetworks, nodes: Collection[str] | None) -> list[str]:
    """Returns the honest ones of `nodes`, or of all nodes, that have saved a result of the run."""
    owners = last.among(plan.system.hubs) or plan.generators
    honest = (node for node in owners if node not in plan.attackers)
    return last.among(node for node in honest if nodes is None or node in nodes)


def conclude(
    plan: Plan,
    directory: RunDirectory,
    facts: Facts,
    last: LastNetworks | None = None,
    nodes: Collection[str] | None = None,
) -> RunOutcome:
    """Adds what the checkpoints of `nodes` show to the facts, and returns the run's outcome.

    Raises:
        CheckpointError: if a checkpoint cannot be read.
    """
    last = last or LastNetworks(directory, plan.model)
    saved, ended = holders(plan, last, nodes), {*facts.finished}
    iterations = max((one.iterations for one in facts.nodes.values()), default=0)
    for node in saved:
        vector_P = last[node].generator
        facts.fingerprints[node] = fingerprint_of(vector_P)
        facts.problems += unusable(plan, vector_P, node, iterations)
        if isinstance(plan, LoadedPlan) and vector_P.isfinite().all():
            is_result = node in ended or node not in facts.nodes
            facts.problems += _gaps(plan, vector_P, node) if is_result else ()
    if isinstance(plan, LoadedPlan) and saved:
        facts.problems += _searched(plan, last, facts.fingerprints, iterations)
    if isinstance(plan, LoadedPlan) and not facts.is_interrupted:
        facts.problems += ruined(plan, directory, saved)
    do_differ = len({facts.fingerprints[node] for node in saved}) > 1
    if plan.config.final != "none" and do_differ and not facts.is_interrupted:
        apart = nodes_apart(plan, last, [node for node in saved if node in ended])
        text, remedy = _CUT if facts.is_cut else ("", "")
        facts.problems += [
            Problem(code="apart", nodes=[node], text=text, remedy=remedy) for node in apart
        ]
    outcome = assess(facts)
    fields = msgspec.to_builtins(outcome)
    for path in map(directory.checkpoint, saved if isinstance(plan, LoadedPlan) else ()):
        with suppress(CheckpointError):  # on a full disk, the networks stay as they are
            mark(path, outcome=fields)
    findings.mark_checkpoints(directory, (directory.checkpoint(node).parent for node in saved))
    return outcome


def _searched(
    plan: LoadedPlan, last: LastNetworks, fingerprints: Mapping[str, str], iterations: int
) -> list[Problem]:
    """Searches the saved generators for copies if that is worth its time, and stores the result."""
    some = examined(plan, fingerprints) if may_near(plan, iterations) else {}
    directory, vectors = last.directory, {node: last[some[node]].generator for node in some}
    found = nearing(plan, vectors) if vectors else []
    try:
        if findings.has_verdicts(plan.config):
            record_search(plan, directory, found, iterations)
        left = findings.findings_in(directory.checkpoint(next(iter(fingerprints))))
    except RecordError as error:
        return [*found, Problem(code="failed", text=str(error))] if found else []
    findings.keep(directory, left)
    if not found and any(not one.generator for one in left):
        text = "this run continues weights that may leak their training images"
        return [Problem(code="nears_images", text=text)]
    return found


def unusable(plan: Plan, vector_P: Tensor, node: str, iterations: int) -> list[Problem]:
    """Returns a problem if a node's generator has diverged or collapsed."""
    if not isinstance(plan, LoadedPlan):
        return []
    is_task = plan.model.step == "own"
    if plan.model.objective is None:
        code: str = failure(plan, vector_P, node, iterations)
        remedy = plan.system.collapse_hint
    else:
        code, remedy = (
            "" if vector_P.isfinite().all() else "diverged",
            "lower `train.learning_rate`",
        )
    remedy = "lower the task's learning rate" if is_task else remedy
    return [Problem(code=code, nodes=[node], remedy=remedy)] if code else []


def _gaps(plan: LoadedPlan, vector_P: Tensor, node: str) -> Iterator[Problem]:
    """Yields what a shared generator has not learned, if it tells sites apart."""
    table, is_shared = plan.size_table, "G" in plan.algorithm.mixed or plan.algorithm.is_split
    if table is None:
        return
    slots = {site: table.slot(site) for site in plan.honest if is_shared}
    classes = plan.class_names if plan.config.train.conditional and is_shared else ()
    yield from gaps_of(plan.config, plan.model, vector_P, slots, classes)
    if plan.config.mask_labels:
        sites = [node] if node in plan.shards else plan.honest
        yield from image_product.unlike_masks(plan, vector_P, table, sites)


# --------------------------------------------------------------------------------------------------
# Measures whether the last step has given all nodes the same generator.

_EXACT: Final = 1e-6
_NEAR, _NEAR_IF_ROUNDED = 0.005, 0.03
"""The relative distances within which rounds of averaging have made two generators the same."""


def nodes_apart(plan: Plan, last: LastNetworks, nodes: Collection[str]) -> list[str]:
    """Returns those of `nodes` whose saved generator differs from that of most of them.

    The result is empty for a run that need not end with one generator.
    """
    config = plan.config
    is_exact = has_exact_mean(plan) and config.final == "average"
    is_contested = bool(plan.attackers) or not config.robust.is_trusting
    if config.allow_disconnected or (is_contested and not is_exact):
        return []
    near = _NEAR if plan.codecs["G"].is_exact else _NEAR_IF_ROUNDED
    tolerance = _EXACT if is_exact else near
    trained = plan.model.generator.parameters
    weights = {node: last[node].generator[:trained] for node in last.among(nodes)}

    def are_same(one_P: Tensor, other_P: Tensor) -> bool:
        return not (one_P - other_P).norm() > tolerance * one_P.norm()

    # Boyer and Moore's vote finds a majority in one pass.
    common_P, lead = Tensor(), 0
    for weights_P in weights.values():
        common_P = common_P if lead else weights_P
        lead += 1 if are_same(common_P, weights_P) else -1
    if lead == len(weights):
        return []
    return [node for node, weights_P in weights.items() if not are_same(common_P, weights_P)]
