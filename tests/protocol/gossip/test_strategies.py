"""How arrivals come into the mixture, with the rules of the training."""

import pytest

import p2pgan
from p2pgan.errors import LocalProtocolError
from p2pgan.mixing.averaging import Averaging, SumWeights
from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.strategies import SLOW_ROUNDS, Push, updated
from p2pgan.protocol.settings import OverlayView, OwnSettings
from p2pgan.types import MOST_WEIGHT
from tests.protocol.cores import Node
from tests.protocol.party import IMAGES

PAIR = [("A", "B")]


def mixes(party, node):
    """Every mixing of a node, to the end."""
    found = []

    def look():
        work = party.members[node].work
        if isinstance(work, do.Mix) and work not in found:
            found.append(work)
        return False

    party.settle(until=look)
    return found


def test_old_arrivals_count_less(party_of):
    """B is slow: what it hears is never old, and what it sends is."""
    party = party_of(PAIR, iterations=20, weighting=Averaging(exponent=1.0))
    party.work_s[do.Train] = 1.0
    party.slower["B"] = 3.5
    party.start()
    found = mixes(party, "A")
    ages = [order.weights[0] for order in found]
    assert min(ages) <= 1 / 3
    staleness = [f["staleness_rounds"] for f in party.members["A"].kinds("vector_mixed")]
    assert ages == [1 / (1 + max(0, rounds)) for rounds in staleness]
    assert all(order.own == 1.0 for order in found)


def test_weights_travel_and_add_up(party_of):
    """GoSGD: a node's weight is halved with everything it sends, and grows by what it merges."""
    rules = {node: SumWeights(conserves=False) for node in "AB"}
    overrides = {node: {"weighting": rule} for node, rule in rules.items()}
    party = party_of(PAIR, iterations=8, overrides=overrides)
    party.start()
    (first, *_) = mixes(party, "B")
    assert first.arrivals[0].weight in (0.5, 0.25)
    assert first.weights == (first.arrivals[0].weight,)
    party.check_closed()
    party.check_accounts()


def test_a_vector_without_a_weight_is_refused_where_weights_travel(party_of):
    """B follows another rule under the same name."""
    party = party_of(PAIR, overrides={"A": {"weighting": SumWeights(conserves=False)}})
    party.start()
    party.settle()
    reasons = {fields["reason"] for _, fields in party.logged("vector_dropped")}
    assert "weight" in reasons
    assert not party.logged("vector_mixed")


class Liar(SumWeights):
    """Always sends the most that it may."""

    def give(self, receivers):
        del receivers
        return MOST_WEIGHT


@pytest.mark.parametrize("exchange", ["mass", "push"])
def test_who_was_lied_to_is_heard_all_the_same(party_of, exchange):
    """C lies to A, whose weight is soon more than a message may say; B hears it to the end."""
    heads = {"A": "B", "B": "A", "C": "A"}
    rules = {node: Liar if node == "C" else SumWeights for node in heads}
    weights = {node: rule(conserves=exchange == "mass") for node, rule in rules.items()}
    overrides = {
        node: {
            "weighting": weights[node],
            "draw": lambda ready, head=head: [head] if head in ready else [],
        }
        for node, head in heads.items()
    }
    edges = [("A", "B"), ("A", "C")]
    party = party_of(edges, overrides=overrides, exchange=exchange, iterations=80)
    party.work_s[do.Train] = 1.0
    party.start()
    party.settle()
    assert weights["A"].own > 2 * MOST_WEIGHT
    party.check_closed()
    party.check_accounts()
    assert not party.logged("peer_refused")


@pytest.mark.parametrize("exchange", ["mass", "pair"])
def test_one_weight_or_pair_is_of_one_bundle(party_of, independent, exchange):
    with pytest.raises(LocalProtocolError, match="one bundle"):
        party_of(PAIR, bundles=independent, exchange=exchange)


def test_images_are_sent_in_the_place_of_networks_from_some_round_on(party_of):
    party = party_of(
        PAIR, bundles=((),), exchange="images", images_bytes=len(IMAGES), rounds_alone=2
    )
    party.start()
    party.settle()
    party.check_closed()
    party.check_accounts()
    sent = [fields for _, fields in party.logged("vector_sent")]
    assert sorted(fields["round"] for fields in sent) == [2, 2, 3, 3]
    assert {(*fields["nets"], fields["purpose"], fields["bytes"]) for fields in sent} == {
        ("images", len(IMAGES))
    }
    assert party.logged("vector_mixed")


