"""Decodes text files as editors, shells and spreadsheets save them."""

import codecs
import re
from contextlib import suppress
from typing import Final

from p2pgan.errors import P2PGanError
from p2pgan.text.notes import note

_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32-le",  # must precede UTF-16's mark, its prefix
    codecs.BOM_UTF32_BE: "utf-32-be",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}
_ZEROS: Final = {"x000": "utf-32-le", "000x": "utf-32-be", "x0x0": "utf-16-le", "0x0x": "utf-16-be"}
"""Maps the pattern of zeros in the first four bytes to the encoding, for Latin text without a
byte-order mark."""

_NO_TEXT: Final = {
    b"PK\x03\x04": "a workbook, a document or a zip archive",
    b"\xd0\xcf\x11\xe0": "an Office workbook or document",
    b"\x1f\x8b": "a gzip-compressed file",
    b"{\\rtf": "rich text (RTF)",
    b"%PDF-": "a PDF",
}

_NOT_WESTERN: Final = re.compile(
    rb"""
      [\x80-\xff]{3}                                  # a word of another script
    | [\xc2-\xdf][\x80-\xbf]                          # UTF-8 in the same file
    | [a-z][\xc0-\xde]                                # a capital inside a word
    | [A-Za-z][\x80\x84\x85\x91\x93\x94\x96\x97\xa7-\xbf][a-z]  # a sign inside a word
    | [\x81-\x83\x86-\x90\x98-\x9b\x9d-\x9f\xa1-\xa6\xff]       # letters of DOS and Mac OS
    """,
    re.VERBOSE,
)
"""Matches bytes that are unlikely in Windows-1252 text. Statistical detectors would need more text
than a few names."""


def decode(data: bytes, at: str, error: type[P2PGanError], *, declared: str = "") -> str:
    """Decodes a text file, removing byte-order marks and converting line ends to line feeds.

    UTF-8, UTF-16 and UTF-32 are read with or without a mark. Windows-1252, which includes Latin-1,
    is accepted with a note if the result looks like Western text.

    Args:
        data: the whole content of the file.
        at: the file's name, for messages.
        error: class of the error to raise.
        declared: the encoding that the file declares, which is used if it is not valid Unicode.
    Raises:
        error: if the encoding is unsupported (naming the line), or the file is not plain text.
    """
    for magic, kind in _NO_TEXT.items():
        if data.startswith(magic):
            hint = "unpack it, or save it as plain text or CSV"
            raise error(expected="plain text", got=kind, at=at, hint=hint)
    encoding = unicode_encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as failure:
        line = _with_line_feeds(data[: failure.start].decode(encoding)).count("\n") + 1
        place = f"{at}: line {line}"
        legacy = _legacy(data, declared, place) if encoding == "utf-8" else None
        if legacy is None:
            raise error(
                expected=f"text in {encoding.upper()}",
                got=f"the byte 0x{data[failure.start]:02x} of another encoding",
                at=place,
                hint="save the file as UTF-8",
            ) from None
        text = legacy
    # Concatenated files have one mark each, and the Windows `copy` command appends Ctrl-Z.
    return _with_line_feeds(text).lstrip("\ufeff").replace("\n\ufeff", "\n").removesuffix("\x1a")


def unicode_encoding(head: bytes) -> str:
    """Guesses UTF-8, UTF-16 or UTF-32 from a file's first four bytes, and returns
    the codec name."""
    zeros = "".join("x" if byte else "0" for byte in head[:4])
    marked = (name for mark, name in _MARKS.items() if head.startswith(mark))
    return next(marked, _ZEROS.get(zeros, "utf-8"))


def _legacy(data: bytes, declared: str, at: str) -> str | None:
    if declared and not declared.lower().startswith("utf"):
        with suppress(LookupError, ValueError):
            return data.decode(declared)
    if _NOT_WESTERN.search(data):
        return None
    text = data.decode("cp1252")
    word = next(token[0] for token in re.finditer(r"\w+|\W", text) if not token[0].isascii())
    note(f"the file is not UTF-8 and was read as Windows-1252, which gives `{word[:40]}`", at)
    return text


def _with_line_feeds(text: str) -> str:
    # Python's `csv` writes two carriage returns on Windows if the file was opened in text mode.
    return re.sub(r"\r{1,2}\n|\r", "\n", text)


def syntax_hint(line: str) -> str:
    """Returns a hint on how to fix an unparsable line of TOML, JSON or XML, or an empty string."""
    causes = {
        r"^\s*```": "remove the code fence",
        "[\u201c\u201d\u201e\u2018\u2019]": "replace typographic quotes by straight ones",
        "[\u00a0\u202f\u200b]": "replace the no-break or invisible space by a plain one",
        r"^\s*/[/*]": "remove the comment",
        r"[=:]\s*-?[0-9]+([,' ]|\.[0-9]+[.,])[0-9]": (
            "write numbers with a decimal point and without thousands separators"
        ),
        r"\\": "write `/` or two backslashes in a path",
        r"[=:]\s*(True|False|TRUE|FALSE)\b": "write `true` and `false` in lower case",
        r"=\s*(?!true|false)[^\W\d]": "put text in quotes",
    }
    return next((hint for pattern, hint in causes.items() if re.search(pattern, line)), "")
