"""A node that meets partners: when it waits, what it sends, and how much an arrival counts."""

import pytest

from p2pgan.mixing.averaging import BySamples
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.shared_work import ROUND
from p2pgan.protocol.messages import Speed
from tests.protocol.cores import arrival_from
from tests.protocol.gossip.nodes import Paired


def test_networks_are_sent_when_both_are_ready_and_the_round_waits_for_the_return():
    node = Paired()
    node.pairs.trained(10)
    node.seek(1)
    assert (node.offers(), node.sent(), node.pairs.waits_for()) == ([("ready", 1)], [], ["B"])
    node.offer(1)
    (order,) = node.sent()
    assert (order.peer, order.number, order.weight, order.keep) == ("B", ROUND, 1.0, True)
    assert node.pairs.is_waiting
    came = node.receive(1, number=ROUND)
    assert not node.pairs.is_waiting
    assert node.pairs.take(1) == do.Mix(arrivals=(came,), weights=(1.0,))
    assert (node.forgotten(), node.pairs.held_bytes()) == ([order.exchange], 0)


@pytest.mark.parametrize(
    ("own", "theirs", "images", "weight", "after"),
    [
        (4, 3, 8, 1 / 4, 3.8),
        (3, 4, 8, 4, 3.8),
        (4, 4, 16, 2, 4),
        (4, 4, 8000, 10, 4),
        (4, 900, 8, 4, 4.8),
    ],
    ids=["behind", "ahead", "more images", "too many images", "more progress than rounds"],
)
def test_an_arrival_counts_by_its_progress_and_its_images(own, theirs, images, weight, after):
    node = Paired(weighting=BySamples(samples=8))
    node.come_late(without="D")
    node.pairs.progress = [own * ROUND]
    node.meet(5)
    node.receive(5, number=theirs * ROUND, weight=images)
    assert node.merge(5).weights == (weight,)
    assert node.pairs.progress == [pytest.approx(after * ROUND)]


@pytest.mark.parametrize(
    ("choices", "iterations", "gain"),
    [({}, 5, 0.5), ({}, 40, 1), ({"limit_s": 60.0}, 5, 1), ({"limit_s": 60.0}, 1, 0.2)],
)
def test_a_round_adds_its_share_of_a_whole_one_to_the_progress(choices, iterations, gain):
    node = Paired(**choices)
    node.pairs.trained(iterations)
    assert node.pairs.progress == [node.pairs.lag.trained] == [gain * ROUND]


def test_a_couples_training_counts_half_after_three_missed_meetings_until_the_next_merge():
    node = Paired(is_couple=True, iterations=100)
    node.disconnect("B")
    for round_ in range(1, 5):
        node.pairs.trained(10)
        node.seek(round_)
        assert not node.pairs.is_waiting
    assert node.pairs.progress == [3.5 * ROUND]
    node.connect("B")
    node.meet(5)
    node.receive(5, number=node.pairs.progress[0])
    node.merge(5)
    node.pairs.trained(10)
    assert node.pairs.progress == [4.5 * ROUND]


def test_a_late_arrival_is_merged_as_its_difference_from_what_was_sent():
    node = Paired()
    (order,) = node.meet(1)
    node.wait(0.5)
    assert not node.pairs.is_waiting
    assert node.pairs.take(1) is None
    came = node.receive(1)
    assert node.pairs.take_late().bases == {came.exchange: order.exchange}
    assert node.forgotten() == [], "the merge still needs the base"


def test_at_most_two_transfers_on_untried_links_are_open():
    node, counts = Paired(), []
    for round_, node.partner in enumerate("BCD", 1):
        counts.append(len(node.meet(round_)))
        node.wait(0.5)
        node.pairs.take(round_)
    assert counts == [1, 1, 0]
    assert node.offers() == [("busy", 3)]


def test_only_one_arrival_from_the_partner_for_the_meeting_s_round_is_taken():
    node = Paired()
    node.meet(2)
    assert node.pairs.unwanted(arrival_from("B", round=1)) == "late"
    assert node.pairs.unwanted(arrival_from("C", round=2)) == "late"
    assert node.pairs.unwanted(node.receive(2)) == "late"


def test_networks_whose_offer_was_lost_are_answered():
    node = Paired()
    node.seek(1)
    came = node.receive(1)
    assert [order.peer for order in node.sent()] == ["B"]
    assert node.pairs.take(1).arrivals == (came,)


@pytest.mark.parametrize("state", ["busy", "away"])
def test_a_partner_that_cannot_exchange_gets_nothing_and_is_not_waited_for(state):
    node = Paired()
    assert node.meet(1, state=state) == []
    assert not node.pairs.is_waiting


@pytest.mark.parametrize(
    ("lead", "follows"), [(4, False), (5, True), (98, True), (99, False)], ids=str
)
def test_a_node_in_step_follows_only_a_partner_that_is_far_ahead_within_the_run(lead, follows):
    node = Paired()
    node.meet(1, state="busy")
    node.seek(2)
    node.offer(2 + lead, "training")
    assert (node.pairs.round, node.pairs.is_waiting) == (2 + lead * follows, follows)


