"""Key files, and who has which key while they change."""

import os
import shutil
import stat

import pytest

from p2pgan.daemon.network.keys import (
    AUTHORIZED,
    Keyring,
    check_exposure,
    create,
    folder_of,
    is_local,
    only_owner,
    own_pair,
    provide,
)
from p2pgan.errors import ConfigError


def public(folder, node):
    return folder / AUTHORIZED / f"{node}.key"


@pytest.fixture
def folder(tmp_path):
    """Keys of A, B and C."""
    for node in "ABC":
        create(tmp_path / "keys", node)
    return tmp_path / "keys"


@pytest.fixture
def said():
    return []


@pytest.fixture
def ring(folder, said):
    return Keyring(folder, "A", say=said.append)


def key(folder, node):
    return own_pair(folder, node).public


def test_a_secret_is_for_its_owner_and_the_public_key_for_all(tmp_path):
    before = os.umask(0)
    try:
        pair = create(tmp_path / "new" / "keys", "A")
    finally:
        os.umask(before)
    folder = tmp_path / "new" / "keys"
    assert stat.S_IMODE(folder.stat().st_mode) == 0o700
    assert stat.S_IMODE((folder / "A.key_secret").stat().st_mode) == 0o600
    assert own_pair(folder, "A") == pair
    assert pair.secret not in public(folder, "A").read_text()
    assert pair.public in public(folder, "A").read_text()
    assert pair.secret not in repr(pair)
    assert {path.name for path in folder.iterdir()} == {"A.key_secret", AUTHORIZED}


def test_no_key_is_overwritten(folder):
    before = own_pair(folder, "A")
    with pytest.raises(ConfigError, match="node `A` already"):
        create(folder, "A")
    (folder / "A.key_secret").unlink()
    with pytest.raises(ConfigError, match=r"authorized_keys/A\.key"):
        create(folder, "A")
    assert before.public in public(folder, "A").read_text()


@pytest.mark.parametrize("node", ["", "../A", ".A", "a/b", "x" * 65])
def test_an_id_that_is_none_makes_no_file(tmp_path, node):
    with pytest.raises(ConfigError, match="the id of a node"):
        create(tmp_path, node)
    assert not list(tmp_path.iterdir())


