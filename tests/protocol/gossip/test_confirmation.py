"""One node's part in confirming the result: when it votes, whom it counts, and what it fetches."""

import zlib

import pytest

from p2pgan.protocol.checkpoints import Vote
from p2pgan.protocol.gossip.confirmation import Confirmation
from p2pgan.protocol.messages import Confirm, Member
from p2pgan.protocol.settings import LastStepSettings
from p2pgan.record.schema import SiteChecked
from tests.protocol.cores import Node, arrival_from

OURS, THEIRS = "aa", "bb"
BEGAN_S, WAIT_S = 1000.0, 20.0


def vote_of(holders, *, is_fetched=False, missing=()):
    return Vote(length=(1000, 0.0), holders=[*holders], is_fetched=is_fetched, missing=missing)


LINGER_S = 4.0


class Voting(Node):
    """A node with the neighbors `B` and `C`, after a last step of so many `participants`."""

    def __init__(self, participants=4, members="ABCD", *, saved=OURS, vote=None, result="same"):
        super().__init__("BC")
        around, self.members = dict.fromkeys(members, frozenset()), members
        step = LastStepSettings(
            name="average",
            bundles=(),
            around=around,
            rounds=1,
            result_bytes=20,
            wait_s=WAIT_S,
            result=result,
        )
        self.votes = Confirmation(self.core, step, self.neighborhood, self.exchanges, ())
        self.core.now = BEGAN_S
        if vote is None:
            self.votes.concluded(participants)
        else:
            self.votes.recall(vote)
        self.votes.begin(saved)

    def hear(self, peer, state="voted", holders="", *, answers=True, **fields):
        bits = sum(1 << self.members.index(node) for node in holders or peer)
        usual = {
            "clock": self.core.tick(),
            "fingerprint": OURS,
            "roster": zlib.crc32("\n".join(self.members).encode()),
        }
        message = Confirm(state=state, holders=bits.to_bytes(2, "little"), **usual | fields)
        self.votes.hear(peer, message, answers=answers)

    def advance(self, after_s=None):
        self.core.now = self.core.now if after_s is None else BEGAN_S + after_s
        action = self.votes.advance(round=9)
        if action == "save" and self.votes.is_sure:
            self.votes.begin(OURS)
            return self.votes.advance(round=9)
        return action

    def word(self):
        """Returns what the node answers when it is asked."""
        self.advance()
        self.hear("B", clock=0, state="busy", asks=True)
        return self.said("B")[-1]

    def record(self):
        self.votes.record()
        return self.logged("confirmed")[-1]


@pytest.mark.parametrize(
    ("choices", "state", "fingerprint", "holders"),
    [
        ({"participants": 3}, "voted", OURS, b"\1"),
        ({"participants": 2}, "wants", OURS, b"\0"),
        ({"result": "near"}, "voted", "", b"\1"),
        ({"result": "first"}, "ready", OURS, b"\1"),
        ({"result": "first", "participants": 2}, "wants", OURS, b"\0"),
        ({"members": "01234567A", "participants": 9}, "voted", OURS, b"\0\1"),
    ],
)
def test_a_node_votes_only_for_the_saved_result_of_a_majority(choices, state, fingerprint, holders):
    node = Voting(**choices)
    assert node.advance() == "wait"
    (told,) = node.said("B")
    assert (told.state, told.fingerprint, told.holders) == (state, fingerprint, holders)


@pytest.mark.parametrize(
    ("heard", "holders"),
    [
        ({"holders": "BD"}, "ABD"),
        ({"holders": "BCD", "state": "sure"}, "ABCD"),
        ({"holders": "BD", "roster": 1}, "AB"),
        ({"holders": "BD", "fingerprint": THEIRS}, "A"),
        ({"holders": "BD", "state": "ready"}, "A"),
        ({"holders": "BD", "state": "wants", "roster": 1}, "A"),
    ],
)
def test_only_votes_for_the_same_generator_count_and_more_than_half_decide(heard, holders):
    node = Voting()
    node.hear("B", **heard)
    assert node.word().state == ("sure" if len(holders) > 2 else "voted")
    counts = {"holders": len(holders), "members": 4}
    assert node.record() == {"fingerprint": OURS, "nodes": [*holders], **counts}


