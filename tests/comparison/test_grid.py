"""Which runs a grid has, and which of them would be the same run twice."""

import pytest

from p2pgan.comparison.directory import Manifest
from p2pgan.comparison.grid import (
    Grid,
    grid_there,
    in_order,
    irrelevant,
    plan,
    varied,
    without_a_run,
)
from p2pgan.config.exchange import ExchangeConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import keys
from p2pgan.errors import ConfigError
from p2pgan.mixing.algorithms import algorithm
from p2pgan.plan import compatibility

BASE = RunConfig()


def unread(config, given):
    idle = {key for keys in compatibility.idle(config, None, given).values() for key in keys}
    return sorted(idle - {"overlay"})


def names(base=BASE, **axes):
    return [planned.cell.run for planned in plan(base, Grid(**axes))]


def test_both_spellings_of_an_algorithm_are_one_run():
    variants = {"pooled": {"algorithm": "centralized"}}
    found = names(algorithms=("centralized", "centralised", "pooled"), variants=variants)
    assert found == ["centralised-n1-s0", "pooled-n1-s0"]


def test_every_combination_is_a_run_once_and_in_order():
    assert names(algorithms=("fl-gan", "gossip"), nodes=(10, 2, 10), seeds=(1, 0)) == [
        "gossip-n2-s0",
        "gossip-n2-s1",
        "gossip-n10-s0",
        "gossip-n10-s1",
        "fl-gan-n2-s0",
        "fl-gan-n2-s1",
        "fl-gan-n10-s0",
        "fl-gan-n10-s1",
    ]


def test_one_node_is_the_pooled_algorithm_which_has_one_run_per_seed():
    sizes = (1, 2)
    assert names(algorithms=("centralised", "gossip"), nodes=sizes) == [
        "centralised-n1-s0",
        "gossip-n2-s0",
    ]
    with pytest.raises(ConfigError, match="at --nodes"):
        names(algorithms=("gossip",), nodes=(1,))


def test_that_one_node_has_no_run_is_told():
    alone = Grid(algorithms=("gossip",), nodes=(1, 10))
    assert names(algorithms=alone.algorithms, nodes=alone.nodes) == ["gossip-n10-s0"]
    assert "`centralised`" in without_a_run(alone)
    for nodes in ((2, 10), (1,)):
        assert without_a_run(Grid(algorithms=("gossip",), nodes=nodes)) == ""
    assert without_a_run(Grid(algorithms=("gossip", "centralised"), nodes=(1, 10))) == ""


def test_configurations_are_those_of_the_cells():
    axes = Grid(algorithms=("gossip",), nodes=(4,), seeds=(7,), vary={"train.loss": ("hinge",)})
    [planned] = plan(BASE, axes)
    assert planned.config == varied(
        BASE, {"algorithm": "gossip", "nodes": 4, "seed": 7, "train.loss": "hinge"}
    )
    assert planned.cell.vary == {"train.loss": "hinge"}
    assert planned.cell.run == "gossip-n4-train.loss-hinge-s7"


def test_values_may_be_text_and_the_same_value_is_one_cell():
    runs = plan(BASE, Grid(algorithms=("gossip",), vary={"exchange.fanout": ("2", 2, "10", 1)}))
    assert [planned.cell.vary["exchange.fanout"] for planned in runs] == [1, 2, 10]


def test_what_cannot_matter_to_an_algorithm_stays_at_its_base_value():
    vary = {"exchange.fanout": (1, 2), "partition": ("iid", "by-class")}
    runs = plan(BASE, Grid(vary=vary))
    by_name = {}
    for planned in runs:
        by_name.setdefault(planned.cell.algorithm, []).append(dict(planned.cell.vary))
    assert by_name["centralised"] == [{}]
    assert by_name["standalone"] == [{"partition": "iid"}, {"partition": "by-class"}]
    assert by_name["fl-gan"] == by_name["standalone"]
    assert len(by_name["gossip"]) == 4
    assert {planned.config.exchange for planned in runs if planned.cell.algorithm == "fl-gan"} == {
        ExchangeConfig()
    }


SYSTEMS = {"fl", "md", "coordinator", "swap", "judges"}
"""Tables that belong to some of the algorithms."""


