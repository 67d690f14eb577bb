from p2pgan.text.notes import note


def test_a_note_is_said_once_and_escaped(caplog, tmp_path):
    for _ in range(2):
        note("`a\r`", str(tmp_path))
    assert caplog.messages == [f"note: `a\\r` - at {tmp_path}"]
