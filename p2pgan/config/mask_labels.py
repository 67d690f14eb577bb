"""Parses the settings that say what the values in the sites' masks stand for.

Within p2pgan a mask holds label numbers: 0 for the background, 1 for the first entry of
`mask_labels`, and so on.
"""

import re
from collections import Counter
from typing import Final, NamedTuple

from p2pgan.config.values import check
from p2pgan.errors import ConfigError

LABELS_MAX: Final = 16

INDEX_MAX: Final = 31
"""Values up to this are indices, which look black, and cannot be meant beside colors."""

VOID: Final = 255
"""The label number of a pixel whose label is not known. It counts in no loss and in no score."""

ANY: Final = "any"
"""The label of every value but the background's, as for masks that number their objects."""

REST: Final = "rest"
"""The entry of `mask_background` for all values that no setting names."""

MEANING_KEYS: Final = ("mask_labels", "mask_background", "mask_void")

MASK_KEYS: Final = (*MEANING_KEYS, "mask_shapes")
"""The settings of masks that a late node, and a run that starts from a checkpoint, take over."""

_VALUE: Final = re.compile("0|[1-9][0-9]{0,8}|#[0-9a-fA-F]{6}")


def values_of(label: str) -> list[str]:
    """Returns the values that an entry stands for. Generated masks have the first."""
    return label.split("|")


def _plain(value: str) -> str:
    """Returns a gray color as its number, since a mask that is read does not tell them apart."""
    value = value.lower()
    return str(int(value[1:3], 16)) if re.fullmatch(r"#(..)\1\1", value) else value


class Meaning(NamedTuple):
    """The settings `MEANING_KEYS` of a run."""

    labels: tuple[str, ...] = ()
    background: tuple[str, ...] = ()
    void: tuple[str, ...] = ()

    @property
    def _labeled(self) -> list[str]:
        return [value for label in self.labels for value in values_of(label)]

    @property
    def _named_background(self) -> list[str]:
        return [value for value in self.background if value != REST]

    @property
    def has_indices(self) -> bool:
        """Whether the labels are numbers, of which some are too small to be shades."""
        are_numbers = all(map(str.isdecimal, self._labeled))
        return are_numbers and any(0 < int(value) <= INDEX_MAX for value in self._labeled)

    @property
    def background_values(self) -> list[str]:
        """The values that are read as background, apart from any `rest`.

        Unless some are named, that is black, or white if black is a label.
        """
        labeled = {*map(_plain, self._labeled)}
        usual = {"255" if "0" in labeled else "0"} - labeled - {*map(_plain, self.void)}
        return self._named_background or [*usual]

    def check(self) -> None:
        """Raises `ConfigError` unless the settings are valid, and give each value one meaning."""
        expected = (
            f"`{ANY}`, or up to {LABELS_MAX} distinct values, such as `2`, `#ff0000` or `255|1`"
        )
        are_values = all(map(_VALUE.fullmatch, self._labeled)) and len(self.labels) <= LABELS_MAX
        is_distinct = len({*map(str.lower, self._labeled)}) == len(self._labeled)
        is_valid = self._labeled == [ANY] or (are_values and is_distinct)
        check(is_valid, "mask_labels", expected, ", ".join(self.labels))
        expected = "values such as `255` or `#ffffff`"
        is_valid = all(map(_VALUE.fullmatch, self._named_background))
        check(is_valid, "mask_background", f"{expected}, or `{REST}`", ", ".join(self.background))
        check(all(map(_VALUE.fullmatch, self.void)), "mask_void", expected, ", ".join(self.void))
        lists = self._labeled, self._named_background, self.void
        named = {key: {*map(_plain, one)} for key, one in zip(MEANING_KEYS, lists, strict=True)}
        for value, count in Counter(one for some in named.values() for one in sorted(some)).items():
            if count > 1:
                keys = ", ".join(key for key in named if value in named[key])
                message = f"the masks' value `{value}` is given two meanings"
                raise ConfigError(message=message, at=keys, hint="list it in only one of them")
        if REST in self.background and self._labeled in ([], [ANY]):
            raise ConfigError(
                message=f"`mask_background={REST}` needs the values that are labels",
                at="mask_labels",
                hint="list them, as in `--set mask_labels=7,15`",
            )

    def written_values(self) -> list[int] | list[tuple[int, ...]]:
        """Returns what a generated mask holds for each label number, beginning with the background.

        These are numbers, unless one is a color. Then all are red, green and blue.
        """
        taken = {*map(_plain, self._labeled)}
        taken.update(map(_plain, self.void if REST in self.background else ()))
        free = (value for value in map(str, (0, *range(255, 0, -1))) if value not in taken)
        # The color that names a palette's background cannot stand beside its indices.
        named = [one for one in self.background_values if one.isdecimal() or not self.has_indices]
        background = named[0] if named else next(free, "256")
        of_any = "0" if _plain(background) == "255" else "255"
        firsts = [background, *(of_any if one == ANY else values_of(one)[0] for one in self.labels)]
        if not any(value.startswith("#") for value in firsts):
            return [*map(int, firsts)]
        return [
            tuple(bytes.fromhex(value[1:])) if value[0] == "#" else (min(int(value), 255),) * 3
            for value in firsts
        ]