def test_a_silent_partner_is_asked_again_for_five_seconds_and_then_awaited_less_often():
    node, awaited = Paired(), []
    node.seek(1)
    node.wait(4.9)
    assert node.offers() == [("ready", 1)] * 2
    node.wait(0.2)
    assert (node.offers(), node.pairs.is_waiting) == ([("training", 2)], False)
    for round_ in range(2, 9):
        node.seek(round_)
        awaited.append(node.pairs.is_waiting)
        node.wait(6.0)
    assert awaited == [True, False, True, False, False, False, True]


def test_a_partner_that_is_still_training_is_awaited_for_a_minute():
    node = Paired()
    node.seek(1)
    for node.core.now in (59.0, 60.0):
        assert node.pairs.is_waiting
        node.offer(1, "training")
        node.wait(0.0)
    assert not node.pairs.is_waiting


@pytest.mark.parametrize(("is_away", "state"), [(False, "training"), (True, "away")])
def test_an_offer_outside_a_meeting_is_answered_at_once(is_away, state):
    node = Paired()
    assert node.offer(1, is_away=is_away)
    assert [told for told, _ in node.offers()] == [state]
    assert not node.offer(1, group=1), "the run has one group"


def test_an_offer_tells_for_how_long_the_run_has_trained():
    node = Paired(limit_s=60.0)
    node.pace.begin(0.0)
    node.come_late(without="D")
    node.offer(1, used_s=45.0)
    assert node.said("B")[-1].used_s == node.pace.limit.used_s(0.0) == 45.0


@pytest.mark.parametrize(
    "end",
    [
        lambda node, order: node.pairs.lost("B"),
        lambda node, order: node.pairs.failed_gate("B", "digest"),
        lambda node, order: node.pairs.refused(node.answer(order, "late"), "late"),
        lambda node, order: node.pairs.finish(),
    ],
    ids=["lost", "spoiled", "refused", "finished"],
)
def test_a_meeting_that_cannot_succeed_ends_the_wait_and_frees_the_sent_copy(end):
    node = Paired()
    (order,) = node.meet(1)
    end(node, order)
    assert (node.pairs.is_waiting, node.forgotten()) == (False, [order.exchange])


def test_networks_that_have_arrived_are_merged_although_their_sender_is_lost():
    node = Paired()
    node.meet(1)
    came = node.receive(1)
    node.pairs.lost("B")
    assert node.pairs.take(1).arrivals == (came,)


def test_a_transfer_of_which_nothing_arrives_is_given_up_after_twelve_rounds():
    node = Paired()
    (order,) = node.meet(1)
    node.wait(100.0)
    node.pairs.take(1)
    node.seek(13)
    assert (node.pairs.is_waiting, node.forgotten()) == (False, [])
    node.seek(14)
    assert (node.pairs.is_waiting, node.forgotten()) == (True, [order.exchange])


def test_a_slow_link_is_not_awaited_and_carries_changes_on_request():
    node = Paired(encode=lambda peer, nets: b"less")
    assert node.meet(1)[0].data == b""
    node.wait(3.0)
    node.receive(1)
    node.pairs.take(1)
    assert node.meet(2, is_slow=True)[0].data == b"less"
    assert not node.pairs.is_waiting
    assert node.said("B")[-1].is_slow
    assert node.pairs.transfers.slowest_s == node.pace.transfer_s == 3.0


def test_a_sparse_codec_sends_each_partner_its_own_changes_unasked():
    node = Paired(encode=lambda peer, nets: peer.encode(), encoded_max=8, slow_transfer_s=None)
    assert node.meet(1)[0].data == b"B"


def with_links(transfers_s, **choices):
    """Returns a node that has met each neighbor once, in a transfer of so many seconds."""
    node = Paired(**choices)
    for round_, (node.partner, seconds) in enumerate(zip("BCD", transfers_s, strict=True), 1):
        node.meet(round_)
        node.wait(seconds)
        node.receive(round_)
        node.pairs.take(round_)
    return node


def begins_transfer(node, partner, round_):
    node.partner = partner
    sent = node.meet(round_)
    node.wait(0.5)
    node.pairs.take(round_)
    return bool(sent)


@pytest.mark.parametrize(
    ("transfers_s", "choices", "begun"),
    [
        ((0.25, 0.25, 0.25), {}, "BCD"),
        ((3, 3, 0.25), {}, "BD"),
        ((4, 3, 3), {"limit_s": 3.0}, "C"),
    ],
    ids=["fast", "one slow transfer at a time", "none that outlasts the run"],
)
def test_slow_links_limit_the_open_transfers(transfers_s, choices, begun):
    node = with_links(transfers_s, **choices)
    sent = [peer for round_, peer in enumerate("BCD", 4) if begins_transfer(node, peer, round_)]
    assert sent == [*begun]


