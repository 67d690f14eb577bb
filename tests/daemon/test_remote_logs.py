"""Lending a log, part by part."""

import json
import random
import subprocess
import sys
import threading
import zlib
from contextlib import contextmanager
from pathlib import Path

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.daemon import remote_logs as module
from p2pgan.daemon.log_server import PLAIN_BYTES, READERS_MAX, LogServer
from p2pgan.daemon.remote_logs import Mirror
from p2pgan.errors import RecordError, RemoteProtocolError, TransportError
from p2pgan.overlay.files import read
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import MAX_LOG_BYTES, LogPart, Member, ReadLog, Refuse


def librarian(log, *readers, woken=None):
    return LogServer(log, "a", "r", readers, (woken or threading.Event()).set)


def whole(lends, begin=0):
    """All from there on, as a reader puts it together."""
    found = b""
    while True:
        at, data = lends.part(begin + len(found))
        assert at == begin + len(found)
        assert len(data) <= MAX_LOG_BYTES
        if not data:
            return found
        found += zlib.decompress(data)


@pytest.fixture
def log(tmp_path):
    """One that compresses badly, with a line longer than an answer."""
    numbers = random.Random(1)
    lines = [numbers.randbytes(400).hex() for _ in range(200)]
    path = tmp_path / "events.jsonl"
    path.write_text("\n".join([*lines, "x" * 3 * PLAIN_BYTES, "end\n"]))
    return path


def test_the_parts_make_the_whole(log):
    assert whole(librarian(log)) == log.read_bytes()


def test_a_reader_may_ask_again_and_others_go_their_own_way(log):
    lends, text = librarian(log), log.read_bytes()
    for begin in (0, 0, 70_000, 5, 70_000, 0, len(text) - 3):
        at, data = lends.part(begin)
        assert at == begin
        assert text[begin:].startswith(zlib.decompress(data))
    assert whole(lends, 70_000) == text[70_000:]


def test_a_half_written_line_waits_for_its_end(log):
    lends, text = librarian(log), log.read_bytes()
    with log.open("ab") as file:
        file.write(b"half")
    assert whole(lends) == text
    with log.open("ab") as file:
        file.write(b" a line\n")
    assert whole(lends, len(text)) == b"half a line\n"


def test_a_log_that_ends_before_says_where(log):
    size = log.stat().st_size
    assert librarian(log).part(size + 7) == (size, b"")
    assert librarian(log.with_name("none")).part(0) == (0, b"")


def test_many_readers_cost_no_more_than_some(log):
    lends = librarian(log)
    for begin in range(0, 200_000, 5_000):
        lends.part(begin)
    assert len(lends._places) <= READERS_MAX


@pytest.mark.parametrize(
    ("readers", "caller", "may_read"),
    [
        ((), "eve", False),
        ((), None, False),
        (("ann",), "eve", False),
        (("ann",), None, False),
        (("ann",), "ann", True),
        (("*",), "eve", True),
        (("*",), None, True),
    ],
)
def test_only_who_is_meant_to_reads(log, readers, caller, may_read):
    woken = threading.Event()
    lends = librarian(log, *readers, woken=woken)
    lends.ask(b"route", caller, ReadLog(clock=0, begin=0))
    if may_read:
        assert woken.wait(30)
    (reply,) = lends.orders()
    assert reply.route == b"route"
    assert isinstance(reply.message, LogPart if may_read else Refuse)
    lends.close()


@pytest.mark.parametrize("readers", [("ann",), ("relay",), ("ann", "relay")])
def test_a_log_passes_through_a_neighbor_only_if_both_may_read_it(log, readers):
    woken = threading.Event()
    relay = LogServer(log, "relay", "r", ["ann", "bob"], lambda: None)
    behind = librarian(log, *readers, woken=woken)
    for reader in ("bob", "ann"):
        relay.ask(reader.encode(), reader, ReadLog(clock=0, begin=0, node="a"))
    for order in [*relay.orders()]:
        behind.ask(b"relay", "relay", order.message)
    assert len(readers) == 1 or woken.wait(30)
    for reply in behind.orders():
        relay.pass_back("a", reply.message)
    got = {reply.route: type(reply.message) for reply in relay.orders()}
    assert got == {b"bob": Refuse, b"ann": LogPart if len(readers) == 2 else Refuse}
    behind.close()


