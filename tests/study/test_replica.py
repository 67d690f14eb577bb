"""Two or three sites level their copies of a study."""

import random

import msgspec
import pytest
import torch

from p2pgan.compression.formats import words
from p2pgan.errors import ConfigError, RecordError, RemoteProtocolError
from p2pgan.study import _decisions
from p2pgan.study.agreement import Vote
from p2pgan.study.replica import PRESENT_S, Letter, Replica, Result, Status
from p2pgan.study.signing import decoded, digest_of
from tests.study.world import CODEC, VALUES, Site, call, founded, signer


@pytest.fixture
def sites():
    return [Site(name, founded()) for name in "abc"]


def test_a_study_says_for_whom_it_waits(sites):
    a, b, c = sites
    assert a.replica.obstacle(0) == "waiting for `b` and `c` before the study begins"
    assert "`b` and 1 more site" in Site("a", founded("ab", sites=3)).replica.obstacle(0)
    call(b, a)
    call(c, a)
    assert a.replica.obstacle(0) == ""
    assert c.replica.obstacle(0) == "fetching the current generator"
    call(c, a)
    assert c.replica.obstacle(0) == ""


def test_a_site_without_partners_pauses(sites):
    a, b, _ = sites
    call(b, a, times=2)
    b.replica.contribute(torch.ones(VALUES), 1)
    assert b.replica.obstacle(1) == ""
    assert b.replica.obstacle(PRESENT_S + 1).startswith("paused")


@pytest.mark.always
@pytest.mark.parametrize("rounds", [1, 3, 9])
def test_changes_that_are_passed_on_add_up_to_the_same_bits(sites, rounds):
    a, b, c = sites
    total, rng = torch.ones(VALUES, dtype=torch.float64), torch.Generator().manual_seed(rounds)
    for _ in range(2):
        for site in [b, c] * rounds:
            change = torch.randn(VALUES, generator=rng)
            total += CODEC.from_bytes(CODEC.to_bytes(change))
            site.replica.contribute(change, 2)
        for caller in (b, c, b):
            call(caller, a, times=4)
    assert b.replica.iterations() == {"a": 0, "b": 4 * rounds, "c": 4 * rounds}
    assert len({site.replica.networks().numpy().tobytes() for site in sites}) == 1
    torch.testing.assert_close(a.replica.networks(), total.float())


def test_a_member_cannot_alter_what_it_passes_on(sites):
    a, b, c = sites
    call(b, a, times=2)
    b.replica.contributions["a"].sum_P[0] += 1
    call(c, b, times=2)
    assert "a" not in c.replica.contributions
    assert "do not match their signed checksum" in c.said[-1]
    call(c, a, times=2)
    assert c.replica.networks().tolist() == [1] * VALUES


def test_a_diverged_site_sends_nothing(sites):
    a = sites[0]
    with pytest.raises(ConfigError, match="diverged"):
        a.replica.contribute(torch.full((VALUES,), torch.inf), 1)
    assert a.replica.networks().tolist() == [1] * VALUES


def test_damaged_letters_change_no_contribution(sites):
    a, b, c = sites
    call(b, a, times=2)
    b.replica.contribute(torch.ones(VALUES), 1)
    call(b, a)
    data, rng = msgspec.msgpack.encode(b.replica.letter("a", 0)), random.Random(0)
    for _ in range(300):
        damaged = bytearray(data)
        damaged[rng.randrange(len(data))] = rng.randrange(256)
        try:
            letter = decoded(bytes(damaged), Letter, "b")
        except RemoteProtocolError:
            continue
        c.replica.answer("b", letter, 0)
    assert torch.equal(c.replica.contributions["b"].sum_P, b.replica.contributions["b"].sum_P)
    assert c.members.current == ["a", "b", "c"]


def test_the_time_of_training_adds_up_over_restarts():
    a = Site("a", founded("ab", limit_s=60))
    a.replica.contribute(torch.ones(VALUES), 1, spent_s=40)
    assert not a.replica.is_out_of_time
    a.boot(1000)
    a.replica.contribute(torch.ones(VALUES), 1, spent_s=20)
    assert a.replica.is_out_of_time


def live(sites, start_s):
    for now_s in range(start_s, start_s + 60, 5):
        for site in sites:
            site.tick(now_s)
        for site in sites[1:]:
            call(site, sites[0], now_s, times=2)


def with_a_result_that_the_founder_only_hears_of(sites):
    """Lets `b` and `c` finish without `a`, which then gets the proof but not the weights."""
    a, b, c = sites
    live(sites, 0)
    for site in sites:
        site.replica.contribute(torch.ones(VALUES), 1)
    live(sites, 60)
    for site in (b, c):
        site.replica.declare(is_done=True)
    for start_s in (120, 180, 240):
        live([b, c], start_s)
    a.replica.read("b", b.replica.letter("a", 300), 300)
    assert b.replica.result is not None
    assert a.replica.lacks_result
    assert "fetching its result" in a.replica.obstacle(300)


def test_an_end_that_comes_too_late_does_not_end_the_next_extension(sites):
    a, b, _ = sites
    with_a_result_that_the_founder_only_hears_of(sites)
    a.replica.end(300)
    live(sites, 300)
    assert a.replica.result == b.replica.result
    a.members.order(signer("a"), "extend", 1, iterations=9)
    live(sites, 360)
    assert [(site.replica.result, site.replica.obstacle(415)) for site in sites] == [(None, "")] * 3


