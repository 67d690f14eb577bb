"""What protects a site: the terms that it is told, and the checks that they never get weaker.

A site remembers them in a `Note`, which outlasts the folders of its runs. Notes are in the user's
folder for the state of programs, and only that user can read them.
"""

import hashlib
import math
import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from platformdirs import user_state_path

from p2pgan import guarantee, image_product
from p2pgan.compression.formats import words
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat, value_of
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.files import write_atomic
from p2pgan.gan.model import Model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.node.ledger import Ledger
from p2pgan.overlay.group_file import value_text
from p2pgan.plan.findings import checks_at_the_end
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.promise import SUMS_FILES
from p2pgan.plan.situation import has_own_images
from p2pgan.record.rundir import RunDirectory
from p2pgan.text.escaping import printable, shell_word
from p2pgan.text.notes import Say
from p2pgan.text.wording import count_text, names_text
from p2pgan.user_code import is_own


class Note:
    """One text, which is found again by the words that say what it is about."""

    def __init__(self, kind: str, *about: str) -> None:
        name = hashlib.blake2b(repr(about).encode(), digest_size=16).hexdigest()
        self.path: Path = user_state_path("p2pgan", appauthor=False) / kind / name

    def read(self) -> str:
        """Returns the text, or "" if there is none."""
        with suppress(OSError):
            return os.fsdecode(self.path.read_bytes())
        return ""

    def write(self, text: str) -> None:
        """Replaces the text. Raises `RecordError` if that fails."""
        with suppress(OSError):  # the write says why
            self.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_atomic(self.path, os.fsencode(text), RecordError)


def tell_terms(
    config: RunConfig, node: str, others: Collection[str], say: Say, *, resumes: bool = False
) -> None:
    """Says the terms, unless they are those that this node was last told for these images.

    A node that `resumes` keeps its terms, so it is told only if it never was.
    """
    if not has_own_images(config):
        return
    note = Note("terms", node, str(Path(config.data or config.dataset).expanduser().absolute()))
    lines, told = [*map(printable, terms(config, others))], note.read()
    if told == "\n".join(lines) or (told and resumes):
        return
    say("the terms of this site have changed:" if told else "the terms of this site:")
    for line in lines:
        say(f"  {line}")
    with suppress(RecordError):  # the node is then told again
        note.write("\n".join(lines))


VERDICT: Final = "its verdict on the last generator: whether that leaks its images"


def terms(config: RunConfig, others: Collection[str]) -> list[str]:
    """Returns the terms. They hold for any model, since the sites choose that once they meet."""
    sites = names_text(sorted(others), len(others)) or "any site that joins"
    kept = "images, masks" if config.masks else "images"
    last = " and paths" if config.daemon.readers else ", paths and the log"
    return [
        f"leaves this machine, for {sites}: {'; '.join(_sent(config))}",
        f"stays here: {kept}, patient ids, file names{last}",
        _guarantee(config),
        *_lowered_limits(config),
    ]


def sends_discriminator(config: RunConfig) -> bool:
    """Returns whether other sites get a discriminator that has seen this site's images."""
    chosen = algorithm(config.algorithm)
    return "D" in (*chosen.mixed, *chosen.swapped) or (chosen.is_split and config.md.moves)


def _sent(config: RunConfig) -> Iterator[str]:
    if config.privacy.is_on:
        yield "statistics or weights from its images, with noise added"
    elif is_own(config.model or "") or is_own(config.algorithm):
        yield "what your own code shares, which it has learned from this site's images"
    elif algorithm(config.algorithm).is_split:
        moves = ", and the discriminator" if sends_discriminator(config) else ""
        yield f"feedback on generated images, which shows what this site's images look like{moves}"
    else:
        nets = "generator and discriminator" if sends_discriminator(config) else "generator"
        yield f"the weights of the {nets}, which show what this site's images look like"
    if config.masks:
        yield "the values and names of its mask labels, and what is learned from the masks"
    if not config.privacy.is_on:
        yield "the size, color and gray window of its images, and their rounded numbers"
    yield "the names of the classes that it trains on"
    if config.site._pools:
        yield "the name and number of patients of each smaller class (`site.small_groups`)"
    if config.score.shared:
        yield f"blinded statistics of its test images{', with noise added' * config.privacy.is_on}"
    if checks_at_the_end(config):
        yield VERDICT
    if readers := config.daemon.readers:
        yield f"its log, to {'all who may connect' if '*' in readers else names_text(readers)}"
    yield "its name, address, settings and progress"
    if config.edition:
        yield "an account of its state, its traffic by link and its absences"


