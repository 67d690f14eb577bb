from p2pgan.config.reference import settings, table_meanings


def test_types_and_defaults_are_in_a_users_words():
    found = {one.key: (one.type, one.default_text, one.choices) for one in settings()}
    assert found["nodes"] == ("integer", "", ())
    assert found["classes"] == ("list", "[]", ())
    assert found["md.batches"] == ("integer or text", '"log"', ())
    assert found["fl.secure"] == ("boolean", "false", ("true", "false"))
    assert found["train.init"] == ("he, glorot", '"he"', ("he", "glorot"))


def test_meanings_need_neither_python_nor_the_repository():
    for text in (*(one.meaning for one in settings()), *table_meanings().values()):
        assert not any(word in text for word in ("None", "docs/", "p2pgan.")), text