@pytest.mark.parametrize("final", ["none", "average"])
@pytest.mark.parametrize(
    ("name", "read"),
    [
        (
            "fl-gan",
            {
                "fl.fraction",
                "fl.weighting",
                "fl.momentum",
                "fl.step_size",
                "fl.elastic",
                "fl.fairness",
            },
        ),
        ("asgd", {"fl.staleness", "fl.buffer", "fl.step_size"}),
        ("adacomp", {"fl.staleness", "fl.buffer", "fl.step_size"}),
        (
            "md-gan",
            {key for key in keys() if key.startswith(("md.", "coordinator."))}
            | {"judges.rule", "judges.relative", "judges.reminding"},
        ),
        ("gossip-feedback", {"judges.rule", "judges.relative", "judges.asked"}),
        ("gossip", set()),
        ("standalone", set()),
        ("centralised", set()),
    ],
)
def test_settings_of_a_system_matter_to_it_alone(final, name, read):
    spared = irrelevant(algorithm(name), varied(BASE, {"final": final}))
    of_systems = {key for key in keys() if key.partition(".")[0] in SYSTEMS}
    assert of_systems - spared == read


def test_a_period_of_moves_matters():
    spared = irrelevant(algorithm("md-gan"), BASE)
    assert {"exchange.moments", "overlay"} <= spared
    assert not {"exchange_every", "exchange_epochs"} & spared


def test_a_last_step_makes_the_overlay_matter_to_all_who_have_peers():
    agree = varied(BASE, {"final": "agree"})
    spared = {key.partition(".")[0] for key in irrelevant(algorithm("standalone"), agree)}
    assert spared == SYSTEMS | {"attack", "robust", "replay", "codec"}
    assert "overlay" in irrelevant(algorithm("centralised"), agree)
    [alone] = plan(agree, Grid(algorithms=("centralised",)))
    assert alone.config.final == "none"


def test_gossip_and_moments_of_the_coordinators_algorithm_matter():
    spared = irrelevant(algorithm("gossip"), BASE)
    assert {key.partition(".")[0] for key in spared} == SYSTEMS | {"attack", "replay", "codec"}
    assert {key for key in spared if key.startswith("codec.")} == {"codec.bits", "codec.copies"}
    assert "exchange.moments" not in irrelevant(algorithm("fl-gan"), BASE)
    assert "exchange_every" not in irrelevant(algorithm("fl-gan"), BASE)


def test_how_strong_an_attack_is_matters_where_there_is_one():
    attacked = varied(BASE, {"attack.kind": "noise"})
    assert "attack.nodes" in irrelevant(algorithm("gossip"), BASE)
    for name, matters in (("gossip", True), ("md-gan", True), ("standalone", False)):
        spared = irrelevant(algorithm(name), attacked)
        assert ({"attack.kind", "attack.nodes", "robust.generator"} <= spared) is not matters


def test_one_period_replaces_the_other():
    base = RunConfig(exchange_epochs=2.0)
    runs = plan(base, Grid(algorithms=("gossip",), vary={"exchange_every": (1, 5)}))
    assert [(p.config.exchange_every, p.config.exchange_epochs) for p in runs] == [
        (1, None),
        (5, None),
    ]


VARIANTS = {
    "rarely": {"algorithm": "gossip", "exchange_every": 50},
    "swap at random": {"algorithm": "gossip-swap", "swap": {"draw": "random"}},
}


def test_variants_stand_among_the_algorithms_with_settings_of_their_own():
    base = RunConfig(exchange_epochs=2.0)
    grid = Grid(algorithms=("swap at random", "gossip", "rarely"), nodes=(4,), variants=VARIANTS)
    runs = plan(base, grid)
    assert [(p.cell.run, p.cell.name, p.cell.algorithm) for p in runs] == [
        ("gossip-n4-s0", "gossip", "gossip"),
        ("rarely-n4-s0", "rarely", "gossip"),
        ("swap-at-random-n4-s0", "swap at random", "gossip-swap"),
    ]
    assert [p.config.exchange_every for p in runs] == [None, 50, None]
    assert [p.config.swap.draw for p in runs] == ["tour", "tour", "random"]
    cells = tuple(planned.cell for planned in runs)
    there = grid_there(Manifest(cells=cells, variants=VARIANTS))
    assert sorted(there.algorithms) == sorted(grid.algorithms)
    assert plan(base, there) == runs


