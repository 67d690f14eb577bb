"""Sources are loaded where a user names them; names never are."""

import sys

import pytest

from p2pgan.errors import ConfigError
from p2pgan.user_code import Registry, brought, identity, is_source, own_name


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "path", [*sys.path])


def test_what_a_source_is():
    assert all(map(is_source, ["a.py:f", "my nets/é.py:f", r"C:\a.py:f", "a.b:f", "a.py"]))
    assert not any(map(is_source, ["mlp-digits", "krum:1", "trimmed:0.2", own_name("f", "")]))


def test_a_file_imports_its_neighbor_and_is_read_again_when_it_changes(tmp_path):
    (tmp_path / "code").mkdir()
    (tmp_path / "code/beside_it.py").write_text("ONE = 1")
    for more in (1, 2):
        text = f"from beside_it import ONE\r\nsize = ONE + {more}\r\nassert __name__ != '__main__'"
        (tmp_path / "code/a.py").write_bytes(text.encode("utf-8-sig"))
        assert brought("code/a.py:size", "--model") == (1 + more, "size", "code/a.py:2")


def test_a_module_is_imported():
    assert brought("sys:exit", "--model").value is sys.exit


@pytest.mark.parametrize(
    ("source", "said"),
    [
        ("net.py:pair", "No such file.*did you mean `nets.py`"),
        ("nets.py:pairs", "did you mean `pair`"),
        ("nets.py", "no name.*it defines pair"),
        ("no.such:pair", "No module named"),
    ],
)
def test_what_is_not_there(source, said, tmp_path):
    (tmp_path / "nets.py").write_text("def pair(): ...")
    with pytest.raises(ConfigError, match=said):
        brought(source, "--model")


def test_a_name_finds_the_same_code_under_any_label_and_loads_none(tmp_path):
    registry = Registry("the networks", "--model FILE.py:FUNCTION")
    name = registry.add(own_name("mine", "code"), 1)
    assert registry[own_name("théirs", "code")] == 1
    assert identity(name) != identity(own_name("mine", "other code"))
    (tmp_path / "a.py").write_text("open('ran', 'w').close()")
    with pytest.raises(ConfigError, match="your own copy of the networks"):
        registry["a.py:f"]
    assert not (tmp_path / "ran").exists()
