"""The signed file in which a site tells the others the verdict of its audit.

It names the site, the group's edition, the generator, the outcome and the time, and holds nothing
else about the site's images.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from p2pgan.daemon.network.keys import Keyring, folder_of
from p2pgan.daemon.network.signatures import is_signed, signature_of
from p2pgan.errors import ConfigError, P2PGanError
from p2pgan.overlay import files
from p2pgan.overlay.group_file import code_of, is_group
from p2pgan.plan import findings
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import earlier_runs
from p2pgan.record.schema import CheckOutcome
from p2pgan.results.saved import Run
from p2pgan.text.escaping import printable
from p2pgan.text.reading import read_bytes

SUFFIX: Final = ".verdict"


class _Statement(msgspec.Struct, frozen=True, tag="p2pgan verdict"):
    site: str
    edition: str
    generator: str
    outcome: CheckOutcome
    time_s: float


class _File(msgspec.Struct, frozen=True):
    statement: _Statement
    signature: bytes


def signed(run: Run, node: str, verdict: Verdict) -> bytes:
    """Returns the file for a site's own audit; nothing outside a group, or in a private run."""
    is_own = node in verdict.sites or verdict.outcome == "leak"
    folder = folder_of(run.config.keys, run.directory.keys)
    if not (is_own and folder and is_group(run.overlay) and findings.has_verdicts(run.config)):
        return b""
    try:
        secret = Keyring(folder, node, run.overlay.public_keys).own.secret
    except P2PGanError as error:
        run.say(f"warning: the verdict is not signed for the other sites: {error}")
        return b""
    standing = findings.findings_in(run.file(node))
    has_own = any(one.images or node in one.sites for one in standing)
    outcome = "leak" if has_own else verdict.outcome
    statement = _Statement(node, code_of(run.overlay), verdict.generator, outcome, verdict.time_s)
    file = _File(statement, signature_of(msgspec.json.encode(statement), secret))
    return msgspec.json.format(msgspec.json.encode(file)) + b"\n"


def take(run: Run, paths: Sequence[Path]) -> None:
    """Stores the verdicts in some files with a run, or none of them.

    Raises:
        ConfigError: if one is not signed by a site of this edition or an earlier one.
    """
    for verdict in [_verified(run, path) for path in paths]:
        findings.record(run.directory, verdict)


def _verified(run: Run, path: Path) -> Verdict:
    try:
        file = msgspec.json.decode(read_bytes(path, ConfigError), type=_File)
    except ValueError, RecursionError:
        hint = f"give the file `audit{SUFFIX}` that `p2pgan audit` has written at another site"
        raise ConfigError(message="this is no signed verdict", at=str(path), hint=hint) from None
    site, edition, generator, outcome, time_s = msgspec.structs.astuple(file.statement)
    earlier = (files.read(one.overlay_json) for one in earlier_runs(run.directory))
    groups = [one for one in (run.overlay, *earlier) if is_group(one) and code_of(one) == edition]
    if not groups:
        message = "this verdict is from another group, or from an edition that this run lacks"
        raise ConfigError(message=message, at=str(path), hint="give it to a run of that edition")
    key = groups[0].public_keys.get(site)
    if not (key and is_signed(msgspec.json.encode(file.statement), file.signature, key)):
        message = printable(f"the signature is not that of `{site}` in the group file")
        raise ConfigError(message=message, at=str(path), hint="ask that site for the file again")
    # A site's next vote can clear its finding, since it votes for a leak until its audit passes.
    is_leak = outcome == "leak"
    return Verdict(
        outcome=outcome,
        check="attacks" if is_leak else "audit",
        generator=generator,
        sites=(site,),
        text="has found by an audit that the generator leaks" * is_leak,
        time_s=0.0 if is_leak else time_s,  # a finding counts from now, whatever the site's clock
    )