@pytest.mark.parametrize(
    ("partner", "round_", "begins"), [("C", 6, True), ("D", 10, False), ("D", 11, True)]
)
def test_a_neighbor_that_found_the_node_busy_has_the_next_turn_for_two_cycles(
    partner, round_, begins
):
    node = with_links((3, 3, 3))
    assert [begins_transfer(node, "B", 4), begins_transfer(node, "C", 5)] == [True, False]
    node.partner = "B"
    node.receive(4)
    node.pairs.take_late()
    assert begins_transfer(node, partner, round_) == begins


def test_a_waiting_node_wakes_every_second_and_at_the_end_of_its_wait():
    node = Paired()
    node.core.now = 10.0
    node.seek(1)
    assert node.timer("meeting") == 11.0
    node.wait(1.0)
    assert node.timer("meeting") == 12.0
    node.offer(1)
    assert node.timer("meeting") == 11.5
    node.pairs.take(1)
    assert do.CancelTimer(name="meeting") in node.told(do.CancelTimer)


def timed(iteration_s=0.2):
    node = Paired(limit_s=600.0)
    node.pace.begin(0.0)
    node.pace.trained(10, 10 * iteration_s)
    return node


@pytest.mark.parametrize(
    ("iteration_s", "round_", "patience_s"), [(0.125, 1, 1.875), (0.125, 2, 3.75), (0.01, 1, 0.75)]
)
def test_a_timed_node_waits_for_a_round_and_a_half_or_twice_that_if_it_is_early(
    iteration_s, round_, patience_s
):
    node = timed(iteration_s)
    node.seek(1)
    node.offer(round_, "training")
    node.wait(patience_s - 0.125)
    assert node.pairs.is_waiting
    node.wait(0.125)
    assert not node.pairs.is_waiting


@pytest.mark.parametrize(("iteration_s", "is_awaited"), [(4.3, True), (4.5, False)])
def test_a_partner_whose_iteration_outlasts_two_rounds_is_not_awaited(iteration_s, is_awaited):
    node = timed()
    for round_ in range(1, 5):
        node.seek(round_)
        node.offer(round_, "training", iteration_s=iteration_s)
        assert (node.pairs.is_waiting, node.pairs.round) == (is_awaited, round_)
        node.pairs.hurry()
        assert node.offers()[-1] == ("training", round_ + 1)
    node.pairs.trained(20)
    assert node.pairs.progress == [0 if is_awaited else ROUND], "it has missed no meeting"


def test_offers_pass_on_the_node_s_speed_and_the_fastest_that_it_knows():
    node, fastest = timed(), Speed("E", 1, 0.01, 12)
    node.offer(1, iteration_s=0.1, length=15)
    assert node.said("B")[-1].fastest == Speed("B", 1, 0.1, 15)
    node.offer(1, fastest=fastest)
    told = node.said("B")[-1]
    assert (told.iteration_s, told.length, told.fastest, told.is_slow) == (0.2, 10, fastest, False)


@pytest.mark.parametrize(
    ("theirs", "state", "joined"), [(7, "ready", 7), (7, "training", 3), (2, "ready", 3)]
)
def test_a_timed_node_that_is_out_of_step_joins_a_neighbor_that_waits(theirs, state, joined):
    node = timed()
    node.offer(theirs, state)
    node.seek(3)
    assert (node.pairs.round, bool(node.sent())) == (joined, joined == theirs)


def test_a_node_skips_ahead_four_times_at_most_before_it_trains_again():
    node = Paired()
    node.seek(1)
    for round_ in range(2, 7):
        node.offer(round_, "training")
    assert (node.pairs.round, node.pairs.is_waiting) == (5, False)


def test_a_partner_that_waits_in_an_earlier_round_is_told_the_node_s_round():
    node = Paired()
    node.seek(3)
    node.offer(2)
    assert (node.offers(), node.sent()) == ([("ready", 3)] * 2, [])


def test_no_neighbor_is_left_waiting_in_vain():
    node = Paired()
    node.offer(1)
    node.partner = "C"
    node.offer(2)
    node.partner = "D"
    node.seek(1)
    assert [(one.state, one.round) for one in node.said("B")] == [("training", 1), ("training", 2)]
    node.pairs.finish()
    assert [(one.peer, one.message.state) for one in node.told(do.Send)] == [("C", "away")]


@pytest.mark.parametrize(("lead", "is_kept"), [(1, True), (2, False)])
def test_a_node_that_has_caught_up_gives_up_its_older_transfers(lead, is_kept):
    node = Paired()
    node.come_late(without="D")
    assert begins_transfer(node, "C", 1)
    node.partner = "B"
    node.meet(2)
    node.receive(2, number=lead * ROUND)
    node.pairs.take(2)
    assert node.pairs.unwanted(arrival_from("C")) == ("" if is_kept else "late")


def test_networks_that_are_not_merged_are_logged_with_the_reason():
    node = Paired()
    node.meet(1)
    node.receive(1)
    assert node.pairs.held_bytes() == 12
    node.pairs.finish()
    assert [one["reason"] for one in node.logged("vector_dropped")] == ["finished"]