def test_votes_of_nodes_outside_the_run_are_not_counted():
    node = Voting()
    roster = node.word().roster
    node.members += "EFG"
    node.hear("B", holders="BEFG", roster=roster)
    assert node.word().holders == b"\3"
    assert sorted(node.votes.waits_for()) == ["C", "D"]


@pytest.mark.parametrize(("state", "members"), [("alive", 5), ("suspect", 5), ("dead", 4)])
def test_a_newcomer_is_a_member_while_it_lives(state, members):
    node = Voting()
    node.votes.rows = lambda: [Member(node="0", boot="boot", address="", state=state)]
    node.hear("B", missing=(("0", "left_out"), ("stranger", "died")))
    node.advance()
    assert (node.record()["members"], node.votes.holders) == (members, ["A", "B"])
    assert node.votes.missing == (("0", "left_out"),)


@pytest.mark.parametrize(
    ("last", "result", "stays"),
    [
        ({"state": "sure"}, "same", False),
        ({"state": "voted"}, "same", True),
        ({"state": "busy"}, "same", True),
        ({"state": "voted", "fingerprint": THEIRS}, "same", False),
        ({"state": "voted", "fingerprint": THEIRS}, "first", True),
        ({"state": "sure", "fingerprint": THEIRS}, "first", False),
    ],
)
def test_a_node_that_is_sure_stays_while_a_neighbor_can_learn_from_it(last, result, stays):
    node = Voting(vote=vote_of("ABD"), result=result)
    node.hear("B", "sure")
    node.hear("C", **last)
    node.advance()
    assert (node.advance(LINGER_S) == "wait", node.votes.waits_for()) == (stays, ["C"] * stays)
    assert node.advance(WAIT_S) == "end"


@pytest.mark.parametrize(("known", "stays"), [("BCD", True), ("ABC", False)])
def test_it_stays_while_its_vote_is_queued_behind_networks(known, stays):
    node = Voting()
    node.exchanges.send("B", ("G",), round=9)
    for peer in "BC":
        node.hear(peer, "sure", known)
    node.advance()
    assert (node.advance(LINGER_S) == "wait") == stays


def test_an_unsure_node_waits_while_some_node_is_on_its_way_to_a_vote():
    node = Voting()
    node.advance(15)
    node.hear("B", idle_s=5.0)
    assert node.advance(10 + WAIT_S - 0.5) == "wait"
    assert node.said("C")[-1].idle_s == WAIT_S - 0.5
    assert node.advance(10 + WAIT_S) == "end"


def test_a_neighbor_that_stays_busy_is_given_up_in_the_end():
    node = Voting()
    for after_s, next_step in [(30 * WAIT_S - 1, "wait"), (30 * WAIT_S, "end")]:
        node.core.now = BEGAN_S + after_s
        node.hear("B", "busy")
        assert node.advance() == next_step


@pytest.mark.parametrize(
    ("choices", "next_step"),
    [({"participants": 1}, "end"), ({}, "wait"), ({"result": "first"}, "wait")],
)
def test_without_neighbors_only_a_node_with_a_possible_result_waits(choices, next_step):
    node = Voting(**choices)
    for peer in "BC":
        node.disconnect(peer)
    assert node.advance() == next_step