OVERLAY = '{"nodes": [{"id": "a"}, {"id": "b"}], "edges": [{"source": "a", "target": "b"}]}'


class Elsewhere:
    """Nodes by address; what they answer can be changed."""

    def __init__(self, folder):
        self.logs = {f"tcp://{node}:1": folder / node / "events.jsonl" for node in "ab"}
        for node, log in zip("ab", self.logs.values(), strict=True):
            log.parent.mkdir()
            log.write_text(f'{{"node":"{node}"}}\n' * 5000)
        self.answers = {address: self._lending(log) for address, log in self.logs.items()}
        self.tells = True

    @staticmethod
    def _lending(log):
        lends = LogServer(log, log.parent.name, "demo", (), lambda: None)

        def say(message):
            assert isinstance(message, ReadLog)
            begin, data = lends.part(message.begin)
            return LogPart(clock=0, node=log.parent.name, run="demo", begin=begin, data=data)

        return say

    @contextmanager
    def conversation(self, address, *_):
        if address not in self.answers:
            raise _nobody(address)
        yield self.answers[address]

    def ask(self, address, *_):
        if not self.tells:
            raise _nobody(address)
        members = tuple(Member(node=where[6], address=where) for where in self.logs)
        return Charter(run="demo", config="nodes = 2\n", overlay=OVERLAY, members=members)


def _nobody(address):
    return TransportError(expected="an answer", got="none", at=address)


@pytest.fixture
def elsewhere(tmp_path, monkeypatch):
    there = tmp_path / "there"
    there.mkdir()
    nodes = Elsewhere(there)
    monkeypatch.setattr(module, "conversation", nodes.conversation)
    monkeypatch.setattr("p2pgan.daemon.joining.ask", nodes.ask)
    return nodes


def copied(out, *addresses, told=None):
    """The logs in a copy, by node."""
    lines = [] if told is None else told
    directory = Mirror(addresses or ["tcp://a:1"], None, lines.append).copy(out)
    return {path.parent.name: path.read_text() for path in directory.event_files()}


def test_one_member_leads_to_all(elsewhere, tmp_path):
    found = copied(tmp_path / "copy")
    assert found == {log.parent.name: log.read_text() for log in elsewhere.logs.values()}
    assert (tmp_path / "copy" / "overlay.json").read_text() == OVERLAY
    assert 'name = "demo"' in (tmp_path / "copy" / "run.toml").read_text()


def test_a_copy_goes_on_where_it_ended(elsewhere, tmp_path):
    copied(tmp_path / "copy")
    with elsewhere.logs["tcp://b:1"].open("a") as file:
        file.write("more\n")
    assert copied(tmp_path / "copy")["b"] == elsewhere.logs["tcp://b:1"].read_text()


def test_without_a_word_of_the_others_those_named_are_copied(elsewhere, tmp_path):
    elsewhere.tells = False
    assert copied(tmp_path / "one").keys() == {"a"}
    assert copied(tmp_path / "both", *elsewhere.logs).keys() == {"a", "b"}


def test_who_is_not_there_is_told_of_unless_it_was_named(elsewhere, tmp_path):
    del elsewhere.answers["tcp://b:1"]
    told = []
    assert copied(tmp_path / "copy", told=told).keys() == {"a"}
    assert len(told) == 1
    with pytest.raises(TransportError):
        copied(tmp_path / "other", *elsewhere.logs)


def test_a_folder_with_other_things_is_left_alone(elsewhere, tmp_path):
    """A node of this machine may write there."""
    with pytest.raises(RecordError, match="holds other files"):
        copied(tmp_path / "there")


def part(**fields):
    said = {"clock": 0, "node": "a", "run": "demo", "begin": 0, "data": b""}
    return LogPart(**(said | fields))


@pytest.mark.parametrize(
    "answer",
    [
        Refuse(clock=0, node="a", code="log", text="lends it to others only"),
        part(data=b"no zlib"),
        part(data=zlib.compress(b"x" * 10**8)),
        part(data=zlib.compress(b"cut")[:-3]),
        part(node="../../x", data=zlib.compress(b"x")),
    ],
    ids=["refusal", "rubbish", "bomb", "cut", "path"],
)
def test_a_member_may_say_anything(elsewhere, tmp_path, answer):
    elsewhere.answers["tcp://a:1"] = lambda _: answer
    with pytest.raises((RemoteProtocolError, RecordError)):
        copied(tmp_path / "copy")
    assert not list(tmp_path.glob("copy/nodes/*/events.jsonl"))
    assert not (tmp_path / "x").exists()