def test_an_extension_asks_the_same_of_old_and_new_sites(sites):
    a, b, _ = sites
    a.replica.declare(trained_s=500)
    with_a_result_that_the_founder_only_hears_of(sites)
    live(sites, 300)
    a.members.order(signer("a"), "extend", 1, iterations=9, earlier={"a": 50, "b": 20}, limit_s=60)
    live(sites, 360)
    assert [b.members._goal(site, 50) for site in ("a", "b", "new")] == [59, 29, 9]
    assert not a.replica.is_out_of_time
    a.replica.contribute(torch.ones(VALUES), 1, spent_s=60)
    assert a.replica.is_out_of_time


def test_a_steward_can_end_a_study_whose_result_was_lost_with_its_holders(sites):
    a = sites[0]
    with_a_result_that_the_founder_only_hears_of(sites)
    a.replica.end(400)
    live([a], 400)
    assert a.replica.result is not None
    assert a.replica.decisions.forced_by
    live(sites, 460)
    assert all(site.replica.result == a.replica.result for site in sites)


def test_a_leader_that_keeps_changing_the_voters_cannot_fill_the_others(sites, monkeypatch):
    a, b, _ = sites
    monkeypatch.setattr(_decisions, "_LISTS_MAX", 3)
    live(sites, 0)

    def reordered(*_):
        first, *others = a.replica.decisions.voters
        return first, *reversed(others)

    a.replica.decisions.next_voters = reordered
    live(sites, 60)
    assert len(b.replica.decisions.proofs) == 3


def test_a_restored_site_does_not_train_its_time_again():
    a, b, backup = (Site(name, founded("ab", limit_s=60)) for name in "abb")
    b.replica.contribute(torch.ones(VALUES), 1, spent_s=60)
    call(b, a)
    call(backup, a)
    assert backup.replica.is_out_of_time


@pytest.fixture
def founder():
    return Site("a", founded()).replica


def test_a_change_that_cannot_be_saved_is_neither_kept_nor_signed():
    def save():
        if replica.round_of("a") > 0:
            raise RecordError(message="no room", at="disk")

    replica = Replica(founded("ab"), signer("a"), CODEC, save, print)
    replica.contribute(torch.ones(VALUES), 1, is_exact=True)
    before = replica.status, replica.signed["a"], replica.contributions["a"]
    with pytest.raises(RecordError):
        replica.contribute(torch.ones(VALUES), 1)
    assert (replica.status, replica.signed["a"], replica.contributions["a"]) == before


def test_weights_are_asked_of_one_site_at_a_time_until_it_hangs_up_or_is_overdue(founder):
    for peer in "bc":
        founder.read(peer, Letter(rounds={"b": 1, "c": 5}), 0)
    assert [founder.letter(peer, 0).wants for peer in "bcc"] == [{"c": -1}, {"b": -1}, {}]
    founder.hang_up("b")
    assert [founder.letter("c", 1).wants for _ in range(2)] == [{"c": -1}, {}]
    assert [founder.letter("b", now_s).wants for now_s in (59, 60)] == [{}, {"b": -1}]


@pytest.mark.parametrize(
    ("rounds", "now_s", "is_behind"),
    [
        ({"b": 2}, 0, False),
        ({"b": 3}, 0, True),
        ({"b": 3}, PRESENT_S, False),
        ({"a": 1}, 0, True),
        ({"c": 0}, 0, True),
        ({"stranger": 9}, 0, False),
    ],
)
def test_a_site_may_lag_two_rounds_but_not_behind_itself_or_a_first_change(
    founder, rounds, now_s, is_behind
):
    founder.contributions["b"] = founder.contributions["a"]
    founder.read("b", Letter(rounds=rounds), 0)
    assert founder.is_behind(now_s) == is_behind


def test_a_site_that_never_delivers_its_offer_holds_nobody_up_after_three_requests(founder):
    behind = []
    for _ in range(4):
        founder.answer("b", Letter(rounds={"b": 5}), 0)
        behind.append(founder.is_behind(0))
    assert behind == [True, True, True, False]


def test_an_older_or_repeated_status_is_no_sign_of_life(founder):
    old, new = (signer("b").sign(Status(version=(1, n)), founder.members.study) for n in (1, 2))
    founder.take_status(new, 0)
    for signed in (old, new):
        founder.take_status(signed, 10)
    assert founder.statuses["b"].version == (1, 2)
    assert [founder.present(now_s) for now_s in (PRESENT_S - 1, PRESENT_S)] == [["a", "b"], ["a"]]


def test_only_a_result_that_was_voted_for_and_has_sound_weights_is_kept(founder):
    for values, is_voted, refusal in (
        (torch.ones(VALUES), False, ""),
        (torch.ones(VALUES - 1), True, "wrong size"),
        (torch.full((VALUES,), torch.nan), True, "bad values"),
        (torch.ones(VALUES), True, ""),
    ):
        data = msgspec.msgpack.encode(Result(words(values), {}))
        founder.statuses["b"] = Status(vote=Vote(value=digest_of(data) if is_voted else ""))
        assert refusal in founder.read("b", Letter(result=data), 0)
        assert (digest_of(data) in founder.results) == (is_voted and not refusal)


def test_a_site_that_is_done_is_awaited_until_its_last_change_has_come(founder):
    founder.contributions["b"], training = founder.contributions["a"], []
    for is_done, round_ in ((False, 0), (True, 1), (True, 0)):
        founder.statuses["b"] = Status(is_done=is_done, round=round_)
        training.append(founder.is_training("b"))
    assert training == [True, True, False]
