"""How a starting node completes and checks its options."""

import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.run import RunConfig
from p2pgan.daemon.network.keys import SECRET
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.errors import OverlayError
from p2pgan.record.rundir import RunDirectory
from p2pgan.types import Role

OPTIONS = NodeOptions(None, Role.auto, None, None, None, None, False, None, False)


@pytest.mark.parametrize(
    ("wishes", "node"), [({}, "ann"), ({"id": "bo"}, "bo"), ({"role": Role.coordinator}, None)]
)
def test_the_only_secret_key_names_a_node_without_an_id(tmp_path, wishes, node):
    (tmp_path / f"ann{SECRET}").touch()
    assert OPTIONS._replace(**wishes).named(RunConfig(keys=str(tmp_path))).id == node


@pytest.mark.parametrize(
    ("logs", "given", "node"), [("a", None, "a"), ("ab", None, None), ("a", "b", "b")]
)
def test_the_only_log_names_a_resuming_node_without_an_id(tmp_path, logs, given, node):
    directory = RunDirectory(tmp_path)
    for log in (directory.events, *map(directory.node_events, logs)):
        log.parent.mkdir(parents=True, exist_ok=True)
        log.write_text("{}\n")
    assert OPTIONS._replace(id=given).resumed(directory).id == node


def test_data_and_http_override_the_settings_only_if_given():
    config = RunConfig(data="old", daemon=DaemonConfig(http="1", threads=3))
    assert OPTIONS.local(config) == config
    changed = OPTIONS._replace(data="new", http="2").local(config)
    assert changed == RunConfig(data="new", daemon=DaemonConfig(http="2", threads=3))


@pytest.mark.parametrize(
    ("wishes", "member", "option"),
    [
        ({"address": "?"}, None, "--address"),
        ({"advertised": "?"}, None, "--advertise"),
        ({}, "?", "--join"),
    ],
)
def test_a_malformed_address_is_blamed_on_its_option(wishes, member, option):
    with pytest.raises(OverlayError, match=option):
        OPTIONS._replace(**wishes).check_places(member)
