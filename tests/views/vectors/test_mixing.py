"""What a log says about mixing, from its directory on."""

import json
import sys
from pathlib import Path

import msgspec
import numpy as np
import pytest

from p2pgan.errors import RecordError
from p2pgan.overlay import files
from p2pgan.overlay.analysis import steady_distance
from p2pgan.overlay.generate import generate
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import Body, Consensus, FaultInjected, RunStarted
from p2pgan.types import COORDINATOR, NETS
from p2pgan.views.summary import RunState
from p2pgan.views.vectors.mixing import (
    LOOKS_MAX,
    TRAINING,
    DistanceFit,
    DistanceModel,
    DistancePoint,
    Mixing,
    gap_of,
    left,
    mixing_of,
    mixing_text,
)
from p2pgan.views.vectors.remix import MixingMode
from tests.views.moves import finished, mixed, record, sent


@pytest.fixture
def logged(tmp_path, write):
    """A lockstep run of three nodes with these records after its first."""

    def to(records, **config):
        directory = RunDirectory.create(tmp_path / "run", name="trial")
        directory.run_toml.write_text("")
        begun = RunStarted(config={"algorithm": "gossip", "nodes": 3, **config}, versions={})
        bodies = [(one.node, one.body) for one in records if isinstance(one.body, Body)]
        write(directory.events, [("", begun), *bodies])
        return directory

    return to


def pairs(rounds, nets=NETS):
    """`a` and `b` average in every round, and `c` is alone."""
    records = []
    for round_ in range(1, rounds + 1):
        for way in ("a>b", "b>a"):
            records += [sent(way, round_, nets), mixed(way, round_, 0.5, nets=nets)]
        records += [finished(node, round_) for node in "abc"]
    return records


def only(found):
    (mixing,) = found
    return mixing


def test_what_is_told_of_a_run(logged):
    directory = logged(pairs(2))
    files.write(generate("complete", 3, np.random.default_rng(0)), directory.overlay_json)
    mixing = only(mixing_of(RunState.read(directory)))
    together = np.array([[0.5, 0.5, 0], [0.5, 0.5, 0], [0, 0, 1]])
    assert (mixing.nets, mixing.first_round, mixing.last_round) == (("G", "D"), 1, 2)
    np.testing.assert_allclose(mixing.w_NN, together)
    np.testing.assert_allclose(mixing.influence_NN, together)
    assert mixing.heard == {"a": 0.75, "b": 0.75, "c": 0.0}
    assert mixing.reach == {"a": None, "b": None, "c": None}
    assert mixing.median_reach is None
    assert mixing.gap == pytest.approx(0), "`c` never agrees with the others"
    assert mixing.overlay_gap == pytest.approx(1)
    assert mixing.overlay_steps == 0
    assert mixing.staleness == {0: 4}
    assert mixing.notes == []


@pytest.mark.parametrize("seed", range(6))
def test_pairs_that_reach_the_exact_mean_have_a_gap(logged, seed):
    matchings, records = (("ab", "cd"), ("ac", "bd"), ("ad", "bc")), []
    for round_, drawn in enumerate(np.random.default_rng(seed).integers(3, size=16), 1):
        ways = [way for a, b in matchings[drawn] for way in (f"{a}>{b}", f"{b}>{a}")]
        records += [sent(way, round_) for way in ways]
        records += [mixed(way, round_, 0.5) for way in ways]
        records += [finished(node, round_) for node in "abcd"]
    mixing = only(mixing_of(RunState.read(logged(records, nodes=4))))
    np.testing.assert_allclose(mixing.w_NN, 0.25)
    assert mixing.gap > 0.98


def test_a_node_that_never_exchanged_has_reached_nobody_even_in_a_single_round(logged):
    assert only(mixing_of(RunState.read(logged(pairs(1))))).reach["c"] is None


def test_it_is_json(logged):
    look = record("", Consensus(round=2, g=1.0, d=2.0))
    plain = json.loads(
        json.dumps(only(mixing_of(RunState.read(logged([*pairs(2), look])))).to_dict())
    )
    assert plain["w_NN"][2] == [0, 0, 1]
    assert plain["staleness"] == {"0": 4}
    assert plain["spread"]["D"]["looks"] == [{"round": 2, "logged": 2.0, "predicted": 2.0}]