def _lowered_limits(config: RunConfig) -> Iterator[str]:
    if (least := config.site.min_patients) < RunConfig().site.min_patients:
        yield f"a class is learned from as few as {count_text(least, 'patient')}"
    if config.site.together == "none":
        yield "each image counts as a patient of its own"


def _guarantee(config: RunConfig) -> str:
    if not config.privacy.is_on:
        return (
            "there is no differential privacy, so weights may reveal images; a site can leave at "
            "any time, but what was learned from it stays"
        )
    epsilon = config.privacy.budget or config.privacy.epsilon
    limit = f"ε = {epsilon:.3g}" if epsilon else f"the noise σ = {config.privacy.noise:.3g}"
    return f"differential privacy limits what leaves, with {limit}"


_TO_PATIENTS: Final = {("auto", "patient"), ("file", "patient")}
"""The changes of `site.together` that cannot split a patient, whatever a site's files are like."""

_IS_WEAKER: Final[dict[str, Callable[[Any, Any], bool]]] = {
    "site.min_patients": lambda was, now: now < was,
    "site.small_groups": lambda was, now: now == "pool",
    "site.together": lambda was, now: was != "none" and (was, now) not in _TO_PATIENTS,
    "site.share_classes": lambda was, now: now,
    "score.shared": lambda was, now: now,
    "robust.guard": lambda was, now: was,
    "fl.secure": lambda was, now: was,
    "privacy.epsilon": lambda was, now: (now or math.inf) > (was or math.inf),
    "privacy.budget": lambda was, now: (now or math.inf) > (was or math.inf),
    "privacy.noise": lambda was, now: 0 < now < was,
    "privacy.delta": lambda was, now: now > was,
    "daemon.readers": lambda was, now: not {*now} <= {*was},
}
"""For each setting that protects a site, whether a change from one value to another weakens it."""

TUNED_PROTECTIONS: Final = ("score.shared", "robust.guard", "algorithm")
"""Those whose defaults are known only after the sites have met. None matters before training."""

_ANEW: Final = "a new group file begins a new account, whose ε adds to this"

_RELEASE: Final = "released.bin"
_ACCOUNT: Final = (_RELEASE, guarantee.NAME, guarantee.LEDGER, SUMS_FILES)
"""The files in a node's folder that record what it has spent."""

Account = Mapping[str, bytes]
"""Their contents by name."""


def weakenings(before: RunConfig, now: RunConfig) -> dict[str, str]:
    """Returns a sentence for each setting by which `now` protects a site less, by its key."""
    found = {}
    for key, is_weaker in _IS_WEAKER.items():
        was, value = value_of(before, key), value_of(now, key)
        if key == "privacy.budget" and (was or value):  # without a budget, ε is the budget
            was, value = was or before.privacy.epsilon, value or now.privacy.epsilon
        is_switched_off = key == "privacy.noise" and not now.privacy.is_on
        if was != value and (is_weaker(was, value) or is_switched_off):
            found[key] = f"`{key}` is {value_text(value)} instead of {value_text(was)}"
    are_built_in = not (is_own(before.algorithm) or is_own(now.algorithm))
    if are_built_in and not before.privacy.is_on and _shares_more(before, now):
        found["algorithm"] = f"`{now.algorithm}` sends the site's discriminator to other sites"
    return found


def _shares_more(before: RunConfig, now: RunConfig) -> bool:
    return sends_discriminator(now) and not sends_discriminator(before)


def check_agreed(before: RunConfig, now: RunConfig, excused: Collection[str], when: str) -> None:
    """Raises `ConfigError` if a setting that is not `excused` protects a site less than before."""
    found = {key: text for key, text in weakenings(before, now).items() if key not in excused}
    if "privacy.epsilon" in excused and now.privacy.budget in (None, before.privacy.budget):
        found.pop("privacy.budget", None)
    if found:
        agreed = " ".join(f"--set {shell_word(_setting_text(now, key))}" for key in found)
        raise ConfigError(
            message=f"this site would be less protected than {when}: {'; '.join(found.values())}",
            at=now.overlay,
            hint=f"to agree, start again with `{agreed}`; otherwise set the earlier value "
            "yourself, or ask the organizer for a next edition",
        )


