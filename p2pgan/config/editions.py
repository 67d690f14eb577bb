"""What all layers know of a group file: the codes of its editions, and sites that take no calls."""

DIALS_OUT = ".dials-out.invalid"
"""The end of the host name of a site that takes no calls. Such a name never resolves."""


def edition_number(code: str) -> int:
    """Returns the number in the code of a group file's edition, or 0 if it is no such code."""
    number = code.partition("-")[0]
    return int(number) if number.isdecimal() else 0
