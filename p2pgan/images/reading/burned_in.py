"""Keeps images whose pixels may show a patient's name out of training, unless the user has looked.

A generator learns such text as it learns anything else.
"""

import re
from pathlib import Path
from typing import Final

from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.layout import are_few
from p2pgan.images.reading.rules import ChoiceError
from p2pgan.images.reading.tree import plain
from p2pgan.text.notes import Say

MAY_SHOW_NAME: Final = "images that may show a name"

_SCREEN: Final = re.compile(
    r"screen.?(shot|cap|grab)|bildschirmfoto|capture d.écran|captura de pantalla", re.IGNORECASE
)

_KINDS: Final = {
    "screen": "are named as screen captures",
    "capture": "are secondary captures",
    "text": "are ultrasound or other scans into which devices write text",
}


def without_text(path: Path, found: FittedImages, say: Say, *, shows: bool) -> FittedImages:
    """Leaves out the images that may show a name, as `site.burned_in_text` says.

    If the images are only read to be shown (`shows`), the question is a warning.

    Raises:
        ChoiceError: if there are many, and the setting does not say what becomes of them.
    """
    choice, kinds = found.rules.burned_in_text, {}
    for place, (file, notes) in enumerate(zip(found.files, found.notes, strict=True)):
        if _SCREEN.search(plain("/".join(file.inside))):
            kinds[place] = _KINDS["screen"]
        elif kind := next((key for key in notes if key in _KINDS), ""):
            kinds[place] = _KINDS[kind]
    if choice == "keep" or not kinds:
        return found
    first = min(kinds)
    some = (
        f"{len(kinds):,} of {len(found.files):,} images, such as "
        f"`{found.files[first].path}`, {kinds[first]}, and may show a patient's name"
    )
    if choice == "skip" or are_few(len(kinds), len(found.files)):
        say(f"left out: {some}; `site.burned_in_text=keep` trains on them")
        return found.without({MAY_SHOW_NAME: [*kinds]})
    question = ChoiceError(
        message=f"{some}, which a generator would learn",
        at=str(path),
        hint="look at them with `p2pgan data check`; use `--set site.burned_in_text=keep` if they "
        "show no such text, or `skip` to leave them out",
    )
    if shows:
        say(f"warning: a run on these images would be refused: {question}")
    else:
        found.rules.ask(question)
    return found
