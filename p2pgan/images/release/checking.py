"""The quick check of a generator against its training images: for copies, and by a few attacks."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

import numpy as np
import torch
from msgspec.structs import replace

from p2pgan.data.datasets import Dataset
from p2pgan.errors import CheckpointError
from p2pgan.gan.sampler import Sampler
from p2pgan.gan.scoring.leaks import CONTROLS_MIN, Attack
from p2pgan.images.audit.audited_sites import Site, all_parts, own_site
from p2pgan.images.audit.copying import CopyCheck
from p2pgan.images.audit.joint import JointAuditor
from p2pgan.pixels import ImagesU8, to_uint8
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record import release
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import CheckOutcome, SiteChecked
from p2pgan.results.saved import Run
from p2pgan.seeds import EVERYONE, stream

_SAMPLES, _PER_PART, _SAMPLES_MAX = 300, 100, 1600
"""The samples that are examined: at least, of each site's part of a generator, and at most."""

_CALIBRATING: Final = 300


def compared(run: Run, nodes: Sequence[str], images: Dataset) -> CopyCheck:
    """Compares samples of some nodes' generators with real images."""
    seed = run.config.seed
    samples = np.concatenate([_of_all_parts(run.sampler([one], seed), len(nodes)) for one in nodes])
    return CopyCheck(samples, images, stream(seed, EVERYONE, "audit"), _CALIBRATING)


def _of_all_parts(whole: Sampler, nodes: int) -> ImagesU8:
    """Returns equally many samples of each site, since a small one is copied first."""
    sampler = all_parts(whole)
    count = min(max(_SAMPLES, _PER_PART * len(sampler.generators)), _SAMPLES_MAX)
    return to_uint8(sampler.finite_images(-(-count // nodes)))


def by_copies(copies: CopyCheck, *, is_suspected: bool) -> Verdict:
    """Returns the verdict of the search. If the generator `is_suspected`, less evidence counts."""
    images = findings.digests_of(copies.data)
    if not copies.finds_copying(is_suspected=is_suspected):
        return Verdict(outcome="no leak found", check="copies", images=images)
    near = max(copies.count.near, copies.rough_copies)
    text = f"it reproduces training images: {near} of {copies.count.images} samples are near copies"
    return Verdict(outcome="leak", check="copies", images=images, text=text)


def by_attacks(
    run: Run, copies: CopyCheck, sites_of: Callable[[], Sequence[Site]], *, is_suspected: bool
) -> Verdict:
    """Returns the verdict of the search and of those attacks of an audit that take seconds."""
    verdict = by_copies(copies, is_suspected=is_suspected)
    verdict = replace(verdict, check="attacks")
    if verdict.outcome == "leak":
        return verdict
    attacks: list[tuple[str, str, Attack]] = [("", "the nearest sample", copies.attack())]
    sites = sites_of() if run.model.kind.is_joint else ()
    for name, data, sampler in sites:
        found = JointAuditor(run.config, sampler, data, len(sites)).attacks_on_weights()
        attacks += [(f" of `{name}`", asked, attack) for asked, attack, _ in found]
    for whose, asked, attack in attacks:
        if attack.succeeds:
            text = (
                f"an attack recognizes the training images{whose} by {asked}: its AUC is "
                f"{attack.auc.value:.2f}, and it finds {attack.hits.value:.0%} of them"
            )
            return replace(verdict, outcome="leak", text=text)
    is_weak = any(attack.controls < CONTROLS_MIN for *_, attack in attacks)
    return replace(verdict, outcome="inconclusive" if is_weak else "no leak found")


def check_at_site(plan: LoadedPlan, directory: RunDirectory, node: str) -> tuple[SiteChecked, ...]:
    """Checks the generator that a daemon has saved, and returns what it tells the other sites.

    That is its own verdict, and any finding of a site that is no member and so cannot tell it.

    Raises:
        RecordError: if the verdict cannot be stored.
    """
    run = Run(directory, plan.config, plan.model)
    saved, path = run.checkpoint(node), run.file(node)
    generator = fingerprint_of(saved.generator)
    made = (one for one in release.stored(directory) if one.images and one.reaches("attacks"))
    own = next((one for one in made if (one.generator, one.sites) == (generator, (node,))), None)
    if own is None:
        with suppress(CheckpointError):  # it has diverged, and so makes no images
            site = own_site(run, plan, run.sampler([node], plan.config.seed), node)
            is_suspected = any(one.time_s for one in findings.findings_in(path))
            copies = compared(run, [node], plan.dataset)
            own = by_attacks(run, copies, lambda: [site], is_suspected=is_suspected)
            own = replace(own, generator=generator, sites=(node,), iterations=saved.iterations)
            findings.record(directory, own)
    told: dict[str, CheckOutcome] = {node: "no leak found"} if own else {}
    if own and own.outcome == "inconclusive":
        told[node] = own.outcome
    for finding in findings.findings_in(path):
        former = [site for site in finding.sites if site not in plan.overlay.nodes]
        is_ours = node in finding.sites or not finding.sites or (former and finding.images)
        told |= dict.fromkeys([node] if is_ours else former, "leak")
    return tuple(SiteChecked(site=site, outcome=outcome) for site, outcome in told.items())


def check_samples(
    plan: LoadedPlan, directory: RunDirectory, node: str, samples: ImagesU8
) -> tuple[SiteChecked, ...]:
    """Checks the last images that an MD-GAN worker has judged, and returns what it tells.

    The attacks on the default model need its weights, so its samples cannot pass it.

    Raises:
        RecordError: if the verdict cannot be stored.
    """
    rng = stream(plan.config.seed, EVERYONE, "audit")
    copies = CopyCheck(samples, plan.dataset, rng, _CALIBRATING)
    is_suspected = any(one.outcome == "leak" for one in release.stored(directory))
    run = Run(directory, plan.config, plan.model)
    verdict = by_attacks(run, copies, tuple, is_suspected=is_suspected)
    if verdict.outcome != "leak" and (plan.model.kind.is_joint or len(samples) < _SAMPLES):
        return ()
    # The verdict must not pass for one on any weights of this run.
    subject = fingerprint_of(torch.from_numpy(samples[0]).flatten().float())
    findings.record(directory, replace(verdict, generator=subject, sites=(node,)))
    return (SiteChecked(site=node, outcome=verdict.outcome),)
