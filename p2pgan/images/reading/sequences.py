"""Notices that images are of several MRI sequences, or other channels of one case."""

import json
import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from p2pgan.text.wording import names_text

Sequences = dict[tuple[str, str], str]
"""The path of an image for each class and sequence."""

NOTE: Final = "sequence "
"""The start of the note by which an image keeps the sequence that its DICOM tags name."""

_SEQUENCE: Final = re.compile(
    r"(?<![a-z0-9])(t[12](ce|gd|wi|fs|dual|spir|star|flair|[cfnw])?"
    r"|pdw?|flair|adc|dwi|dti|swi|stir|bold)(?![a-z0-9])"
)
_OTHER_TIME: Final = re.compile(r"(?<![a-z0-9])t([03-9]|[0-9]{2,})(?![a-z0-9])")
"""Matches a name such as `t3`, beside which `t1` and `t2` are times or stages."""

_CHANNEL: Final = re.compile(
    r"(?:imagest[rs]/[^/]+_(00[0-9]{2})\.[^/]+|_(000[0-9])\.nii(?:\.gz)?)$"
)
"""Matches the number of a channel in the name of an nnU-Net file."""


def sequence_in(text: str) -> str:
    """Returns the last sequence that a path or the description of a series names, or ""."""
    found = [match[1] for match in _SEQUENCE.finditer(text.lower())]
    return found[-1].upper() if found else ""


def without_sequence(name: str) -> str:
    """Returns a name without the sequences in it, which the files of one scan then share."""
    return _SEQUENCE.sub("", name.lower()) if sequence_in(name) else name


def channel_names(tables: Sequence[tuple[tuple[str, ...], bytes]]) -> dict[int, str]:
    """Returns the names that the `dataset.json` of nnU-Net gives its channels, by number."""
    for _, content in tables:
        with suppress(ValueError, TypeError, AttributeError, KeyError, RecursionError):
            about = json.loads(content)
            names = about.get("channel_names") or about["modality"]
            return {int(number): str(name) for number, name in names.items()}
    return {}


def sequences_of(
    paths: Sequence[str],
    notes: Sequence[Sequence[str]],
    labels: Sequence[str],
    channels: Mapping[int, str],
) -> Sequences:
    """Returns the sequences that a site's images name.

    Each image has a path, the keys of its notes, and the class that the run gives it, or "".
    """
    has_times = any(_OTHER_TIME.search(path.lower()) for path in {*paths})
    examples: Sequences = {}
    for path, keys, label in zip(paths, notes, labels, strict=True):
        name = next((key.removeprefix(NOTE) for key in keys if key.startswith(NOTE)), "")
        if match := _CHANNEL.search(path.lower()):
            number = match[1] or match[2]
            name = channels.get(int(number), f"_{number}")
        elif not name and (name := sequence_in(path)) in ("T1", "T2") and has_times:
            name = ""
        if name:
            examples.setdefault((label, name), path)
    return examples


def mixed_sequences(sites: Iterable[Sequences]) -> list[str]:
    """Returns a warning if images of one class have several sequences, at one site or across."""
    examples = {key: path for site in sites for key, path in site.items()}
    counts = Counter(label for label, _ in examples)
    mixed = {name: path for (label, name), path in examples.items() if counts[label] > 1}
    if not mixed:
        return []
    line = (
        f"warning: the images mix the sequences or channels {names_text({*mixed})}, such as "
        f"{names_text([mixed[max(mixed)]])}, so no one will know which of them a sample shows; "
        "keep one with `site.skip`, or make them classes with folders or `--labels FILE`"
    )
    return [line]
