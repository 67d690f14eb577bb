"""The gate that weights and generated images pass before they leave a run.

`admitted` checks a generator against whatever training images are here, stores the verdict, and
refuses the generator while any finding is open (`record/release.py`).
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter
from typing import Literal

import msgspec
import numpy as np

from p2pgan.data.datasets import OWN, Dataset
from p2pgan.errors import CheckpointError, ConfigError, DataError, RecordError
from p2pgan.gan.sampler import Sampler
from p2pgan.images.audit.audited_sites import Site, audited_sites
from p2pgan.images.audit.copying import CopyCheck
from p2pgan.images.release import checking
from p2pgan.paths import data_dir, remembered
from p2pgan.pixels import Floats
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.record import release
from p2pgan.record.release import Verdict
from p2pgan.results.generators import Choice
from p2pgan.results.personal import tuning_images
from p2pgan.results.run_evaluation import Evaluation, sites_in, warn_if_changed
from p2pgan.results.saved import Run
from p2pgan.text.escaping import printable
from p2pgan.text.notes import unheard


class RealImages:
    """Compares generators with real images, and keeps the last comparison, which takes seconds."""

    def __init__(self, data: str | None = None) -> None:
        self.data = data
        """Where the images are; `None`: as in the run."""
        self._subject: object = None
        self._last: CopyCheck | None = None

    def compared(self, run: Run, nodes: list[str]) -> CopyCheck | None:
        """Returns `None` if the images are not here."""
        data = self.data
        holders = [*dict.fromkeys([*nodes, *run.saved_nodes, *run.overlay.nodes])]
        try:
            images = Evaluation(replace(run, say=unheard), Choice(holders, ""), None, data).real
        except (ConfigError, DataError) as error:
            if data is not None:
                raise
            run.say(f"not compared with training images: {error}")
            return None
        if data is None:
            warn_if_changed(run, nodes[0], images)
        subject = [(node, _generator(run, node)) for node in nodes]
        if not (self._last and subject == self._subject and _are_same(images, self._last.data)):
            self._subject, self._last = subject, checking.compared(run, nodes, images)
        return self._last


def _are_same(a: Dataset, b: Dataset) -> bool:
    compared = attrgetter("images", "test_images", "patients", "test_patients")
    return all(map(np.array_equal, compared(a), compared(b), strict=True))


def _generator(run: Run, node: str) -> str:
    return fingerprint_of(run.checkpoint(node).generator)


def admitted(
    run: Run,
    nodes: list[str],
    check: Literal["", "copies", "attacks"],
    *,
    real: RealImages | None = None,
    accept_leak: bool = False,
) -> list[CopyCheck]:
    """Decides whether the generators of `nodes`, or their images, may leave the run.

    A private generator is not checked, since whatever depends on the images is outside its
    guarantee. Copies of a public data set reveal nothing. Both can have inherited a finding.

    Args:
        check: the least check to make. An open finding may call for a more thorough one.
        real: the training images, if they are not where the run had them.
    Returns:
        The comparisons with real images that were made.
    Raises:
        ConfigError: if a finding is open, unless `accept_leak` is set.
        RecordError: if a new finding cannot be stored.
    """
    of_run = findings.RunVerdicts(run.directory)
    known = {node: of_run.on(run.file(node)) for node in nodes}
    suspicions = [*_open(run, known)]
    if suspicions:
        is_attacked = check == "attacks" or any(one.check == "attacks" for one in suspicions)
        check = "attacks" if is_attacked else "copies"
    made = []
    sets = _images(run, nodes, real or RealImages(), is_suspected=bool(suspicions))
    for images, is_personal in sets if check else ():
        if (copies := images.compared(run, nodes)) is None:
            continue
        made.append(copies)
        for node in nodes:
            verdict = _verdict(run, node, copies, images.data, check, known[node])
            known[node].append(
                _kept(run, msgspec.structs.replace(verdict, is_personal=is_personal))
            )
    if made:
        findings.mark_idle(run.directory)
    findings.keep(run.directory, left := [*_open(run, known)])
    if left and not accept_leak:
        raise _refusal(run, max(left, key=attrgetter("time_s")))
    return made


def _open(run: Run, known: dict[str, list[Verdict]]) -> Iterator[Verdict]:
    for node, verdicts in known.items():
        yield from release.open_findings(verdicts, _generator(run, node))


def _images(
    run: Run, nodes: list[str], real: RealImages, *, is_suspected: bool
) -> Iterator[tuple[RealImages, bool]]:
    """Yields the images to compare with, and whether a finding in them is only `personal`."""
    is_personal = run.kept == "personal"
    if not run.is_single:
        tuned = (tuning_images(run, node) for node in nodes if is_personal)
        yield from ((RealImages(place), True) for place in dict.fromkeys(tuned) if place)
        is_asked = real.data is not None and (is_suspected or not run.config.privacy.is_on)
        if is_asked or findings.has_verdicts(run.config):
            yield real, is_personal


def _verdict(
    run: Run, node: str, copies: CopyCheck, data: str | None, check: str, known: list[Verdict]
) -> Verdict:
    saved, sites = run.checkpoint(node), sites_in(run, node, copies.data)
    generator = fingerprint_of(saved.generator)
    suspicions = release.open_findings(known, generator)
    is_suspected = any(one.check == "search" or one.time_s for one in suspicions)
    has_passed = sites and {*sites} <= release.by_site(known, generator).keys() and not suspicions
    if check == "attacks" and not has_passed:
        attacked = partial(_sites, run, node, data)
        verdict = checking.by_attacks(run, copies, attacked, is_suspected=is_suspected)
    else:
        verdict = checking.by_copies(copies, is_suspected=is_suspected)
    iterations = saved.iterations if sites else 0
    return msgspec.structs.replace(verdict, generator=generator, sites=sites, iterations=iterations)


def _sites(run: Run, node: str, data: str | None) -> Sequence[Site]:
    """Returns each site whose images are here, with its part of the generator of `node`."""
    quiet, holders = replace(run, say=unheard), [node]
    if run.config.dataset == OWN and data is None:
        holders = [one for one in run.overlay.nodes if remembered(run.directory.path, one)]
    whole = run.sampler([node], run.config.seed)
    subjects = (audited_sites(quiet, holder, whole, data, data_dir()) for holder in holders)
    return [site for subject in subjects for site in subject.sites]


def _kept(run: Run, verdict: Verdict) -> Verdict:
    """Stores a verdict. A run that cannot be written may still pass, and is then checked anew."""
    verdict = findings.dated(verdict)
    with suppress(*() if verdict.outcome == "leak" else (RecordError,)):
        release.store(run.directory, verdict)
    return verdict


def _refusal(run: Run, finding: Verdict) -> ConfigError:
    text, hint = str(finding), "train on more images or for less long"
    if finding.is_told:
        hint = "only that site can clear it, after further training or by its `p2pgan audit`"
    elif finding.generator not in (_generator(run, node) for node in run.saved_nodes):
        text = f"it comes from weights that may copy training images ({text})"
        command = "audit" if finding.check == "audit" else "export"
        hint = f"`p2pgan {command} --data PATH` clears it, if it passes against those same images"
    return ConfigError(
        message=printable(f"this generator may not leave its run: {text}"),
        at=str(run.directory.path),
        hint=f"{hint}; `--accept-leak` goes on, although the result may show real images",
    )


def sampler_for_release(
    run: Run,
    nodes: list[str],
    seed: int,
    truncation: float,
    *,
    real: RealImages | None = None,
    accept_leak: bool,
) -> Sampler:
    """Returns a sampler of images for the user, which leaves out copies of the training images.

    Raises:
        P2PGanError: as `admitted` does.
    """
    sampler = run._user_sampler(nodes, seed, truncation)
    checks = admitted(run, nodes, "copies", real=real, accept_leak=accept_leak)

    def are_copies(images_KCHW: Floats) -> np.ndarray:
        return np.asarray(np.any([one.are_copies(images_KCHW) for one in checks], 0))

    return replace(sampler, are_copies=are_copies) if checks else sampler


def sampler_for_figure(
    run: Run, nodes: list[str], seed: int, data: str | None = None
) -> Sampler | None:
    """Returns the sampler for a release; `None` if that is refused, or cannot be examined."""
    run.sampler(nodes, seed)  # damaged files are an error
    with suppress(ConfigError, CheckpointError):
        quiet = replace(run, say=unheard)
        return sampler_for_release(
            quiet, nodes, seed, 1.0, real=RealImages(data), accept_leak=False
        )
    return None