def test_networks_that_are_exchanged_apart_are_told_apart(logged):
    records = [sent("a>b", 1, nets=["D"]), mixed("a>b", 1, 0.5, nets=["D"])]
    directory = logged([*records, *(finished(node, 1) for node in "ab")], algorithm="gossip-ind")
    generator, discriminator = mixing_of(RunState.read(directory))
    np.testing.assert_allclose(generator.w_NN, np.eye(2))
    np.testing.assert_allclose(discriminator.w_NN, np.array([[1, 0], [0.5, 0.5]]))
    assert only(mixing_of(RunState.read(directory), nets=("D",))).nets == ("D",)


@pytest.mark.slow
@pytest.mark.parametrize("final", ["none", "average", "agree"])
def test_it_says_that_a_last_step_is_left_out(logged, final):
    directory = logged([finished(node, 1) for node in "abc"], final=final)
    assert ("not the last step" in mixing_text(mixing_of(RunState.read(directory)))) == (
        final != "none"
    )


@pytest.mark.parametrize("model", ["joint-32", "mlp-digits"])
def test_it_says_that_the_momentum_of_a_joint_model_is_left_out(logged, model):
    directory = logged([finished(node, 1) for node in "abc"], model=model)
    assert ("momentum" in mixing_text(mixing_of(RunState.read(directory)))) == (model == "joint-32")


def test_a_coordinator_needs_no_overlay(logged):
    way = f"a>{COORDINATOR}"
    records = [sent(way, 1), mixed(way, 1, 1.0), finished("a", 1), finished("b", 1)]
    directory = logged(records, algorithm="fl-gan", fl={"momentum": 0.9})
    files.write(generate("ring", 3, np.random.default_rng(0)), directory.overlay_json)
    mixing = only(mixing_of(RunState.read(directory)))
    assert (mixing.gap, mixing.overlay_gap, mixing.overlay_steps) == (1, None, None)
    assert "momentum" in mixing.notes[0]


@pytest.mark.parametrize(
    ("config", "place"),
    [
        ({"algorithm": "md-gan"}, "md-gan"),
        ({"algorithm": "gossip-samples"}, "images"),
        ({"robust": {"generator": "median"}}, "median"),
    ],
)
def test_what_follows_no_matrix_is_refused(logged, config, place):
    with pytest.raises(RecordError, match=place):
        mixing_of(RunState.read(logged(pairs(1), **config)))


def test_what_is_true_with_reserve_is_said(logged):
    robust = {"generator": "clipped-gossip", "discriminator": "same"}
    directory = logged(pairs(1), robust=robust)
    weights, *others = only(mixing_of(RunState.read(directory))).notes
    assert "the smaller" in weights
    assert others == []


def test_rounds_that_never_were_are_an_error(logged):
    with pytest.raises(RecordError, match="round 3"):
        mixing_of(RunState.read(logged(pairs(2))), range(3, sys.maxsize))


def test_a_log_without_its_beginning_is_an_error(tmp_path, write):
    write(tmp_path / "events.jsonl", [("a", FaultInjected(fault="attack"))])
    with pytest.raises(RecordError, match="run_started"):
        mixing_of(RunState.read(tmp_path / "events.jsonl"))


def test_the_gap_of_a_product_is_that_of_its_factors():
    w_NN = np.array([[0.8, 0.2], [0.2, 0.8]])
    assert gap_of(np.linalg.matrix_power(w_NN, 8), 8) == pytest.approx(0.4)


def test_what_a_matrix_leaves_of_a_difference():
    assert left(np.eye(5)) == pytest.approx(1)
    assert left(np.full((5, 5), 0.2)) == pytest.approx(0)
    assert left(np.ones((1, 1))) == 0


def test_where_discriminators_change_places_generators_alone_are_mixed(logged):
    directory = logged(pairs(2, ("G",)), algorithm="gossip-swap")
    mixing = only(mixing_of(RunState.read(directory)))
    assert mixing.nets == ("G",)
    assert mixing.heard["a"] > 0 == mixing.heard["c"]
    with pytest.raises(RecordError, match=r"not average.*`D`"):
        mixing_of(RunState.read(directory), nets=("D",))


