"""Lets samples and exports leave a run, unless its generator is known to leak."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Final, NamedTuple

import numpy as np

from p2pgan.data.datasets import Dataset, is_public
from p2pgan.errors import CheckpointError, ConfigError, DataError, RecordError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.gan.checkpoint import with_local
from p2pgan.gan.exports import KINDS, TENSORS, endings, is_export
from p2pgan.gan.modules.dependence import for_export
from p2pgan.gan.sampler import Sampler
from p2pgan.images.audit.audited_sites import all_parts
from p2pgan.images.audit.copying import CopyCheck
from p2pgan.pixels import Floats, ImagesU8, to_uint8
from p2pgan.plan.fingerprint import digest_of
from p2pgan.record.schema import Problem
from p2pgan.results.best_node import taken
from p2pgan.results.export import export
from p2pgan.results.finished import stored_outcome
from p2pgan.results.generators import Choice, warn_if_unfinished
from p2pgan.results.personal import tuning_images
from p2pgan.results.run_evaluation import Evaluation, has_all_images, warn_if_changed
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import audit_of
from p2pgan.seeds import EVERYONE, stream
from p2pgan.text.notes import unheard
from p2pgan.text.wording import names_text

_SAMPLES, _PER_PART, _SAMPLES_MAX = 300, 100, 1600
"""The samples that are examined: at least, of each site's part of a generator, and at most."""

_CALIBRATING: Final = 300


class Finding(NamedTuple):
    """What the comparison of some generators with their training images has shown."""

    check: CopyCheck | None = None
    """It is `None` if they were not compared."""
    copies: bool = False


Compare = Callable[[Run, list[str]], CopyCheck | None]
"""Compares some nodes' generators with real images, if those are on this machine."""


class LastCheck:
    """Keeps the latest comparison with training images, which takes far longer than a sample."""

    def __init__(self) -> None:
        self._subject: object = None
        self._check: CopyCheck | None = None

    def compared(self, run: Run, nodes: list[str], data: str | None) -> CopyCheck | None:
        """Compares anew if the generators or the images have changed."""
        if (images := _real_images(run, nodes, data)) is None:
            return None
        subject = [(one, digest_of(run.checkpoint(one).generator)) for one in nodes]
        if not (self._check and subject == self._subject and _are_same(images, self._check.data)):
            self._subject, self._check = subject, _check_of(run, nodes, images)
        return self._check


def _are_same(a: Dataset, b: Dataset) -> bool:
    compared = attrgetter("images", "test_images", "patients", "test_patients")
    return all(map(np.array_equal, compared(a), compared(b), strict=True))


def examined(run: Run, nodes: list[str], compare: Compare, *, accept_leak: bool) -> Finding:
    """Compares the generators of `nodes` with the training images that are on this machine.

    A private generator is not compared, since whatever depends on the images is outside its
    guarantee. Copies of a public data set reveal nothing.

    Raises:
        ConfigError: if a generator is known to leak, unless `accept_leak` is set.
    """
    audits = _check_audits(run, nodes, accept_leak=accept_leak)
    if run.config.privacy.is_on:
        return Finding()
    nearing = _nearing(run, nodes)
    check = compare(run, nodes)
    copies = check is not None and check.finds_copying(is_suspected=bool(nearing))
    if accept_leak or is_public(run.config):
        return Finding(check, copies)
    if check is not None and copies:
        raise _copying(run, check)
    # A problem without nodes is about the images of an earlier run, which were not compared.
    is_cleared = bool(nearing) and check is not None and has_all_images(run, nodes[0], check.data)
    unrefuted = [one for one in nearing if not (one.nodes and is_cleared)]
    if unrefuted and audits != {"no leak found"}:
        raise _refusal(run, f"this generator may copy training images: {unrefuted[0].text}")
    return Finding(check, copies)


def _tuning_checks(run: Run, nodes: list[str], *, accept_leak: bool) -> list[CopyCheck]:
    """Compares fine-tuned generators with the images that `personalise --data` was given.

    Raises:
        ConfigError: if a generator copies them, unless `accept_leak` is set.
    """
    places = (tuning_images(run, one) for one in nodes if run.kept == "personal")
    checks = [check for place in places if place and (check := _compared(run, nodes, place))]
    for check in checks:
        if not accept_leak and check.finds_copying():
            raise _copying(run, check)
    return checks


def _check_audits(run: Run, nodes: list[str], *, accept_leak: bool) -> set[str | None]:
    """Returns the outcomes of these generators' audits, and refuses a leak."""
    audits = (audit_of(run, one, digest_of(run.checkpoint(one).generator)) for one in nodes)
    outcomes = {one.get("outcome") if one else None for one in audits}
    if "leak" in outcomes and not accept_leak:
        raise _refusal(run, "an audit has found a leak in this generator")
    return outcomes


def _nearing(run: Run, nodes: list[str]) -> list[Problem]:
    """Returns the copying that the run has found in its last generators."""
    outcomes = (stored_outcome(run.directory, node) for node in nodes if run.kept != "best")
    problems = (problem for one in outcomes if one for problem in one.problems)
    return [one for one in problems if one.code == "nears_images"]


def _compared(run: Run, nodes: list[str], data: str | None = None) -> CopyCheck | None:
    """Does the work of `Compare`. `data` names a node's own images; `None`: as in the run."""
    images = _real_images(run, nodes, data)
    return None if images is None else _check_of(run, nodes, images)


def _real_images(run: Run, nodes: list[str], data: str | None) -> Dataset | None:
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
    return images


