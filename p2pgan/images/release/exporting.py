"""Writes the export of a generator that has passed the gate."""

from dataclasses import replace
from pathlib import Path

from p2pgan.data.datasets import is_public
from p2pgan.errors import ConfigError, RecordError, unknown_name
from p2pgan.files import write_atomic
from p2pgan.gan.checkpoint import with_local
from p2pgan.gan.exports import KINDS, TENSORS, endings, is_export
from p2pgan.gan.modules.dependence import for_export
from p2pgan.images.release.gate import RealImages, admitted
from p2pgan.results.best_node import taken
from p2pgan.results.export import export
from p2pgan.results.generators import warn_if_unfinished
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import checks_of
from p2pgan.text.wording import names_text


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
    checks = admitted(run, [chosen.node], "attacks", real=RealImages(data), accept_leak=accept_leak)
    check = checks[-1] if checks else None
    if is_public(run.config) and not (check or run.is_single or run.config.privacy.is_on):
        check = RealImages().compared(run, [chosen.node])  # only to count the copies
    if check is not None:
        count = check.count
        copies = {"images": count.images, "near": count.near, "many": check.finds_copying()}
        say(
            f"compared with {count.training:,} training images: {count.near} of {count.images} "
            "generated images are closer to a training image than 99 % of real images are"
        )
    if checked := checks_of(run, chosen.node):
        say(f"{checked['passed']} of {checked['sites']} sites have passed this generator")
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