def mixing(nodes=3, looks=2):
    names = [f"n{number}" for number in range(nodes)]
    shares = np.full((nodes, nodes), 1 / nodes)
    return Mixing(
        nets=("G",),
        first_round=1,
        last_round=40,
        nodes=names,
        w_NN=shares,
        influence_NN=shares,
        heard={name: number / nodes for number, name in enumerate(names)},
        reach={name: None if name == "n0" else 4 for name in names},
        median_reach=4.0,
        gap=0.25,
        gap_rounds=32,
        overlay_gap=0.5,
        spread={
            "G": DistanceFit(
                step=0.5,
                looks=[
                    DistancePoint(round=n, logged=1.0, predicted=0.9) for n in range(1, looks + 1)
                ],
            )
        },
        steps=1.8,
        overlay_steps=0.6,
        staleness={-1: 1, 0: 3},
        notes=["look\x1bout"],
    )


def test_a_page_for_few_nodes():
    assert mixing_text([mixing()]) == "\n".join(
        [
            "G: rounds 1 to 40 of 3 nodes",
            "spectral gap: 0.25 a round (0: never equal, 1: at once)",
            "  by the first 32 rounds only",
            "  0.5 if all averaged with all their neighbors in every round",
            "reach: a node's training has reached all nodes after 4 rounds (median)",
            "  1 did not reach all nodes: `n0`",
            "influence on the others, 1 being an even share (all nodes may have less):",
            "  `n2`: 0.67, `n1`: 0.33, `n0`: 0.00",
            "",
            "Share of each node's networks (row) that each node (column) has trained, in %:",
            "",
            "    n0  n1  n2",
            "n0  33  33  33",
            "n1  33  33  33",
            "n2  33  33  33",
            "",
            "Consensus distances, and what they would be if a round of training always moved",
            "nodes equally far, 0.5 (G), each in a direction of its own:",
            "",
            "round  G logged  G predicted",
            "1             1          0.9",
            "2             1          0.9",
            "",
            "On average, nodes are 1.8 times as far from their mean as a round moves them.",
            "  0.6 if all averaged with all their neighbors in every round",
            "",
            "Vectors that were mixed, by how many rounds old they were:",
            "",
            "rounds  vectors   share",
            "-1            1  25.0 %",
            "0             3  75.0 %",
            "",
            "note: look\\x1bout",
        ]
    )


def test_of_many_nodes_the_ends_are_named():
    text = mixing_text([mixing(nodes=20)])
    assert "  most: `n19`: 0.95, `n18`: 0.90," in text
    assert "  least: `n0`: 0.00, `n1`: 0.05," in text
    assert "by who made it" not in text


def test_of_many_looks_some_are_shown_and_the_last_one_is():
    lines = mixing_text([mixing(looks=40)]).splitlines()
    begin = lines.index("round  G logged  G predicted")
    shown = lines[begin + 1 : lines.index("", begin)]
    assert len(shown) <= LOOKS_MAX
    assert shown[-1].startswith("40 ")


def test_groups_follow_each_other():
    other = msgspec.structs.replace(mixing(), nets=("D",), spread={}, staleness={0: 1}, notes=[])
    first, second = mixing_text([mixing(), other]).split("\n\n\n")
    assert first.startswith("G: ")
    assert second.startswith("D: ")
    assert second.endswith("33")


NODES = 8
ROUNDS = 40


def ring(logged=1.0):
    """Everybody averages with both neighbors in every round; somebody looks after the last ten."""
    for round_ in range(1, ROUNDS + 1):
        for node in range(NODES):
            for peer in ((node - 1) % NODES, (node + 1) % NODES):
                yield sent(f"{peer}>{node}", round_)
                yield mixed(f"{peer}>{node}", round_, 1 / 3)
        yield from (finished(str(node), round_) for node in range(NODES))
        if round_ > ROUNDS - 10:
            yield record("", Consensus(round=round_, g=logged, d=None))


