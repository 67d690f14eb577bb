"""What a node says of neighbors that it has trained without."""

import json
from pathlib import Path

import pytest

from p2pgan.record.absences import Absences, is_majority, missing_from
from p2pgan.record.problems import warnings_of
from p2pgan.record.schema import PeerJoined, PeerLost, RoundFinished, VectorReceived
from tests.daemon.forked import node_start
from tests.docs.terminal import done, wait_until
from tests.ports import free_ports
from tests.sites import write_sites


def is_spoiled_by(found):
    return any(one.code in ("absent", "left_early") for one in found.problems())


def warnings(found):
    return warnings_of(one for one in found.problems() if one.code != "died")


def absences(*, lost_at=None, heard=0, is_back=False):
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    fields = {"exchange": "1", "nets": ("G",), "bytes": 4}
    found.add(VectorReceived(peer="b", round=heard, **fields))
    for round_ in range(1, 101):
        found.add(RoundFinished(round=round_, iterations=round_))
        if round_ == lost_at:
            found.add(PeerLost(peer="b", reason="left"))
    if is_back:
        found.add(PeerJoined(peer="b"))
    return found


def test_a_neighbor_that_never_came_spoils_the_result():
    found = Absences(["b", "c"])
    found.add(PeerJoined(peer="b"))
    assert is_spoiled_by(found)
    assert [line[:19] for line in warnings(found)] == ["`c` never took part"]


@pytest.mark.parametrize("has_sent", [True, False])
def test_a_failed_neighbor_spoils_the_result_at_once_only_if_it_has_sent_nothing(has_sent):
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    if has_sent:
        found.add(VectorReceived(peer="b", round=1, exchange="1", nets=("G",), bytes=4))
    found.add(PeerLost(peer="b", reason="silent"))
    assert is_spoiled_by(found) != has_sent


@pytest.mark.parametrize(
    ("story", "is_warned", "is_spoiled"),
    [
        ({}, False, False),
        ({"lost_at": 90, "heard": 90}, False, False),
        ({"lost_at": 75, "heard": 75}, True, False),
        ({"lost_at": 60, "heard": 60}, True, True),
        ({"lost_at": 60, "heard": 100}, True, False),
        ({"lost_at": 60, "heard": 60, "is_back": True}, True, False),
    ],
)
def test_a_neighbor_that_left(story, is_warned, is_spoiled):
    found = absences(**story)
    assert (bool(warnings(found)), is_spoiled_by(found)) == (is_warned, is_spoiled)


@pytest.mark.slow
def test_a_late_site_fetches_networks_and_does_not_resume_alone(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_sites(tmp_path, count=40)
    ports = free_ports(2)
    hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
    done(f"overlay new complete --hosts {hosts} --out two.json")

    def start(node, more, wait_s=2):
        common = f"--id {node} --data {'ab'[node]} --out run{node} --set daemon.wait_s={wait_s}"
        return node_start(*f"{common} {more}".split())

    def rounds(node):
        log = Path(f"run{node}/nodes/{node}/events.jsonl")
        lines = log.read_text().split("\n")[:-1] if log.exists() else []
        return [json.loads(line)["iterations"] for line in lines if '"round_finished"' in line]

    settings = "--overlay two.json --model mlp-digits -i 1000000 --exchange-every 10"
    with start(0, settings) as early:
        wait_until(lambda: len(rounds(0)) > 10, early)
        with start(1, settings, 10) as late:
            wait_until(lambda: len(rounds(1)) > 10, early, late)
            late.terminate()
            assert late.wait() == 0, late.output
    made = rounds(1)
    assert made[0] > 100
    with start(1, "--resume") as alone:
        assert alone.wait() == 1
    assert "daemon.wait_s=0" in alone.output
    assert rounds(1) == made


@pytest.mark.parametrize("step", [1, 3, 10])
def test_skipped_round_numbers_do_not_hide_an_absence(step):
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    for count in range(1, 41):
        found.add(RoundFinished(round=count * step, iterations=count))
        if count == 20:
            found.add(PeerLost(peer="b", reason="left"))
    assert is_spoiled_by(found)
    assert "absent in 20 of 40 rounds" in warnings(found)[0]


@pytest.mark.always
def test_a_neighbor_that_has_failed_and_come_back_does_not_spoil_the_result():
    found = Absences(["b"])
    for body in (PeerJoined(peer="b"), PeerLost(peer="b", reason="timeout")):
        found.add(body)
    assert is_spoiled_by(found)
    found.add(PeerJoined(peer="b"))
    assert not is_spoiled_by(found)


@pytest.mark.parametrize(
    ("reason", "rounds", "is_warned"),
    [("left", 5, False), ("left", 6, True), ("detached", 6, False)],
)
def test_five_rounds_without_a_neighbor_and_a_detached_one_are_no_absence(
    reason, rounds, is_warned
):
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    found.add(PeerLost(peer="b", reason=reason))
    for number in range(1, rounds + 1):
        found.add(RoundFinished(round=number, iterations=number))
    assert bool(warnings(found)) == is_spoiled_by(found) == is_warned


def test_a_distant_node_that_dies_is_not_said_to_have_taken_no_part():
    """On a chain, its networks arrive through the neighbor, and only its death is told directly."""
    found = Absences(["b"])
    found.add(PeerJoined(peer="b"))
    for number in range(1, 41):
        found.add(RoundFinished(round=number, iterations=number))
        if number == 9:
            found.add(PeerLost(peer="far", reason="silent"))
    assert [problem.code for problem in found.problems()] == ["died", "left_early"]
    assert warnings(found)[0].startswith("`far` was absent in 31 of 40 rounds")


@pytest.mark.parametrize("members", range(1, 9))
def test_of_two_sides_only_the_larger_has_a_majority(members):
    for side in range(members + 1):
        assert is_majority(side, members) == (side > members - side)


def test_no_report_counts_against_a_share_and_a_holder_is_missing_only_if_left_out():
    reports = {"a": "left_out", "b": "left_out", "c": "absent", "d": "absent"}
    assert missing_from({"a"}, reports, holders={"b", "c"}) == {"b": "left_out", "d": "absent"}