@pytest.mark.parametrize(
    ("variants", "told"),
    [
        ({"mine": {"exchange_every": 2}}, "`algorithm` - at variant `mine`"),
        ({"mine": {"algorithm": "gosip"}}, "did you mean `gossip`?"),
        ({"mine": {"algorithm": "gossip", "exchange": {"fan": 2}}}, "variant `mine`"),
        ({"mine": {"algorithm": "gossip", "seed": 2}}, "cannot set `seed`"),
        ({"mine": {"algorithm": "gossip", "partition": "iid"}}, "cannot set `partition`"),
        ({"other": {"algorithm": "gossip"}}, "expected an algorithm or a variant"),
    ],
)
def test_a_variant_that_makes_no_sense_is_refused(variants, told):
    with pytest.raises(ConfigError) as caught:
        names(algorithms=("mine",), variants=variants, vary={"partition": ("iid",)})
    assert told in str(caught.value)


@pytest.mark.parametrize("name", ["gossip", "a,b", " "])
def test_a_variant_has_a_name_that_algorithms_can_be_listed_with(name):
    with pytest.raises(ConfigError, match="a variant name that has no commas"):
        names(algorithms=(name,), variants={name: {"algorithm": "gossip"}})


def test_overlays_keep_their_order_and_have_names_that_folders_may_have():
    overlays = ("ring", "watts-strogatz:4,0.1", "my/file.json")
    assert names(algorithms=("gossip",), vary={"overlay": overlays}) == [
        "gossip-n10-overlay-ring-s0",
        "gossip-n10-overlay-watts-strogatz-4-0.1-s0",
        "gossip-n10-overlay-my-file.json-s0",
    ]


@pytest.mark.slow
def test_cells_are_put_in_order_whatever_order_they_came_in():
    vary = {"exchange.fanout": (1, 2), "train.loss": ("hinge", "lsgan")}
    cells = [p.cell for p in plan(BASE, Grid(nodes=(2, 3), seeds=(0, 1), vary=vary))]
    shuffled = sorted(cells, key=lambda cell: (cell.seed, cell.vary.get("exchange.fanout", 0)))
    assert shuffled != cells
    assert in_order(shuffled, list(vary)) == cells


@pytest.mark.parametrize(
    ("axes", "told"),
    [
        ({"algorithms": ("gosip",)}, "did you mean `gossip`?"),
        ({"seeds": ()}, "at least one value, got none - at grid: seeds"),
        ({"vary": {"exchange.fanout": ()}}, "at --vary exchange.fanout"),
        ({"vary": {"nodes": (1,)}}, "`--nodes`"),
        ({"vary": {"exchange.fan": (1,)}}, "did you mean `exchange.fanout`?"),
        ({"vary": {"exchange.fanout": (0,)}}, "exchange.fanout"),
        ({"vary": {"exchange.moments": ("go",)}}, "one of `stay`, `reset`, `travel`"),
        ({"vary": {"overlay": ("a:1", "a/1")}}, "`gossip-n10-overlay-a-1-s0`"),
    ],
)
def test_a_grid_that_makes_no_sense_is_refused(axes, told):
    with pytest.raises(ConfigError) as caught:
        names(**{"algorithms": ("gossip",), **axes})
    assert told in str(caught.value)


@pytest.mark.parametrize(
    "there",
    [
        Grid(algorithms=("centralised", "gossip"), nodes=(2, 10), seeds=(3, 4)),
        Grid(algorithms=("centralised",), nodes=(1,)),
        Grid(algorithms=("standalone", "gossip"), nodes=(3,), vary={"overlay": ("star", "ring")}),
    ],
)
def test_the_axes_of_what_is_there(there):
    cells = tuple(planned.cell for planned in plan(BASE, there))
    assert grid_there(Manifest(vary=tuple(there.vary), cells=cells)) == there


@pytest.mark.parametrize(
    ("key", "values", "told"),
    [
        ("overlay", ("ring", "watts-strogatz:2", 0.1), "text, got `0.1` - at --vary overlay"),
        ("exchange.fanout", (1, 0), "- at --vary exchange.fanout"),
        ("exchange_every", (1, "x"), "a whole number, got `x` - at --vary exchange_every"),
        ("exchange.fan", (1,), "- at --vary exchange.fan"),
        ("seed", (1,), "- at --vary seed"),
        ("overlay", (), "at least one value, got none - at --vary overlay"),
    ],
)
def test_a_wrong_value_is_told_with_its_key(key, values, told):
    with pytest.raises(ConfigError) as caught:
        names(vary={key: values})
    assert told in str(caught.value)
    are_torn = 0.1 in values
    assert ("put semicolons between values that hold commas" in str(caught.value)) == are_torn