def follow(records, window=None):
    records, state = [*records], RunState(Path("events.jsonl"))
    state.add(records)
    mode = MixingMode(nets=NETS, is_lockstep=True)
    spreading = DistanceModel(state, mode, window or TRAINING, NODES)
    for one in records:
        spreading.add(one)
    return spreading


def test_steps_are_what_the_eigenvalues_say():
    """Two ways to the same number; ours follows random steps."""
    w_NN = sum(np.roll(np.eye(NODES), shift, 1) for shift in (-1, 0, 1)) / 3
    assert follow(ring()).steps == pytest.approx(steady_distance(np.asarray(w_NN)), rel=0.05)


def test_one_step_is_fitted_to_all_looks():
    spreading = follow(ring(logged=3.0))
    spread = spreading.of("G")
    assert spread is not None
    assert spread.step == pytest.approx(3.0 / (spreading.steps or 0), rel=0.02)
    assert [look.round for look in spread.looks] == list(range(31, 41))
    assert all(look.predicted == pytest.approx(3.0, rel=0.1) for look in spread.looks)
    assert spreading.of("D") is None, "nobody has looked at them"


def test_only_looks_in_the_window_count():
    """What was trained before does all the same."""
    whole, part = follow(ring()), follow(ring(), range(39, sys.maxsize))
    assert part.steps == pytest.approx(whole.steps, rel=0.1)
    spread = part.of("G")
    assert spread is not None
    assert [look.round for look in spread.looks] == [39, 40]


@pytest.mark.parametrize("later", [0, 10])
def test_the_distance_after_a_last_step_is_left_out(later):
    def records():
        yield from ring()
        yield record("", Consensus(round=ROUNDS + later, g=0.0, d=0.0))

    spread = follow(records()).of("G")
    assert spread is not None
    assert spread.looks[-1].logged == 1.0


def test_hostile_nodes_are_left_out():
    """Their distance is not logged either: of the two that are left, none hears the other."""

    def records(liars):
        yield from (record(node, FaultInjected(fault="attack")) for node in liars)
        yield from (finished(node, 1) for node in "abc")
        yield record("", Consensus(round=1, g=1.0, d=1.0))

    assert follow(records("")).steps == pytest.approx((2 / 3) ** 0.5, rel=0.2)
    assert follow(records("bc")).steps == 0


def test_without_a_look_nothing_is_said():
    spreading = follow(iter([finished("a", 1)]))
    assert (spreading.steps, spreading.of("G")) == (None, None)


def test_too_many_nodes_are_refused(logged):
    with pytest.raises(RecordError, match="at most 2,000 nodes"):
        mixing_of(RunState.read(logged(pairs(1), nodes=2001)))


@pytest.mark.parametrize(
    ("config", "note"),
    [
        ({"final": "average"}, "`final=average`"),
        ({"robust": {"generator": "clipped-gossip:1"}}, "weights depended on the networks"),
        ({"codec": {"sparse": "top:0.1"}}, "`codec.sparse`"),
        ({"algorithm": "fl-gan", "fl": {"momentum": 0.5}}, "coordinator's momentum"),
        ({"algorithm": "fl-gan", "fl": {"elastic": 0.5}}, "`fl.elastic`"),
    ],
)
def test_each_setting_that_the_analysis_leaves_out_has_its_own_note(logged, config, note):
    records = [finished(node, 1) for node in "abc"]
    (told,) = only(mixing_of(RunState.read(logged(records, **config)))).notes
    assert note in told


def test_a_log_without_coefficients_cannot_be_analyzed(logged):
    records = [sent("a>b", 1), mixed("a>b", 1, None), finished("b", 1)]
    with pytest.raises(RecordError, match="without averaging"):
        mixing_of(RunState.read(logged(records, algorithm="own.py:Own")))


def test_staleness_counts_in_the_round_of_mixing(logged):
    records = [sent("a>b", 1), *(finished(node, 1) for node in "ab")]
    records += [mixed("a>b", 1, 0.5, late=1), *(finished(node, 2) for node in "ab")]
    directory = logged(records)
    assert only(mixing_of(RunState.read(directory), range(1, 2))).staleness == {}
    assert only(mixing_of(RunState.read(directory), range(2, 3))).staleness == {1: 1}