def test_a_member_speaks_for_itself_alone(elsewhere, tmp_path):
    lines = zlib.compress(b"made up")
    elsewhere.answers["tcp://b:1"] = lambda _: part(node="a", data=lines)
    told = []
    assert copied(tmp_path / "copy", told=told)["a"] == elsewhere.logs["tcp://a:1"].read_text()
    assert "claims to be `a`" in told[0]


def test_who_is_read_twice_at_a_time_is_copied_once(elsewhere, tmp_path):
    """By another name of its machine, say, or by another process."""
    alone, is_nested = elsewhere.answers["tcp://a:1"], False

    def say(message):
        nonlocal is_nested
        answer = alone(message)
        if not is_nested and (tmp_path / "copy" / "nodes").exists():
            is_nested = True
            copied(tmp_path / "copy")
        return answer

    elsewhere.answers["tcp://a:1"] = say
    assert copied(tmp_path / "copy")["a"] == elsewhere.logs["tcp://a:1"].read_text()
    assert is_nested


def test_a_log_that_began_anew_is_no_continuation(elsewhere, tmp_path):
    copied(tmp_path / "copy")
    elsewhere.logs["tcp://a:1"].write_text("{}\n")
    elsewhere.answers["tcp://a:1"] = elsewhere._lending(elsewhere.logs["tcp://a:1"])
    with pytest.raises(RemoteProtocolError, match="shorter"):
        copied(tmp_path / "copy")


def test_a_longer_log_that_began_anew_is_no_continuation_either(elsewhere, tmp_path):
    before = copied(tmp_path / "copy")["a"]
    elsewhere.logs["tcp://a:1"].write_text("{}\n" * len(before))
    elsewhere.answers["tcp://a:1"] = elsewhere._lending(elsewhere.logs["tcp://a:1"])
    with pytest.raises(RemoteProtocolError, match="begins otherwise"):
        copied(tmp_path / "copy")
    assert (tmp_path / "copy/nodes/a/events.jsonl").read_text() == before


def group_file(path, *earlier, b="tcp://b:1"):
    graph = {"name": "g", "group_history": {"editions": earlier}} if earlier else {"name": "g"}
    nodes = [{"id": "a", "address": "tcp://a:1"}, {"id": "b", "address": b}]
    edges = [{"source": "a", "target": "b"}]
    path.write_text(json.dumps({"graph": graph, "nodes": nodes, "edges": edges}))
    return str(path)


def test_a_copy_holds_one_edition(elsewhere, tmp_path):
    fetch = ["logs", "fetch", "--out", str(tmp_path / "copy"), "--overlay"]
    assert CliRunner().invoke(app, [*fetch, group_file(tmp_path / "1.json")]).exit_code == 0
    later = Mirror([], None, print, read(Path(group_file(tmp_path / "2.json", "1-a-b"))))
    with pytest.raises(RecordError, match="logs of edition 2 to those of edition 1"):
        later.copy(tmp_path / "copy")


def test_a_fetch_that_lacks_a_log_says_so_and_what_to_do(elsewhere, tmp_path):
    own, refusal = elsewhere.answers["tcp://a:1"], Refuse(clock=0, node="b", code="log", text="no")
    elsewhere.answers["tcp://a:1"] = lambda asked: refusal if asked.node else own(asked)
    group = group_file(tmp_path / "group.json", b="tcp://b.dials-out.invalid:1")
    fetch = ["logs", "fetch", "--out", str(tmp_path / "copy"), "--overlay", group]
    result = CliRunner().invoke(app, fetch)
    assert result.exit_code == 3
    assert "list both you and that node" in " ".join(result.stderr.split())


@pytest.mark.slow
def test_a_reader_of_logs_does_not_import_pytorch():
    code = "import sys, p2pgan.daemon.remote_logs, p2pgan.daemon.log_server; "
    code += "assert 'torch' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)
