"""What a newer version has stored gets one clear error, and stays as it is."""

import json
import shutil
from pathlib import Path

import pytest
from safetensors import safe_open
from safetensors.torch import load_file, save_file

from p2pgan.errors import P2PGanError
from p2pgan.stored import settings, state
from tests.docs.terminal import done, p2pgan

USES = ("sample run --out a.npy", "export run --out a.safetensors", "score run")


@pytest.fixture(scope="module")
def trained(tmp_path_factory):
    run = tmp_path_factory.mktemp("newer") / "run"
    done(f"simulate --nodes 2 -i 2 --set score.samples=8 --out {run}")
    return run


@pytest.fixture(autouse=True)
def _empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def check_refused(*commands):
    def contents():
        return {path: path.read_bytes() for path in Path().rglob("[!.]*") if path.is_file()}

    before = contents()
    for command in commands:
        error = p2pgan(command).exception
        assert isinstance(error, P2PGanError), command
        assert "a newer version of p2pgan" in str(error), command
        assert "upgrade" in error.hint
    assert contents() == before


def test_a_newer_run_folder(trained):
    path = shutil.copytree(trained, Path("run")) / "run.toml"
    path.write_text(path.read_text().replace(f"format = {settings.FORMAT}", "format = 99"))
    check_refused(*USES, "audit run", "simulate --resume run -i 4")


def test_a_newer_checkpoint(trained):
    for path in shutil.copytree(trained, Path("run")).rglob("*.safetensors"):
        with safe_open(path, "pt") as file:
            ((name, header),) = file.metadata().items()
        newer = json.dumps(json.loads(header) | {"format": 99, "model": {"unknown": "shape"}})
        tensors = {key: tensor.clone() for key, tensor in load_file(path).items()}
        save_file(tensors, path, {name: newer})
    check_refused(*USES, "simulate --from run/nodes/0/checkpoint.safetensors --out next")


def test_newer_state():
    with pytest.raises(P2PGanError, match="a newer version of p2pgan"):
        state.current({"format": state.FORMAT + 1}, object())


def test_a_newer_group_file():
    lines = (
        done(f"keys new {site} --host 127.0.0.1:{n} --out {site}") for n, site in enumerate("ab", 1)
    )
    Path("sites.txt").write_text("".join(lines))
    done("overlay new --sites sites.txt --set dataset=digits --out group.json")
    group = json.loads(Path("group.json").read_text())
    group["graph"]["group_format"] += 1
    Path("group.json").write_text(json.dumps(group))
    check_refused(
        "node start --overlay group.json --keys a", "overlay new group.json --out next.json"
    )
