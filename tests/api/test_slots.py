"""The secret slots of a group, and the move of a trained generator to them."""

import hashlib

import networkx as nx
import numpy as np
import pytest
import torch
from zmq.utils import z85

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import model
from p2pgan.images.joint.site_table import SiteTable, move_sites
from p2pgan.overlay.graph import Overlay
from p2pgan.overlay.group_file import as_group, code_of, following, slots_of
from p2pgan.plan.slots import _SLOTS, follow_names, moves_of, size_table_of, with_secret_slots

JOINT = model("joint-8-gray").with_classes(2)


def test_a_group_deals_out_the_slots_that_a_generator_has():
    assert len(_SLOTS) == JOINT.sites[1]


def key_of(text):
    return z85.encode(hashlib.sha256(text.encode()).digest()).decode()


def group_of(names, keys="k"):
    """Returns a first edition whose slots follow from the names."""
    graph = nx.path_graph(names)
    nx.set_node_attributes(graph, {name: key_of(f"{keys}{name}") for name in names}, "public_key")
    return as_group(Overlay("group", graph), {})


def after(last, names):
    group = group_of(names)
    group.graph.graph |= last.graph.graph
    return with_secret_slots(following(last, group, (), is_fresh=False))


def slots(group, trained=JOINT):
    return size_table_of(RunConfig(), trained, group).slots


@pytest.mark.parametrize("trained", [JOINT, model("mixture-8-gray-x3")])
def test_a_name_tells_nothing_of_its_slot(trained):
    groups = [with_secret_slots(group_of("abc", keys)) for keys in range(60)]
    assert all(len({*slots(one, trained).values()}) == 3 for one in groups)
    assert len({slots(one, trained)["a"] for one in groups}) >= min(40, trained.sites[1])
    assert follow_names(group_of("abc"), "abc")
    assert not follow_names(groups[0], "abc")
    assert code_of(groups[0]) == code_of(with_secret_slots(group_of("abc", 0)))


@pytest.mark.parametrize("count", [2, 20, 126, 127, 250])
def test_every_site_gets_one_slot_for_good_and_no_move_is_ambiguous(count):
    names = [f"site{number}" for number in range(count + 6)]
    first = group_of(names[:count])
    second = after(first, names[1 : count + 3])
    third = after(second, names[2:])
    assert slots(third).items() >= slots(second).items()
    assert len({*slots(third).values()}) == len(names)
    for group in (second, third):
        assert slots_of(group).moved_from.items() <= slots(first).items()
        assert not moves_of(group).keys() & {*slots(group).values()}
    assert follow_names(second, second.nodes) == (count > 126)
    assert count <= 126 or slots(second).items() >= slots(first).items()


@pytest.mark.parametrize(("seed", "count"), [*enumerate([1, 2, 5, 12, 15])])
def test_a_moved_site_has_its_images_in_its_new_slot_and_not_in_the_old(seed, count):
    rng = np.random.default_rng(seed)
    old, new = rng.permutation(256)[: 2 * count].reshape(2, -1).tolist()
    generator_V = JOINT.generator.initial_vector(rng, "he")
    generator_V[: JOINT.generator.parameters] += 0.05 * torch.tensor(
        rng.normal(size=JOINT.generator.parameters)
    )
    table = SiteTable.of(generator_V, JOINT.sites)
    table.sizes_KS1[:, old, 0], table.presence_S[old] = torch.arange(1.0, count + 1), 1

    def described(places):
        generator = JOINT.generator.with_weights(generator_V)
        noise = torch.ones(len(places), generator.described)
        labels = torch.arange(len(places)) % 2
        return generator.draw(dict(generator.weights), noise, labels, torch.tensor(places))

    before, sizes = described([*old, 256]), table.sizes_KS1[:, old].clone()
    move_sites(JOINT, generator_V, dict(zip(old, new, strict=True)))
    torch.testing.assert_close(described([*new, 256]), before, atol=5e-3, rtol=1e-3)
    assert (described(old) - before[:-1]).abs().amax(1).min() > 0.1
    assert (sorted(table.clocks()), table.sizes_KS1[:, new].equal(sizes)) == (sorted(new), True)
    once_V = generator_V.clone()
    move_sites(JOINT, generator_V, dict(zip(old, new, strict=True)))
    assert generator_V.equal(once_V)
