import pytest

from p2pgan.errors import ConfigError
from p2pgan.text.decoding import decode

TEXT = "ward = 1\nname = 'Hôpital Süd'\n"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\r\r\n"])
@pytest.mark.parametrize("mark", ["", "\ufeff"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_every_form_of_unicode_gives_the_same_text(encoding, mark, end):
    data = (mark + TEXT.replace("\n", end)).encode(encoding)
    assert decode(data * 2, "joined", ConfigError) == TEXT * 2


def test_windows_1252_is_read_with_a_note(caplog, tmp_path):
    assert decode(TEXT.encode("cp1252"), str(tmp_path), ConfigError) == TEXT
    assert f"`Hôpital` - at {tmp_path}: line 2" in caplog.text


@pytest.mark.parametrize(
    ("word", "encoding"),
    [
        ("Київ", "cp1251"),
        ("東京", "shift_jis"),
        ("北京", "gbk"),
        ("Łódź", "cp1250"),
        ("Köln", "mac_roman"),
        ("Köln", "cp850"),
    ],
)
def test_other_encodings_are_read_only_if_declared(word, encoding):
    data = f"one\r\n{word}".encode(encoding)
    assert decode(data, "x", ConfigError, declared=encoding) == f"one\n{word}"
    with pytest.raises(ConfigError, match=r"another encoding - at x: line 2 .*UTF-8"):
        decode(data, "x", ConfigError)


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"PK\x03\x04", "workbook"),
        (b"{\\rtf1", "RTF"),
        (b"\xff\xfea", "UTF-16"),
        (b"\xc3\xa9 \xe9 ", "encoding"),
    ],
)
def test_what_is_no_text_is_named(data, cause):
    with pytest.raises(ConfigError, match=cause):
        decode(data, "x", ConfigError)
