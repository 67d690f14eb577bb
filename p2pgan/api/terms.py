"""The terms: what leaves a site that trains on its own images, and what stays there."""

from collections.abc import Collection, Iterator
from contextlib import suppress
from pathlib import Path

from p2pgan.api.site_notes import Note
from p2pgan.config.run import RunConfig
from p2pgan.data.types import Say
from p2pgan.errors import RecordError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan.situation import has_own_images
from p2pgan.text.escaping import printable
from p2pgan.text.wording import count_text, names_text
from p2pgan.user_code import is_own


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
        yield f"feedback on generated images, which shows blends of this site's images{moves}"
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
    if readers := config.daemon.readers:
        yield f"its log, to {'all who may connect' if '*' in readers else names_text(readers)}"
    yield "its name, address, settings and progress"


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
