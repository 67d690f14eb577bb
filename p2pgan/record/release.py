"""Keeps the verdicts on a run's generators, and decides from them what may leave the run.

A *verdict* is the result of one check of one generator. A verdict of a leak is a *finding*. It
holds for all weights of the run, and of any run that starts from them, until a check that is at
least as thorough has passed those weights against the same images.

Each verdict is a file in the run's folder `verdicts`, so daemons that share a run need no lock.
"""

import hashlib
import math
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal, get_args

import msgspec

from p2pgan.config.sites import is_of_users
from p2pgan.errors import RecordError
from p2pgan.files import write_atomic
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import CheckOutcome, RunOutcome
from p2pgan.text.reading import read_json
from p2pgan.text.wording import names_text

FOLDER: Final = "verdicts"

Check = Literal["search", "copies", "attacks", "audit"]
"""From the least thorough: the search at a run's end, that of `sample`, the quick attacks that
`export` and a group's sites add to it, and `audit`."""


class Verdict(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The result of one check."""

    outcome: CheckOutcome
    check: Check
    generator: str = ""
    """The fingerprint of the checked generator; empty if a finding is inherited."""
    sites: tuple[str, ...] = ()
    """The nodes whose images were compared."""
    images: tuple[str, ...] = ()
    """The digest of each one's training images, which never leaves their machine."""
    text: str = ""
    """What a finding has found."""
    iterations: int = 0
    """The generator's iterations, if it was checked on this machine."""
    is_personal: bool = False
    """Whether it concerns only networks that `personalise` has fine-tuned."""
    time_s: float = 0.0

    @property
    def is_told(self) -> bool:
        """Whether it is another site's word, and no check of this machine."""
        return self.check == "attacks" and bool(self.sites) and not self.images

    def __str__(self) -> str:
        return f"{names_text(self.sites)} {self.text}" if self.is_told else self.text

    def reaches(self, check: Check) -> bool:
        """Returns whether its check was at least as thorough as this one."""
        return get_args(Check).index(self.check) >= get_args(Check).index(check)


def store(directory: RunDirectory, verdict: Verdict) -> None:
    """Adds a verdict to a run. Pictures that were drawn for sharing go with a finding.

    Raises:
        RecordError: if it cannot be written.
    """
    path = file_of(directory, verdict)
    try:
        if verdict.outcome == "leak" and not verdict.is_personal:
            for picture in directory.pictures.glob("samples*"):
                picture.unlink()
        path.parent.mkdir(exist_ok=True)
        write_atomic(path, msgspec.json.encode(verdict), RecordError)
    except OSError, RecordError:
        raise RecordError(
            message=f"cannot store the verdict `{verdict.outcome}` with the run, so later commands "
            "would not know it",
            at=str(path.parent),
            hint="make room or allow writing there, and repeat this command",
        ) from None


def file_of(directory: RunDirectory, verdict: Verdict) -> Path:
    """Returns where a verdict lies. A repeated one replaces the earlier."""
    subject = msgspec.json.encode(msgspec.structs.replace(verdict, time_s=0.0))
    return directory.path / FOLDER / f"{hashlib.sha256(subject).hexdigest()[:16]}.json"


def stored(directory: RunDirectory) -> list[Verdict]:
    """Returns the verdicts in a run's folder, the oldest first.

    Raises:
        RecordError: if one cannot be read, since it may be a finding.
    """
    paths = (directory.path / FOLDER).glob("[!.]*.json")
    verdicts = filter(None, (read_json(path, Verdict, RecordError) for path in paths))
    return sorted(verdicts, key=lambda one: one.time_s)


def open_findings(verdicts: Sequence[Verdict], generator: str) -> list[Verdict]:
    """Returns the findings that stop the generator with this fingerprint from leaving."""
    own = [one for one in verdicts if one.generator == generator and one.outcome != "leak"]
    return [one for one in verdicts if one.outcome == "leak" and not _is_cleared(one, own)]


def _is_cleared(finding: Verdict, verdicts: Collection[Verdict]) -> bool:
    # Another site's pass may be from before it has found the leak, whichever generator it is for.
    passes = [
        one
        for one in verdicts
        if one.reaches(finding.check)
        and (
            one.time_s > finding.time_s
            or (one.generator != finding.generator and not finding.is_told)
        )
        and (one.outcome == "no leak found" or finding.check != "audit")
    ]
    if finding.images:
        return {*finding.images} <= {digest for one in passes for digest in one.images}
    return bool(finding.sites) and {*finding.sites} <= {s for one in passes for s in one.sites}


def by_site(verdicts: Sequence[Verdict], generator: str) -> dict[str, Verdict]:
    """Returns each site's verdict on a generator: a finding, or else its most thorough check."""
    own = [one for one in verdicts if one.generator == generator and one.outcome != "leak"]
    checks = [one for check in ("attacks", "audit") for one in own if one.check == check]
    latest = [*checks, *open_findings(verdicts, generator)]
    return {site: one for one in latest for site in one.sites}


def searched_until(verdicts: Sequence[Verdict]) -> int:
    """Returns the iterations up to which this machine has searched the shared networks, or -1."""
    searches = (one for one in verdicts if one.iterations and not one.is_personal)
    return max((one.iterations for one in searches), default=-1)


def shown_until(directory: RunDirectory) -> float:
    """Returns up to which iteration the pictures that a run has drawn may be passed on.

    The weights that drew them are gone, so they rest on the check of a later generator.
    """
    verdicts = [one for one in stored(directory) if not one.is_personal]
    if any(one in open_findings(verdicts, one.generator) for one in verdicts):
        return -1
    if not verdicts and _has_ended_with_copies(directory):
        return -1
    return searched_until(verdicts) if is_private(directory) else math.inf


def _has_ended_with_copies(directory: RunDirectory) -> bool:
    """Even a run on public images can copy those of the run that it has started from."""
    with suppress(RecordError, msgspec.ValidationError):
        outcome = msgspec.convert(directory.read_summary().get("outcome"), RunOutcome)
        return any(problem.code == "nears_images" for problem in outcome.problems)
    return False


def is_private(directory: RunDirectory) -> bool:
    """Returns whether a run has trained on users' images, and without differential privacy."""
    tables = directory.read_run_toml() if directory.run_toml.is_file() else {}
    privacy = tables.get("privacy", {})
    has_noise = privacy.get("noise") or privacy.get("epsilon")
    return (is_of_users(tables.get("dataset", "")) or "data" in tables) and not has_noise