def test_one_generator_takes_no_last_step_in_a_grid():
    base = RunConfig(final="agree")
    planned = plan(base, Grid(algorithms=("gossip", "md-gan"), nodes=(4,)))
    assert [cell.config.final for cell in planned] == ["agree", "none"]
    varied = Grid(algorithms=("md-gan",), nodes=(4,), vary={"final": ("none", "agree")})
    assert len(plan(RunConfig(), varied)) == 1


@pytest.mark.parametrize(
    ("name", "key", "matters"),
    [
        ("gossip", "exchange.staleness", True),
        ("push-sum", "exchange.staleness", False),
        ("fl-gan", "exchange.staleness", False),
        ("gossip-ind", "exchange.threshold", True),
        ("ad-psgd", "exchange.threshold", False),
        ("fl-gan", "exchange.threshold", False),
        ("gosgd", "exchange.probability", True),
        ("ad-psgd", "exchange.probability", True),
        ("fl-gan", "exchange.probability", False),
        ("ad-psgd", "exchange.fanout", False),
        ("push-sum", "exchange.fanout", True),
    ],
)
def test_which_keys_of_an_exchange_matter(name, key, matters):
    assert (key not in irrelevant(algorithm(name), BASE)) is matters


def test_images_matter_to_those_who_learn_from_them():
    """Replay needs exchanges; whoever sends images mixes no moments."""
    keys_of_images = {"replay.share", "replay.images", "replay.alone"}
    for name in ("standalone", "md-gan"):
        assert keys_of_images <= irrelevant(algorithm(name), BASE)
    replaying = varied(BASE, {"replay.share": 0.5})
    for name in ("gossip", "gossip-swap", "fl-gan"):
        assert keys_of_images & irrelevant(algorithm(name), replaying) == {"replay.alone"}
        unused = keys_of_images & irrelevant(algorithm(name), BASE)
        assert unused == {"replay.images", "replay.alone"}
    spared = irrelevant(algorithm("gossip-samples"), BASE)
    assert not keys_of_images & spared
    assert {"exchange.moments", "train.proximal", "train.tracking"} <= spared


@pytest.mark.parametrize(
    ("name", "given", "told"),
    [
        ("gossip", {"swap.every": 2, "exchange.threshold": 0.1}, ["swap.every"]),
        ("gossip", {"swap.every": 1}, []),
        ("gossip-swap", {"swap.every": 2, "judges.rule": "odds"}, ["judges.rule"]),
        ("fl-gan", {"overlay": "ring", "fl.send": "deltas", "md.moves": False}, ["md.moves"]),
    ],
)
def test_what_is_set_for_nothing_is_told(name, given, told):
    assert unread(varied(BASE, {"algorithm": name, **given}), given) == told


def shared(total=80, nodes=(5, 40), **more):
    variant = {"algorithm": "md-gan", "total_batch_size": total, **more}
    return Grid(algorithms=("shared",), nodes=nodes, variants={"shared": variant})


def test_a_total_batch_size_is_shared_among_the_nodes():
    assert [one.config.batch_size for one in plan(RunConfig(batch_size=3), shared())] == [16, 2]


@pytest.mark.parametrize(
    ("grid", "told"),
    [
        (shared(nodes=(3,)), "divides"),
        (shared(nodes=(160,)), "divides"),
        (shared(batch_size=4), "`total_batch_size` and `batch_size`"),
        *((shared(total), "whole number") for total in (0, -80, 80.0, "80", True, {"a": 1})),
    ],
)
def test_a_total_batch_size_that_cannot_be_shared_is_refused(grid, told):
    with pytest.raises(ConfigError, match=told):
        plan(BASE, grid)


@pytest.mark.parametrize(
    ("given", "idle"),
    [
        ({"algorithm": "fl-gan", "fl.buffer": 4, "fl.over_selection": 1.5}, ["fl.buffer"]),
        ({"algorithm": "asgd", "fl.buffer": 4, "fl.weighting": "uniform"}, ["fl.weighting"]),
        ({"algorithm": "adacomp", "codec.feedback": True, "codec.copies": 2}, ["codec.copies"]),
        ({"codec.sparse": "top:0.1", "codec.feedback": True}, ["codec.feedback"]),
        ({"algorithm": "gossipgrad", "exchange.fanout": 2}, ["exchange.fanout"]),
        ({"algorithm": "braintorrent", "exchange.fanout": 2}, ["exchange.fanout"]),
    ],
)
def test_keys_of_a_related_algorithm_are_told_to_be_without_effect(given, idle):
    assert unread(varied(BASE, given), given) == idle