def test_a_folder_that_cannot_be_written_is_one_clear_line(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(ConfigError, match="cannot write"):
        create(tmp_path / "file", "A")


def test_a_key_that_is_missing_says_how_to_make_one(folder):
    with pytest.raises(ConfigError, match=r"node `D`.*p2pgan keys new D --out"):
        own_pair(folder, "D")


@pytest.mark.parametrize("mode", [0o640, 0o604])
def test_a_secret_that_others_can_read_is_refused(folder, mode):
    (folder / "A.key_secret").chmod(mode)
    with pytest.raises(ConfigError, match=f"mode {mode:04o}.*chmod 600"):
        own_pair(folder, "A")


def swapped(folder):
    """A's public key with B's secret."""
    a, b = own_pair(folder, "A"), own_pair(folder, "B")
    return (folder / "A.key_secret").read_bytes().replace(a.secret.encode(), b.secret.encode())


@pytest.mark.parametrize(
    "content",
    [
        lambda folder: b"",
        lambda folder: b"\xff" * 100,
        lambda folder: public(folder, "A").read_bytes(),
        lambda folder: b"public-key\nsecret-key",
        lambda folder: b'public-key = "short"',
        lambda folder: (folder / "A.key_secret").read_bytes()[:-10],
        swapped,
    ],
    ids=["empty", "bytes", "public", "no value", "short", "torn", "of two"],
)
def test_a_malformed_pair_is_refused(folder, content):
    (folder / "A.key_secret").write_bytes(content(folder))
    with pytest.raises(ConfigError, match=r"valid key pair.*`p2pgan keys new`"):
        own_pair(folder, "A")


def test_a_single_pair_says_whose_folder_it_is(folder, tmp_path):
    assert only_owner(folder) is None
    assert only_owner(tmp_path / "nowhere") is None
    create(tmp_path / "one", "host.example-1a")
    assert only_owner(tmp_path / "one") == "host.example-1a"


def test_who_has_which_key(folder, ring, said):
    assert {*ring.nodes()} == {"A", "B", "C"}
    assert [ring.node_of(key(folder, node)) for node in "ABC"] == ["A", "B", "C"]
    assert ring.key_of("B") == key(folder, "B")
    assert ring.key_of("D") is None
    assert ring.look() == ()
    assert said == []


def test_a_key_that_goes_shuts_out_and_one_that_comes_lets_in(folder, ring):
    gone = key(folder, "B")
    public(folder, "B").rename(folder / "aside")
    assert {*ring.look()} == {"B"}
    assert (ring.key_of("B"), ring.node_of(gone)) == (None, None)
    (folder / "aside").rename(public(folder, "B"))
    assert {*ring.look()} == {"B"}
    assert ring.node_of(gone) == "B"


def test_a_new_key_takes_the_place_of_the_former(folder, ring):
    former = key(folder, "B")
    (folder / "B.key_secret").unlink()
    public(folder, "B").unlink()
    create(folder, "B")
    assert {*ring.look()} == {"B"}
    assert (ring.node_of(former), ring.key_of("B")) == (None, key(folder, "B"))


def test_a_folder_that_is_gone_lets_nobody_in(folder, ring):
    shutil.rmtree(folder / AUTHORIZED)
    assert {*ring.look()} == {"B", "C"}
    assert {*ring.nodes()} == {"A"}


def test_what_cannot_be_read_for_the_moment_is_as_it_was(ring, monkeypatch):
    def refused(path):
        raise OSError(24, "Too many open files")

    monkeypatch.setattr(os, "scandir", refused)
    assert ring.look() == ()
    assert {*ring.nodes()} == {"A", "B", "C"}


def test_a_bad_file_harms_its_node_alone(folder, ring, said):
    public(folder, "B").write_text("nonsense")
    assert {*ring.look()} == {"B"}
    assert {*ring.nodes()} == {"A", "C"}
    (line,) = said
    assert "`B` is shut out" in line
    assert ring.look() == ()
    assert len(said) == 1


def test_two_nodes_with_one_key_are_neither_of_them(folder, ring, said):
    shutil.copy(public(folder, "B"), public(folder, "X"))
    assert {*ring.look()} == {"B"}
    assert ring.node_of(key(folder, "B")) is None
    assert "`B` and `X`" in said[0]
    shutil.copy(public(folder, "A"), public(folder, "X"))
    assert {*ring.look()} == {"B"}
    assert ring.node_of(key(folder, "A")) == "A", "nobody takes our own"


def test_the_overlay_s_keys_count_where_no_file_says_otherwise(tmp_path, folder):
    alone = tmp_path / "alone"
    create(alone, "A")
    ring = Keyring(alone, "A", {"B": key(folder, "B"), "C": key(folder, "C")})
    assert {*ring.nodes()} == {"A", "B", "C"}
    public(alone, "B").touch()
    assert {*ring.look()} == {"B"}
    assert ring.key_of("B") is None, "an empty file takes the key away"
    public(alone, "B").unlink()
    assert {*ring.look()} == {"B"}
    assert ring.key_of("B") == key(folder, "B")


# -- the setting `keys` ---------------------------------------------------------------------------


def test_a_run_gets_its_own_keys_and_keeps_them(tmp_path):
    run = tmp_path / "keys"
    assert folder_of("auto", run) is None
    provide("auto", run, "AB")
    assert folder_of("auto", run) == run
    before = key(run, "A")
    (run / "B.key_secret").unlink()
    provide("auto", run, "ABC")
    assert key(run, "A") == before
    assert {*Keyring(run, "B").nodes()} == {"A", "B", "C"}


def test_a_folder_that_somebody_names_is_not_changed(folder, tmp_path):
    run = tmp_path / "run"
    provide(str(folder), run, "ABC")
    assert folder_of(str(folder), run) == folder
    with pytest.raises(ConfigError, match="p2pgan keys new D"):
        provide(str(folder), run, "ABCD")
    provide("none", run, "ABC")
    assert folder_of("none", run) is None
    assert not run.exists()


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_key_that_windows_has_saved_again_is_the_same(tmp_path, encoding):
    create(tmp_path, "a")
    theirs, path = create(tmp_path, "b"), tmp_path / "authorized_keys" / "b.key"
    path.write_text(path.read_text(), encoding=encoding, newline="\r\n")
    assert Keyring(tmp_path, "a").key_of("b") == theirs.public


@pytest.mark.parametrize(
    "address",
    [
        "tcp://127.0.0.1:5550",
        "tcp://127.3.2.1:*",
        "tcp://[::1]:5550",
        "tcp://localhost:5550",
        "ipc:///tmp/node.sock",
    ],
)
def test_what_only_this_machine_reaches(address):
    assert is_local(address)
    check_exposure(address, has_keys=False, is_insecure=False)


@pytest.mark.parametrize(
    "address",
    [
        "tcp://*:5550",
        "tcp://0.0.0.0:5550",
        "tcp://[::]:5550",
        "tcp://10.0.0.3:5550",
        "tcp://eth0:5550",
        "tcp://no.such.host.invalid:5550",
    ],
)
def test_what_others_may_reach_wants_keys_or_a_word(zone, address):
    with pytest.raises(ConfigError, match=r"p2pgan keys new.*--keys FOLDER.*--insecure"):
        check_exposure(address, has_keys=False, is_insecure=False)
    check_exposure(address, has_keys=True, is_insecure=False)
    check_exposure(address, has_keys=False, is_insecure=True)


def test_a_name_counts_by_all_that_it_stands_for(monkeypatch):
    found = [(2, 1, 6, "", ("127.0.0.1", 0)), (2, 1, 6, "", ("10.0.0.3", 0))]
    monkeypatch.setattr("socket.getaddrinfo", lambda host, port: found)
    assert not is_local("tcp://two.places:5550")
