"""Decodes text files as editors, shells and spreadsheets save them."""

import codecs
import re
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

_ENCODINGS: Final = ["utf_8", "utf_16", "utf_32", "cp1252"]
"""UTF-16 and UTF-32 need their byte-order mark. A few names are too little to tell more apart."""


def decode(data: bytes, at: str, error: type[P2PGanError]) -> str:
    """Decodes a text file, removing byte-order marks and converting line ends to line feeds.

    Args:
        data: the whole content of the file.
        at: the file's name, for messages.
        error: class of the error to raise.
    Raises:
        error: if the file is not plain text, or has another encoding.
    """
    from charset_normalizer import from_bytes

    for magic, kind in _NO_TEXT.items():
        if data.startswith(magic):
            hint = "unpack it, or save it as plain text or CSV"
            raise error(expected="plain text", got=kind, at=at, hint=hint)
    # With so small a sample, the first encoding that fits all bytes wins. A larger one would judge
    # the text by its looks, and take UTF-8 with arrows or units for Windows-1252.
    found = from_bytes(
        data,
        cp_isolation=_ENCODINGS,
        steps=1,
        chunk_size=1,
        threshold=100,
        preemptive_behaviour=False,
    ).best()
    if found is None or "\0" in str(found):
        raise error(
            expected="text in UTF-8, Windows-1252, or UTF-16 with a byte-order mark",
            got="another encoding, or binary data",
            at=at,
            hint="save the file as UTF-8",
        )
    # Python's `csv` writes two carriage returns on Windows if the file was opened in text mode.
    text = re.sub(r"\r{1,2}\n|\r", "\n", str(found))
    if found.encoding == "cp1252" and (word := re.search(r"[!-~]{0,20}[^\0-\x7f]\w{0,20}", text)):
        note(f"the file is not UTF-8 and was read as Windows-1252, which gives `{word[0]}`", at)
    # Concatenated files have one mark each, and the Windows `copy` command appends Ctrl-Z.
    return text.lstrip("\ufeff").replace("\n\ufeff", "\n").removesuffix("\x1a")


def unicode_encoding(head: bytes) -> str:
    """Guesses UTF-8, UTF-16 or UTF-32 from a file's first four bytes, and returns
    the codec name."""
    zeros = "".join("x" if byte else "0" for byte in head[:4])
    marked = (name for mark, name in _MARKS.items() if head.startswith(mark))
    return next(marked, _ZEROS.get(zeros, "utf-8"))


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
