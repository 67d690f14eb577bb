"""Decodes text files as editors, shells and spreadsheets save them."""

import codecs
import re
from typing import Final

from p2pgan.errors import P2PGanError
from p2pgan.text.notes import note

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

    # With so small a sample, the first encoding that fits all bytes wins. A larger one would judge
    # the text by its looks, and take UTF-8 with arrows or units for Windows-1252.
    found = from_bytes(
        data.removeprefix(codecs.BOM_UTF8),  # a line in Windows-1252 may have been appended
        cp_isolation=_ENCODINGS,
        steps=1,
        chunk_size=1,
        threshold=100,
        preemptive_behaviour=False,
    ).best()
    if found is None or "\0" in str(found):
        raise error(
            expected="text in UTF-8, Windows-1252, or UTF-16 with a byte-order mark",
            got="another encoding, or a binary file such as a workbook or an archive",
            at=at,
            hint="save it as plain text or CSV, in UTF-8",
        )
    # Python's `csv` writes two carriage returns on Windows if the file was opened in text mode.
    text = re.sub(r"\r{1,2}\n|\r", "\n", str(found))
    if found.encoding == "cp1252" and (word := re.search(r"[!-~]{0,20}[^\0-\x7f]\w{0,20}", text)):
        note(f"the file is not UTF-8 and was read as Windows-1252, which gives `{word[0]}`", at)
    # Concatenated files have one mark each, and the Windows `copy` command appends Ctrl-Z.
    return text.lstrip("\ufeff").replace("\n\ufeff", "\n").removesuffix("\x1a")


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