def _setting_text(config: RunConfig, key: str) -> str:
    """Returns a setting as `--set` takes it."""
    value = value_of(config, key)
    if key == "privacy.budget":
        value = value or config.privacy.epsilon
    return f"{key}={value_text(value)}"


def has_account(run: RunDirectory, node: str) -> bool:
    """Returns whether a node has spent any of its privacy budget in a run."""
    return bool(guarantee.read_ledger(run.checkpoint(node).with_name(guarantee.LEDGER)))


def check_not_weaker(config: RunConfig, terms: Mapping[str, Any]) -> None:
    """Raises `ConfigError` if a site's own settings undo a protection in its group's `terms`."""
    enforced = {*flat(terms)} - {"algorithm"}
    if "privacy.epsilon" in enforced:
        enforced.add("privacy.budget")
    for key, text in weakenings(config_from(terms, at=config.overlay), config).items():
        if key in enforced:
            raise ConfigError(
                message=f"a site may be stricter than its group file, but not weaker: {text}",
                at=key,
                hint="leave your own value out, or ask the organizer for a next edition",
            )


def carried_account(plan: LoadedPlan, node: str, past: Iterable[tuple[Path, RunConfig]]) -> Account:
    """Returns the privacy account that a node takes along into a new edition; empty for none.

    Args:
        past: the node's folder and its settings in each earlier run, the latest first.
    Raises:
        ConfigError: if what is left of the budget does not cover the new run.
        CheckpointError: if the statistics that the node has released are lost.
    """
    for folder, config in past:
        if guarantee.read_ledger(folder / guarantee.LEDGER):
            paths = (path for pattern in _ACCOUNT for path in folder.glob(pattern))
            account = {path.name: path.read_bytes() for path in paths}
            with TemporaryDirectory() as trial:
                write_account(account, Path(trial))
                ledger = _checked_ledger(plan, node, Path(trial), config)
                if ledger.is_once:
                    account[_RELEASE] = _resized_release(plan.model, ledger, config, folder)
            return account
    return {}


def write_account(account: Account, folder: Path) -> None:
    for name, content in account.items():
        write_atomic(folder / name, content, CheckpointError)


def _resized_release(model: Model, ledger: Ledger, before: RunConfig, folder: Path) -> bytes:
    """Returns the statistics of the run in `folder`, fitted to the present number of sites."""
    family = image_product.MixtureFamily(model)
    try:
        release = ledger.once(family.blank_release(model_kind(before.model).slots))
    except CheckpointError as error:
        raise error.changed(at=str(folder / _RELEASE)) from None
    return words(family.resized_release(release))


def check_still_private(config: RunConfig) -> None:
    """Raises `ConfigError` if a site with a privacy account is to train without privacy."""
    if not config.privacy.is_on:
        message = "this site has trained with differential privacy, and this edition has none"
        raise ConfigError(message=message, at="privacy", hint=f"set `privacy` as before; {_ANEW}")


def _checked_ledger(plan: LoadedPlan, node: str, trial: Path, before: RunConfig) -> Ledger:
    """Opens the copy of an account in the folder `trial`, if the account allows the new run."""
    config = plan.config
    was, now = (
        (model_kind(one.model).with_slots(0), one.classes, one.train.conditional)
        for one in (before, config)
    )
    if (was[0].traits.is_private or plan.price.is_once) and was != now:
        raise ConfigError(
            message="this site has spent its privacy budget on another model or other classes",
            at="privacy",
            hint=f"keep the model `{before.model}` and its classes, and unset any new setting of "
            f"training that has changed them; {_ANEW}",
        )
    try:
        ledger = Ledger(plan, node, trial / guarantee.LEDGER)
    except ConfigError as error:
        raise error.changed(at="privacy", hint=f"set `privacy` as before; {_ANEW}") from None
    if not ledger.is_once and ledger.left < config.iterations:
        raise ConfigError(
            message=f"earlier editions have spent ε = {ledger.epsilon:.3g} at this site, and the "
            f"rest of its budget covers only {ledger.left:,} of {config.iterations:,} iterations",
            at="privacy.budget",
            hint="raise `privacy.budget`, which is the ε of all editions together",
        )
    return ledger