def test_a_node_without_a_vote_fetches_the_result_once_with_its_list_of_missing_nodes():
    node, came = Voting(participants=1), arrival_from("C", "result")
    node.hear("B", fingerprint="cc")
    assert node.word().source == "B"
    node.hear("C", "sure", "BCD", fingerprint=THEIRS, missing=(("A", "died"),))
    assert (node.word().state, node.votes.waits_for()) == ("wants", ["C"])
    node.hear("B", "sure", fingerprint=THEIRS)
    assert node.word().source == "C", "it keeps a source that is as good"
    assert [node.votes.unwanted(one) for one in (arrival_from("B"), came)] == ["not_asked", ""]
    node.votes.take(came)
    assert (node.votes.arrival, node.votes.held_bytes()) == (came, 12)
    assert node.votes.unwanted(came) == "not_asked"
    node.votes.adopted(round=9)
    (mixed,) = node.logged("vector_mixed")
    assert (mixed["weight"], node.votes.held_bytes()) == (1.0, 0)
    node.votes.begin(THEIRS)
    assert node.advance() == "end"
    record = node.record()
    assert (record["holders"], record["is_fetched"], record["missing"]) == (4, True, {"A": "died"})


def test_a_generator_that_cannot_be_adopted_is_accounted_for():
    node = Voting(participants=1)
    node.votes.take(arrival_from("B", "result"))
    node.votes.let_go("finished")
    assert [one["reason"] for one in node.logged("vector_dropped")] == ["finished"]
    assert node.votes.held_bytes() == 0


def test_a_node_that_holds_its_neighbor_s_generator_votes_without_fetching():
    node = Voting(participants=1)
    node.hear("B")
    assert (node.advance(), node.votes.has_vote, node.votes.is_fetched) == ("save", True, False)
    node.core.now += 3
    node.hear("B", asks=True, idle_s=9.0)
    (told,) = node.said("B")
    assert (told.state, told.idle_s) == ("busy", 0), "its vote counts only once it is saved"


@pytest.mark.parametrize(
    ("holders", "is_again", "theirs", "source"),
    [
        ("A", True, "sure", "B"),
        ("A", False, "sure", ""),
        ("A", True, "voted", ""),
        ("ACD", True, "sure", ""),
    ],
)
def test_a_vote_yields_only_to_the_result_after_a_restart(holders, is_again, theirs, source):
    node = Voting(vote=vote_of(holders))
    node.votes.is_again = is_again
    node.hear("B", theirs, fingerprint=THEIRS)
    assert (node.word().source, node.word().state == "wants") == (source, bool(source))


@pytest.mark.parametrize(
    ("holders", "is_fetched", "is_final"),
    [("AB", False, False), ("AB", True, True), ("ABC", False, True)],
)
def test_the_missing_nodes_of_a_result_are_final(holders, is_fetched, is_final):
    vote = vote_of(holders, is_fetched=is_fetched, missing=(("D", "died"),))
    node = Voting(vote=vote)
    node.hear("B", missing=(("C", "left_out"),))
    assert {*dict(node.word().missing)} == ({"D"} if is_final else {"C", "D"})


@pytest.mark.parametrize(
    ("members", "ready", "after_s", "votes"),
    [
        ("ABCD", "BCD", 0, True),
        ("ABCD", "BC", WAIT_S / 2 - 0.1, False),
        ("ABCD", "BC", WAIT_S / 2, True),
        ("ABCD", "B", WAIT_S / 2, False),
        ("0ABC", "0BC", WAIT_S / 2, False),
    ],
)
def test_of_a_ready_majority_only_the_first_votes_for_its_own(members, ready, after_s, votes):
    node = Voting(members=members, result="first")
    node.hear("B", "ready", ready, fingerprint=THEIRS)
    assert (node.advance(after_s) == "save") == votes
    assert node.record()["holders"] == 0