def _check_of(run: Run, nodes: list[str], images: Dataset) -> CopyCheck:
    seed = run.config.seed
    samples = np.concatenate([_of_all_parts(run.sampler([one], seed), len(nodes)) for one in nodes])
    return CopyCheck(samples, images, stream(seed, EVERYONE, "audit"), _CALIBRATING)


def _of_all_parts(whole: Sampler, nodes: int) -> ImagesU8:
    """Returns equally many samples of each site, since a small one is copied first."""
    sampler = all_parts(whole)
    count = min(max(_SAMPLES, _PER_PART * len(sampler.generators)), _SAMPLES_MAX)
    return to_uint8(sampler.finite_images(-(-count // nodes)))


def _copying(run: Run, check: CopyCheck) -> ConfigError:
    near = max(check.count.near, check.rough_copies)
    count = f"{near} of {check.count.images} samples are nearly copies"
    return _refusal(run, f"this generator reproduces training images: {count}")


def _refusal(run: Run, finding: str) -> ConfigError:
    return ConfigError(
        message=f"nothing was written, because {finding}",
        at=str(run.directory.path),
        hint="train on more images or for less long, or try `--checkpoint best`; `--accept-leak` "
        "goes on although whoever gets the result may see real images",
    )


def sampler_for_release(
    run: Run,
    nodes: list[str],
    seed: int,
    truncation: float,
    *,
    compare: Compare = _compared,
    accept_leak: bool,
) -> Sampler:
    """Returns a sampler of images for the user, which leaves out copies of the training images.

    Raises:
        ConfigError: if a generator is known to leak, unless `accept_leak` is set.
    """
    sampler = run._user_sampler(nodes, seed, truncation)
    checks = _tuning_checks(run, nodes, accept_leak=accept_leak)
    if is_public(run.config):
        _check_audits(run, nodes, accept_leak=accept_leak)
    elif check := examined(run, nodes, compare, accept_leak=accept_leak).check:
        checks.append(check)

    def are_copies(images_KCHW: Floats) -> np.ndarray:
        return np.asarray(np.any([one.are_copies(images_KCHW) for one in checks], 0))

    return replace(sampler, are_copies=are_copies) if checks else sampler


def sampler_for_figure(
    run: Run, nodes: list[str], seed: int, data: str | None = None
) -> Sampler | None:
    """Returns the sampler for a release; `None` if that is refused, or cannot be examined."""
    run.sampler(nodes, seed)  # damaged files are an error
    with suppress(ConfigError, CheckpointError):
        quiet, compare = replace(run, say=unheard), partial(_compared, data=data)
        return sampler_for_release(quiet, nodes, seed, 1.0, compare=compare, accept_leak=False)
    return None


def check_export(out: Path, *, is_own: bool, force: bool) -> None:
    """Rejects an export path with an unknown suffix, or whose files exist.

    `force` admits the files of an earlier export. `is_own` says that the model is the user's own
    code, which affects the files that are written.
    """
    if out.suffix not in KINDS:
        got = out.suffix or out.name
        raise unknown_name(ConfigError, "a file that ends in", got, KINDS, "--out")
    paths = map(out.with_suffix, endings(out.suffix, is_own=is_own))
    existing = [path for path in paths if path.exists()]
    if others := [path.name for path in existing if not is_export(path)]:
        raise ConfigError(
            message=f"the export would replace {names_text(others)}, which no export has written",
            at=str(out),
            hint="choose another name with `--out`; `--force` replaces only an earlier export",
        )
    if existing and not force:
        raise ConfigError(
            message=f"an export already exists: {names_text(path.name for path in existing)}",
            at=str(out),
            hint="pass `--force` to replace it",
        )


def write_export(
    run: Run, node: str | None, out: Path, data: str | None, *, accept_leak: bool = False
) -> str:
    """Exports a generator, and returns the Python code that loads it.

    Args:
        run: the saved run.
        node: the node to export; `None`: the one with the best score.
        out: the file, whose ending names the format.
        data: the node's own images; `None`: as in the run.
        accept_leak: whether to export a generator that is known to leak.
    """
    chosen, say, copies = taken(run, node), run.say, None
    if not run.is_single:
        _tuning_checks(run, [chosen.node], accept_leak=accept_leak)
        found = examined(run, [chosen.node], partial(_compared, data=data), accept_leak=accept_leak)
        if found.check is not None:
            count = found.check.count
            copies = {"images": count.images, "near": count.near, "many": found.copies}
            say(
                f"compared with {count.training:,} training images: {count.near} of {count.images} "
                "generated images are closer to a training image than 99 % of real images are"
            )
    warn_if_unfinished(run, [chosen.node], say)
    noun = "network" if run.is_single else "generator"
    if run.model.step == "own":
        saved, noun = run.checkpoint(chosen.node), "task"
        model, notes = for_export(
            with_local(run.model, saved.local),
            saved.generator,
            is_state_dict=out.suffix == TENSORS,
            accept_leak=accept_leak,
        )
        run = replace(run, networks=model)
        for line in notes:
            say(line)
    exported = export(run, chosen, out, copies)
    for ending, content in exported.files.items():
        write_atomic(out.with_suffix(ending), content, RecordError)
    if out.suffix == TENSORS and ".py" not in exported.files and is_export(out.with_suffix(".py")):
        out.with_suffix(".py").unlink()  # it would load these weights into other layers
    written = ", ".join(str(out.with_suffix(ending)) for ending in exported.files)
    say(f"{noun} of {chosen}: {written}")
    return exported.usage
