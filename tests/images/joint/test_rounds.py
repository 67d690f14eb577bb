"""Rounds of two `joint-` sites change every tensor as the plain loop of the method does."""

import itertools
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial

import msgspec
import numpy as np
import pytest
import torch
from torch.nn import functional

from p2pgan.config.toml import with_settings
from p2pgan.gan.checkpoint import to_bytes
from p2pgan.gan.size_table import AGE_UNIT, SIZE_UNIT, Merger
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint import family
from p2pgan.images.joint.replay import ReplayBatch
from tests.images.joint.plain_loop import Row, Site, nudged
from tests.images.plans import plan_of
from tests.sites import write_shaded

pytestmark = [pytest.mark.always, pytest.mark.usefixtures("rough_site_models")]

PAUSE = None
"""Among the rounds, this stands for 64 iterations at both sites that change no weight."""


@dataclass
class Case:
    rounds: list
    """The iterations of both sites in each round."""
    steps: int = 100
    age: int = 100
    """The iterations that each site, and the generator, have behind them."""
    absent: list = field(default_factory=list)
    """The clocks of further sites in the site table, which make no step during the test."""
    lanes: int = 1
    shift: float = 0.0
    """How far the warp moves all images at the start."""
    settings: dict = field(default_factory=dict)
    tolerance: float = 0.01
    """The error of a tensor that rounding may cause, as a share of its change in the round."""


CASES = {
    "the regression, which the small site ends first": Case(
        [(2, 2)] * 2, steps=0, age=0, settings={"exchange_every": 2}
    ),
    "the warm-up and its end": Case([(2, 2)] * 2, steps=0, age=61, settings={"exchange_every": 2}),
    "ever more unpaired images": Case([(3, 1)], steps=1166, settings={"batch_size": 5}, shift=0.4),
    "a slow site and the outer step": Case([(1, 1), (2, 1), (2, 1), (1, 2)]),
    "replay late in a long round": Case(
        [(1, 1), (9, 2)], settings={"exchange_every": 9}, tolerance=0.1
    ),
    "many sites, which fall silent": Case([(1, 1), (1, 1), PAUSE, (4, 1)], absent=[30, 90] * 3),
    "a site that left in its warm-up": Case([(1, 1), PAUSE, (4, 1)], absent=[63]),
    "many sites that push": Case([(1, 1)] * 2, absent=[90] * 6, settings={"exchange.draw": "auto"}),
    "two cores": Case([(1, 1), (3, 2)], lanes=2, settings={"train.learning_rate_d": 0.001}),
}


def cheap_features(_network, sizes=(8, 16, 16)):
    """Stands in for the frozen network, with maps of the same widths."""
    rng = torch.Generator().manual_seed(0)
    kernels = [torch.randn(width, 1, 2, 2, generator=rng) for width in (64, 128, 256)]
    return lambda view: [
        functional.conv2d(functional.avg_pool2d(view, size), kernel, stride=2).sigmoid()
        for size, kernel in zip(sizes, kernels, strict=True)
    ]


@pytest.fixture(scope="module")
def usual_plan(tmp_path_factory):
    """Two sites with one class in common, and one class that only the second has."""
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "a", "dark", 13, side=8)
    write_shaded(root / "b", "dark", 10, side=8)
    write_shaded(root / "b", "light", 21, side=8)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(family, "frozen_network", lambda *_: None)
        patch.setattr(family, "Features", cheap_features)
        yield plan_of(f"sites:{root}", model="joint-8-gray", train__precision="float32")