def test_a_generator_is_sent_six_times_at_most_and_only_to_a_neighbor_that_asks():
    node, sent = Voting(), []
    for turn in range(8):
        node.core.now = BEGAN_S + 70 * turn
        node.hear("B", "wants", source="A")
        node.hear("C", "wants", source="B")
        assert [node.advance(), node.advance()] == ["wait", "wait"]
        sent += [(one.peer, one.nets, one.purpose, one.round) for one in node.sent()]
    assert sent == [("B", ("G",), "result", 9)] * 6
    node.votes.welcomed("B")
    node.advance()
    assert node.sent() == []
    node.hear("B", "wants", source="A", clock=1)
    node.advance()
    assert len(node.sent()) == 1, "a neighbor that has restarted begins anew"


def test_neighbors_hear_of_a_new_state_at_once_and_of_more_votes_once_in_a_round():
    node = Voting()
    for after_s, voters, told in [
        (0.0, "A", [("voted", True)]),
        (0.4, "B", []),
        (0.5, "B", [("voted", False)]),
        (0.6, "BC", [("sure", False)]),
        (1.9, "BC", []),
        (2.0, "BC", [("sure", True)]),
    ]:
        node.hear("B", holders=voters)
        node.advance(after_s)
        assert [(one.state, one.asks) for one in node.said("C")] == told


@pytest.mark.parametrize("answers", [True, False])
def test_questions_and_reports_get_one_answer_unless_the_node_is_held_up(answers):
    node = Voting()
    node.hear("B", asks=True, answers=answers)
    assert [one.asks for one in node.said("B")] == [False] * answers
    for _ in range(2):
        node.hear("B", missing=(("D", "died"),), answers=answers)
    assert [(one.missing, one.asks) for one in node.said("C")] == [
        ((("D", "died"),), False)
    ] * answers


@pytest.mark.parametrize("result", ["same", "first"])
def test_a_node_that_cannot_save_tries_again_and_then_goes_on_without_a_vote(result):
    node = Voting(saved=None, result=result)
    assert (node.advance(1.0), node.advance(2.0), node.word().state) == ("wait", "save", "busy")
    node.advance(WAIT_S)
    node.votes.begin(None)
    told = node.word()
    assert (told.state, told.fingerprint, told.holders) == ("wants", "", b"\0")


def test_a_node_saves_before_it_says_that_it_is_sure_and_ends_once_it_knows_of_all():
    node = Voting()
    node.hear("B", holders="BC")
    assert (node.votes.advance(round=9), node.said("B")) == ("save", [])
    assert node.votes.saved((1, 1.0)).holders == [*"ABC"]
    node.votes.begin(None)
    assert node.advance() == "wait"
    assert node.said("B")[-1].state == "sure", "its vote is saved already"
    for peer in "BC":
        node.hear(peer, "sure", "ABCD")
    assert (node.advance(), node.said("B")[-1].holders) == ("end", b"\x0f")


def checking():
    node = Voting()
    node.votes.verdicts.begin(OURS, [SiteChecked(site="A", outcome="no leak found")])
    return node


def test_a_pass_counts_only_for_the_same_generator_and_a_leak_for_any():
    node = checking()
    node.hear("B", passes=bytes([0, 1, 0, 99]))
    node.hear("C", fingerprint=THEIRS, passes=bytes([0, 0, 2, 2]), leaks=("D",))
    assert (node.word().passes, node.word().leaks) == (bytes([2, 1, 0, 0]), ("D",))
    assert [one["site"] for one in node.logged("site_checked")] == [*"ABD"]


def test_a_neighbor_cannot_fill_a_node_with_names():
    node = checking()
    for number in range(20):
        node.hear("B", leaks=(f"site {number}",))
        node.advance()
    assert len(node.logged("site_checked")) == 1 + 3


def test_a_sure_node_waits_for_the_verdict_of_a_far_site_that_is_still_busy():
    def action(node, idle_s):
        for after_s in (0, 2 * LINGER_S):
            node.core.now = BEGAN_S + after_s
            for peer in "BC":
                node.hear(peer, "sure", "ABC", idle_s=idle_s)
            found = node.advance(after_s)
        return found

    assert (action(checking(), 1.0), action(Voting(), 1.0)) == ("wait", "end")