def test_images_are_refused_where_others_are_due(party_of):
    images = {"exchange": "images", "images_bytes": len(IMAGES)}
    for other in ({"exchange": "push"}, {"images_bytes": 2 * len(IMAGES)}):
        party = party_of(PAIR, bundles=((),), overrides={"A": images, "B": images | other})
        party.start()
        party.settle()
        reasons = {f["reason"] for node, f in party.logged("vector_dropped") if node == "B"}
        assert reasons & {"nets", "size"}
        assert not party.members["B"].kinds("vector_mixed")


def test_newcomers_stand_last_and_nodes_that_left_keep_their_entry():
    first = {"c": ("b",), "b": ("c",)}
    assert updated(first, {"b": {"c"}}) is first
    now = updated(first, {"a": {"b"}, "b": {"a"}})
    assert [*now.items()] == [("c", ("b",)), ("b", ("a",)), ("a", ("b",))]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.* was absent in")
@pytest.mark.parametrize("seed", range(3))
def test_draw_and_mixer_follow_the_mended_overlay_through_faults(seed):
    seen = set()

    def mix(at, own, arrivals):
        seen.update((at.node, peer) for peer in at.overlay[at.node])
        return own.lerp(arrivals[0].vector, 1 / (2 + len(at.overlay[arrivals[0].sender])))

    p2pgan.simulate(
        algorithm=p2pgan.Algorithm(lambda at: at.overlay[at.node], mix),
        clock="virtual",
        overlay="ring",
        nodes=6,
        iterations=600,
        seed=seed,
        membership={"preset": "local"},
        virtual={
            "train": "gradient-free",
            "crash": 0.002,
            "restart_s": 20,
            "loss": 0.05,
            "iteration_s": 0.1,
        },
        progress=False,
    )
    assert len(seen) > 2 * 6


def pushed(node, push, round_, answering=""):
    """Plays a round's push, of which only some peers confirm theirs. Returns the receivers."""
    push.send(node.neighborhood.ready(), round_)
    sent = node.sent()
    for order in sent:
        if order.peer in answering:
            node.answer(order)
    return "".join(order.peer for order in sent)


def test_a_paced_node_pushes_again_when_its_transfer_is_answered_or_counts_as_lost():
    node = Node("B", is_paced=True)
    push = Push(*node.parts)
    assert [pushed(node, push, 1, "B"), pushed(node, push, 2), pushed(node, push, 3)] == [*"BB", ""]
    node.core.now = 15.0
    assert pushed(node, push, 4) == "B"


def test_a_slow_link_holds_up_no_fast_one_and_two_untried_links_are_tried_at_once():
    node = Node("BCD", is_paced=True)
    push = Push(*node.parts)
    assert [pushed(node, push, round_, "BD") for round_ in (1, 2, 3)] == ["BC", "BD", "BD"]


def test_slow_links_take_turns():
    node = Node("BC", is_paced=True)
    push = Push(*node.parts)
    assert [pushed(node, push, round_) for round_ in (1, 2)] == ["BC", ""]
    node.core.now = 15.0
    assert [len(pushed(node, push, round_)) for round_ in (3, 4)] == [1, 0]


def test_changes_are_sent_for_some_rounds_after_a_slow_transfer():
    pacing = {"is_paced": True, "slow_transfer_s": 2.0}
    node = Node("B", encode=lambda peer, nets: b"less", **pacing)
    push = Push(*node.parts)
    push.send(["B"], 1)
    (first,) = node.sent()
    node.core.now = 2.0
    push.send(["B"], 2)
    node.answer(first)
    for round_, data in [(1 + SLOW_ROUNDS, b"less"), (2 + SLOW_ROUNDS, b"")]:
        push.send(["B"], round_)
        (order,) = node.sent()
        assert (first.data, order.data) == (b"", data)
        node.answer(order)


def test_an_own_algorithm_is_told_of_changes_and_sends_only_to_peers_that_are_still_ready():
    node = Node(own=OwnSettings(overlay={"A": ("B",), "B": ("A",)}, draws=True, mixes=True))
    push = Push(*node.parts)
    push.own_receivers = {("G", "D"): ("B", "gone")}
    assert pushed(node, push, 1) == "B"
    node.core.view = OverlayView(neighbors={"A": {"C"}, "B": {"C"}, "C": {"A", "B"}}, edges=2)
    for overlay in ({"A": ("C",), "B": ("C",), "C": ("A", "B")}, None):
        scene = push.own_view.scene(2, ("B", "C"), ["C"])
        assert (scene.round, scene.ready, scene.overlay) == (2, ("B", "C"), overlay)
