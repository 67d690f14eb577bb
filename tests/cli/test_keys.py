"""`p2pgan keys` as a user runs it."""

import json
from pathlib import Path

from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.daemon.network.keys import Keyring, only_owner
from p2pgan.errors import ConfigError


def new(folder, *words):
    return CliRunner().invoke(app, ["keys", "new", "--out", str(folder), *words])


def test_several_nodes_at_once_know_each_other(tmp_path):
    result = new(tmp_path / "keys", "0", "1", "coordinator", "--json")
    assert result.exit_code == 0, result.output
    told = json.loads(result.stdout)
    ring = Keyring(Path(told["folder"]), "coordinator")
    assert {node: ring.key_of(node) for node in ring.nodes()} == told["public_keys"]


def test_a_node_without_a_name_gets_one(tmp_path):
    result = new(tmp_path / "keys")
    assert result.exit_code == 0, result.output
    name, public = result.stdout.split()
    assert only_owner(tmp_path / "keys") == name
    assert Keyring(tmp_path / "keys", name).own.public == public
    assert "--keys" in result.stderr


def test_a_second_key_is_refused(tmp_path):
    assert new(tmp_path, "0").exit_code == 0
    assert isinstance(new(tmp_path, "1", "0").exception, ConfigError)
    assert not (tmp_path / "1.key_secret").exists(), "nobody was told its public key"


def test_an_id_said_twice_has_one_key(tmp_path):
    result = new(tmp_path, "0", "0")
    assert result.exit_code == 0, result.output
    assert len(result.stdout.splitlines()) == 1
