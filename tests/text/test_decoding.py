import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pgan.errors import ConfigError
from p2pgan.text.decoding import decode

TEXT = "ward = 1\nname = 'Hôpital Süd'\n"


@pytest.mark.parametrize("end", ["\n", "\r\n", "\r", "\r\r\n"])
@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be", "utf-32-le", "utf-32-be"])
def test_every_form_of_unicode_gives_the_same_text(encoding, end):
    data = ("\ufeff" + TEXT.replace("\n", end)).encode(encoding)
    assert decode(data * 2, "joined", ConfigError) == TEXT * 2


@given(st.text(st.characters(codec="utf-8", exclude_characters="\0\r\ufeff\x1a")))
def test_utf_8_is_never_taken_for_another_encoding(text):
    assert decode(f"a{text}".encode(), "x", ConfigError) == f"a{text}"


def test_windows_1252_is_read_with_a_note(caplog, tmp_path):
    assert decode(TEXT.encode("cp1252"), str(tmp_path), ConfigError) == TEXT
    assert f"Hôpital` - at {tmp_path}" in caplog.text


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"PK\x03\x04\x14\0", "workbook"),
        ("a b".encode("utf-16-le"), "byte-order mark"),
        ("Київ Ѓ".encode("cp1251"), "another encoding"),
    ],
)
def test_what_is_no_text_is_named(data, cause):
    with pytest.raises(ConfigError, match=cause):
        decode(data, "x", ConfigError)