@pytest.fixture(scope="module")
def plan_with_masks(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    for site, classes in {"a": [0] * 13, "b": [0] * 13 + [1] * 21}.items():
        images, masks = drawn_shapes(len(classes), len(classes), (1, 2), side=8)
        np.savez(root / f"{site}.npz", images=images[..., 0], masks=masks, labels=classes)
    given = {"train__precision": "float32", "train__conditional": True, "site__min_patients": 4}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(family, "frozen_network", lambda *_: None)
        patch.setattr(family, "Features", partial(cheap_features, sizes=(2, 4, 8)))
        plan = plan_of(f"sites:{root}", model="joint-8-gray", masks=True, **given)
        return plan, plan.cohort(plan.nodes)


@pytest.fixture(autouse=True)
def nudged_replay(monkeypatch):
    loss = ReplayBatch.loss
    monkeypatch.setattr(ReplayBatch, "loss", lambda own, net, made: loss(own, net, nudged(made)))


@pytest.fixture(autouse=True)
def smooth_activation(monkeypatch):
    """At the kink of a leaky ReLU, a processor's rounding would choose between two gradients."""
    monkeypatch.setattr(
        functional, "leaky_relu", lambda x, slope: functional.softplus(x, 20).lerp(x, slope)
    )


def plain_site(plan, cohort, node, case):
    """Takes one of the cohort's sites to the start of the case, and returns its plain twin."""
    examples, name = cohort.task.examples[node], plan.nodes[node]
    # The warp then learns at a rate of its own, and the replay goes by classes alone.
    examples.softness, examples.clusters = 0.6, replace(examples.clusters, reach=torch.inf)
    numbers = deepcopy(plan.latents([name]).streams_of(0)[-1])
    slot = cohort.task.table.slot(name)
    descent, size = cohort.task._learners[node].descent, plan.model.generator.parameters
    for rows in (cohort.vectors["G"], cohort.scored):
        descent.named(descent.views(rows[node, :size]))["pose_bias"][2] = case.shift
    networks = [plan.model.networks[net].with_weights(cohort.vectors[net][node]) for net in "GD"]
    site = Site(*networks, examples, slot, numbers, plan.config, case.lanes)
    # Adam would magnify a gradient that is 0 but for rounding, so it starts with some history.
    squares = torch.full_like(cohort.vectors["D"][node], 1e-5)
    moments = {"D": to_bytes([0 * squares, squares])}
    cohort.recall(node, msgspec.structs.replace(cohort.remember(node), moments=moments))
    for one in site.head_squares:
        one.fill_(1e-5)
    table = plan.model.family.site_table(cohort.vectors["G"][node])
    skip(cohort, node, site, case.steps)
    site.age, table.age[0] = case.age, case.age / AGE_UNIT
    for slot, clock in enumerate(case.absent):
        site.table[slot] = row = Row(clock, [16.0, 4.0 * slot])
        table.clocks_S[slot], table.presence_S[slot] = clock / AGE_UNIT, 1
        table.sizes_KS1[:, slot, 0] = torch.tensor(row.sizes) / SIZE_UNIT
    return site


def skip(cohort, node, site, steps):
    cohort.task._learners[node].descent.steps += steps
    site.steps += steps


def named(network, vector):
    """Returns the tensors in a flat vector, by their names in the network's module."""
    (layer,) = network.layers
    pairs = zip(layer.entries, network.views(vector.clone()[None]), strict=True)
    return {entry.names[0]: entry.for_module(view[0]) for entry, view in pairs}


def product_tensors(plan, cohort, node):
    generator, heads = plan.model.generator, plan.model.discriminator
    found = named(generator, cohort.vectors["G"][node]) | named(heads, cohort.vectors["D"][node])
    average = named(generator, cohort.scored[node])
    return found | {f"average {name}": one for name, one in average.items()}


def plain_tensors(site):
    found = dict([*site.generator.named_parameters(), *site.heads.named_parameters()])
    found["profile"] = site.heads.profile
    return found | {f"average weights.{name}": one for name, one in site.average.items()}


@torch.no_grad()
def merge(plan, cohort, twins):
    """Averages the product's networks. Its twins go on from these, so that rounding cannot grow."""
    with plan.model.family.keeping_rows([*cohort.vectors["G"]], [], Merger()):
        for rows in cohort.vectors.values():
            rows[:] = rows.mean(0)
    table = twins[0].table | twins[1].table | {twins[0].slot: twins[0].table[twins[0].slot]}
    age = round((twins[0].age + twins[1].age) / 2)
    for node, site in enumerate(twins):
        merged = product_tensors(plan, cohort, node)
        for name, tensor in plain_tensors(site).items():
            tensor.copy_(merged[name])
        site.table, site.age = dict(table), age


@pytest.mark.parametrize("name", CASES)
def test_rounds_change_every_tensor_as_the_plain_loop_does(usual_plan, name):
    case = CASES[name]
    plan = replace(usual_plan, config=with_settings(usual_plan.config, case.settings))
    compare_rounds(plan, plan.cohort(plan.nodes, threads=case.lanes), case)


def test_rounds_with_masks_change_every_tensor_as_the_plain_loop_does(plan_with_masks, monkeypatch):
    answers = itertools.cycle([*["scattered"] * 3, None])  # for both labels of both sites
    monkeypatch.setattr("p2pgan.images.joint.examples.kind_of", lambda *_: next(answers))
    compare_rounds(*plan_with_masks, Case([(1, 1), (2, 1), (1, 2)], age=63, tolerance=0.05))


def compare_rounds(plan, cohort, case):
    twins = [plain_site(plan, cohort, node, case) for node in (0, 1)]
    for number, lengths in enumerate(case.rounds):
        for node, site in enumerate(twins):
            if lengths is PAUSE:
                skip(cohort, node, site, 64)
                continue
            before = product_tensors(plan, cohort, node)
            cohort.align(node, 0, lengths[node])
            losses = cohort.train(lengths[node], [node])
            wanted = site.round(lengths[node])

            assert [losses.d[node], losses.g[node]] == pytest.approx(wanted, rel=1e-3)
            made = product_tensors(plan, cohort, node)
            for key, tensor in plain_tensors(site).items():
                error, change = (made[key] - tensor).norm(), (tensor - before[key]).norm()
                assert error <= case.tolerance * (change + 1e-3), (number, node, key)
            table = plan.model.family.site_table(cohort.vectors["G"][node]).restored()
            assert table.iterations() == site.age
            assert table.clocks() == pytest.approx({k: row.clock for k, row in site.table.items()})
            for slot, row in site.table.items():
                assert table.sizes_KS1[:, slot, 0] * SIZE_UNIT == pytest.approx(row.sizes)
        if lengths is not PAUSE:
            merge(plan, cohort, twins)
