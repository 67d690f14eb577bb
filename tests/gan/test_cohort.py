"""One training step for all nodes against textbook trainings of one node after the other.

The reference builds each node's networks from `torch.nn` modules, takes the same batches and
latents, writes its losses out, and steps with one `torch.optim.Adam` per network. Both run in
float64, where they agree to `TOLERANCE`. (In float32 they need not: Adam divides a gradient by its
own size, so where the true one is 0, as at a bias before batch norm, it makes steps of rounding.)
"""

from collections import Counter
from dataclasses import dataclass, replace
from unittest.mock import Mock

import msgspec
import numpy as np
import pytest
import torch
from torch import nn
from torch.nn import functional

from p2pgan.config.training import TrainConfig
from p2pgan.gan.cohort import Cohort, Inputs, RowViews, adam_of
from p2pgan.gan.hardware import Hardware
from p2pgan.gan.latents import LatentSource, LatentStreams
from p2pgan.gan.losses import LOSSES
from p2pgan.gan.models import MODELS, model
from p2pgan.gan.optimizers import Adam, Sgd
from p2pgan.gan.training_step import Batch
from p2pgan.types import NETS
from tests.gan.pairs import CONV, DIGITS, fill, flatten, modules_of, narrowed

TOLERANCE = 1e-8
"""Largest difference of any value, after a few steps of Adam at 1e-3, in float64."""


def some_data(pair, nodes, batches, batch=5):
    rng = np.random.default_rng(42)
    return [
        (
            torch.from_numpy(rng.uniform(-1, 1, (nodes, batch, *pair.image_shape)).astype("f")),
            torch.from_numpy(rng.integers(max(pair.classes, 1), size=(nodes, batch))),
        )
        for _ in range(batches)
    ]


class Replay:
    """Hands out recorded batches, to each node from where it stopped."""

    def __init__(self, data):
        self.data = data
        self.taken = Counter()

    def __call__(self, nodes, count):
        begins = [(self.taken[node], node) for node in nodes]
        self.taken.update(dict.fromkeys(nodes, count))
        for number in range(count):
            own = [[part[node] for part in self.data[begin + number]] for begin, node in begins]
            images, labels = map(torch.stack, zip(*own, strict=True))
            yield Batch(images, labels)


def streams(nodes):
    return [
        LatentStreams(*(np.random.default_rng((9, node, purpose)) for purpose in range(3)))
        for node in nodes
    ]


def draw(source, batch):
    """The next latents of a source of one node."""
    return next(source.draws(range(1), 1, batch))


def initial(pair, nodes):
    """Another start for every node, so that none can pass for another."""
    return {
        net: torch.stack(
            [
                pair.networks[net].initial_vector(np.random.default_rng((5, node)), "he")
                for node in nodes
            ]
        )
        for net in NETS
    }


def make_cohort(
    pair,
    config,
    data,
    nodes,
    *,
    precise=False,
    machine=Hardware(),  # noqa: B008
    replay=Replay,
):
    """A cohort of some of the nodes, each with its own start, streams and share of the data."""
    rows = list(nodes)
    dtype = torch.float64 if precise else torch.float32
    classes = pair.classes * config.conditional
    batches = replay([(images[rows].to(dtype), labels[rows]) for images, labels in data])
    start = {net: vectors.to(dtype) for net, vectors in initial(pair, nodes).items()}
    if config.ema:
        start["G"] = start["G"].repeat(1, 2)
    return Cohort(
        pair,
        config,
        start,
        Inputs(
            batches,
            LatentSource(streams(nodes), pair.latent, classes=classes, dtype=dtype),
            data[0][0].shape[1],
        ),
        machine,
    )


@dataclass
class Textbook:
    """One node trained with torch's own modules, losses written out."""

    config: TrainConfig
    g: nn.Module
    d: nn.Module
    latents: LatentSource

    def __post_init__(self):
        rates = (self.config.learning_rate_g or 1e-3, self.config.learning_rate_d or 1e-3)
        betas = (self.config.beta1, self.config.beta2)
        self.adam_g = torch.optim.Adam(self.g.parameters(), rates[0], betas, foreach=False)
        self.adam_d = torch.optim.Adam(self.d.parameters(), rates[1], betas, foreach=False)

    def train(self, data):
        """Trains on the batches `(1, B, ...)`; mean losses of discriminator and generator."""
        steps = self.config.discriminator_steps
        d_losses, g_losses = [], []
        for first in range(0, len(data), steps):
            for images, labels in data[first : first + steps]:
                d_losses.append(self._step_d(images[0], labels[0]))
            g_losses.append(self._step_g(images[0]))
        return sum(d_losses) / len(d_losses), sum(g_losses) / len(g_losses)

    def _outputs(self, images, labels):
        y = self.d(images)
        if not self.config.projection:
            return y
        return torch.stack([row[:1] + row[1 + c] for row, c in zip(y, labels, strict=True)])

    def _step_d(self, images, labels):
        latents = draw(self.latents, len(images))
        fakes = self.g(latents.z_NBZ[0]).detach()
        real, fake = self._outputs(images, labels), self._outputs(fakes, latents.labels_NB[0])
        loss = self._judge(real[:, 0], fake[:, 0])
        if self.config.conditional and not self.config.projection:
            loss = loss + functional.cross_entropy(real[:, 1:], labels)
            loss = loss + functional.cross_entropy(fake[:, 1:], latents.labels_NB[0])
        if self.config.loss == "wgan-gp":
            loss = loss + self.config.gradient_penalty * self._penalty(images, fakes)
        if self.config.loss == "relativistic":
            for batch in (images, fakes):
                leaf = batch.clone().requires_grad_()
                (slopes,) = torch.autograd.grad(self.d(leaf)[:, 0].sum(), leaf, create_graph=True)
                loss = loss + self.config.gradient_penalty / 2 * slopes.square().sum() / len(leaf)
        self.adam_d.zero_grad()
        torch.autograd.backward(loss)
        self.adam_d.step()
        return float(loss.detach())

    def _step_g(self, images):
        latents = draw(self.latents, len(images))
        fake = self._outputs(self.g(latents.z_NBZ[0]), latents.labels_NB[0])
        partner = self.d(images)[:, 0] if self.config.loss == "relativistic" else 0
        p = torch.sigmoid(fake[:, 0] - partner)  # float64: no need for softplus here
        loss = {
            "minimax": torch.log(1 - p).mean(),
            "nonsaturating": -torch.log(p).mean(),
            "relativistic": -torch.log(p).mean(),
            "hinge": -fake[:, 0].mean(),
            "lsgan": 0.5 * (fake[:, 0] - 1).square().mean(),
            "wgan-gp": -fake[:, 0].mean(),
        }[self.config.loss]
        if self.config.conditional and not self.config.projection:
            loss = loss + functional.cross_entropy(fake[:, 1:], latents.labels_NB[0])
        self.adam_g.zero_grad()
        torch.autograd.backward(loss)
        self.adam_g.step()
        return float(loss.detach())

    def _judge(self, real, fake):
        ones, zeros = torch.ones_like(real), torch.zeros_like(fake)
        match self.config.loss:
            case "hinge":
                return (1 - real).clamp(min=0).mean() + (1 + fake).clamp(min=0).mean()
            case "relativistic":
                return -torch.sigmoid(real - fake).log().mean()
            case "lsgan":
                return 0.5 * (functional.mse_loss(real, ones) + functional.mse_loss(fake, zeros))
            case "wgan-gp":
                return fake.mean() - real.mean()
        return functional.binary_cross_entropy_with_logits(
            real, ones
        ) + functional.binary_cross_entropy_with_logits(fake, zeros)

    def _penalty(self, images, fakes):
        share = self.latents.proportions(range(1), len(images))[0].view(-1, 1, 1, 1)
        points = (share * images + (1 - share) * fakes).requires_grad_()
        (slopes,) = torch.autograd.grad(self.d(points)[:, 0].sum(), points, create_graph=True)
        return (slopes.flatten(1).square().sum(1).sqrt() - 1).square().mean()


def check_against_textbook(pair, config, nodes=3, iterations=4):
    """Vectors (buffers included) and mean losses of every node equal those of the textbook."""
    data = some_data(pair, nodes, iterations * config.discriminator_steps)
    cohort = make_cohort(pair, config, data, range(nodes), precise=True)
    losses = cohort.train(iterations)
    for node in range(nodes):
        g, d = (module.double() for module in modules_of(pair))
        start = initial(pair, [node])
        fill(g, start["G"][0])
        fill(d, start["D"][0])
        classes = pair.classes * config.conditional
        latents = LatentSource(streams([node]), pair.latent, classes=classes, dtype=torch.float64)
        row = slice(node, node + 1)
        own = [(images[row].double(), labels[row]) for images, labels in data]
        wanted_d, wanted_g = Textbook(config, g, d, latents).train(own)
        assert (cohort.vectors["G"][node] - flatten(g)).abs().max() < TOLERANCE
        assert (cohort.vectors["D"][node] - flatten(d)).abs().max() < TOLERANCE
        assert losses.d[node] == pytest.approx(wanted_d, rel=1e-6, abs=1e-6)  # kept in float32
        assert losses.g[node] == pytest.approx(wanted_g, rel=1e-6, abs=1e-6)
        assert (flatten(g) - start["G"][0]).abs().max() > 1e-3  # not a comparison of two starts


@pytest.mark.sampled
@pytest.mark.parametrize("name", LOSSES)
def test_nodes_equal_textbook_trainings(name):
    check_against_textbook(DIGITS, TrainConfig(loss=name))


@pytest.mark.sampled
@pytest.mark.parametrize("name", LOSSES)
def test_convolutional_nodes_with_batch_norm_equal_textbook_trainings(name):
    check_against_textbook(CONV, TrainConfig(loss=name))


@pytest.mark.always
@pytest.mark.parametrize("name", ["nonsaturating", "wgan-gp"])
def test_several_discriminator_steps_equal_textbook_trainings(name):
    check_against_textbook(DIGITS, TrainConfig(loss=name, discriminator_steps=3), iterations=2)


@pytest.mark.always
@pytest.mark.parametrize("name", ["nonsaturating", "wgan-gp"])
def test_conditional_nodes_equal_textbook_acgans(name):
    check_against_textbook(CONV, TrainConfig(loss=name, conditional=True))


def test_learning_rates_and_decays_are_each_networks_own():
    config = TrainConfig(learning_rate_g=3e-3, learning_rate_d=2e-3, beta1=0.3, beta2=0.9)
    check_against_textbook(DIGITS, config, nodes=2)


KINDS = [name for name in MODELS if not name.startswith(("res-64", "res-128"))]
"""The larger residual ones only have more of the same stages."""

MODELS_AND_LOSSES = [
    *((name, game, False) for name in KINDS for game in ("nonsaturating", "wgan-gp")),
    *((name, "nonsaturating", True) for name in KINDS if model(name).classes),
]


@pytest.mark.sampled
@pytest.mark.parametrize(("name", "game", "conditional"), MODELS_AND_LOSSES)
def test_every_model_equals_what_autograd_makes_of_it(name, game, conditional):
    """Mini-batch discrimination, class outputs and batch norm are all among them."""
    config = TrainConfig(
        loss=game, conditional=conditional, learning_rate_g=1e-3, learning_rate_d=1e-3
    )
    check_against_textbook(narrowed(model(name)), config, nodes=2, iterations=2)


def test_in_float32_training_stays_close_to_the_textbook():
    """What users run: a few steps in float32 against the same in float64."""
    data = some_data(DIGITS, 3, 4)
    single = vectors_after(make_cohort(DIGITS, TrainConfig(), data, range(3)), 4)
    double = vectors_after(make_cohort(DIGITS, TrainConfig(), data, range(3), precise=True), 4)
    for net in NETS:
        far = (single[net].double() - double[net]).abs() > 1e-5
        assert far.double().mean() < 1e-3


@pytest.mark.skipif(not torch.cuda.is_available(), reason="no CUDA device")
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
def test_a_gpu_computes_what_a_cpu_does(pair):
    data = some_data(pair, 4, 3)
    config = TrainConfig(conditional=bool(pair.classes))
    classes = pair.classes * config.conditional
    device = torch.device("cuda")
    on_gpu = Cohort(
        pair,
        config,
        {net: vectors.to(device) for net, vectors in initial(pair, range(4)).items()},
        Inputs(
            Replay([(images.to(device), labels.to(device)) for images, labels in data]),
            LatentSource(streams(range(4)), pair.latent, classes=classes, device=device),
            data[0][0].shape[1],
        ),
        Hardware(is_gpu=True),
    )
    vectors_after(on_gpu, 3)
    wanted = vectors_after(make_cohort(pair, config, data, range(4)), 3)
    for net in NETS:
        assert (on_gpu.vectors[net].cpu() - wanted[net]).norm() < 1e-3 * wanted[net].norm()


def vectors_after(cohort, *iterations):
    for count in iterations:
        cohort.train(count)
    return cohort.vectors


@pytest.mark.always
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
def test_a_cohort_equals_cohorts_of_one(pair):
    """The simulator and a daemon compute the same."""
    config = TrainConfig(loss="hinge")
    data = some_data(pair, 4, 5)
    together = vectors_after(make_cohort(pair, config, data, range(4), precise=True), 5)
    for node in range(4):
        alone = vectors_after(make_cohort(pair, config, data, [node], precise=True), 5)
        for net in NETS:
            assert (together[net][node] - alone[net][0]).abs().max() < TOLERANCE


@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
def test_a_node_does_not_feel_the_others_data(pair):
    """Nothing leaks between nodes that do not exchange: not one bit."""
    data = some_data(pair, 3, 4)
    before = vectors_after(make_cohort(pair, TrainConfig(), data, range(3)), 4)
    for images, _ in data:
        images[1] *= -1
    after = vectors_after(make_cohort(pair, TrainConfig(), data, range(3)), 4)
    for net in NETS:
        assert torch.equal(before[net][[0, 2]], after[net][[0, 2]])
        assert not torch.equal(before[net][1], after[net][1])


@pytest.mark.always
@pytest.mark.parametrize("loss", ["nonsaturating", "wgan-gp"])
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
def test_training_in_two_calls_is_training_in_one(pair, loss):
    """Bit for bit on one thread: a daemon's slices of a round change nothing."""
    config = TrainConfig(loss=loss, discriminator_steps=2)
    data = some_data(pair, 2, 14)
    threads = torch.get_num_threads()
    torch.set_num_threads(1)
    try:
        once = vectors_after(make_cohort(pair, config, data, range(2)), 7)
        twice = vectors_after(make_cohort(pair, config, data, range(2)), 3, 4)
    finally:
        torch.set_num_threads(threads)
    assert all(torch.equal(once[net], twice[net]) for net in NETS)


def test_reported_losses_are_means_over_the_call():
    data = some_data(DIGITS, 2, 4)
    whole = make_cohort(DIGITS, TrainConfig(), data, range(2)).train(4)
    cohort = make_cohort(DIGITS, TrainConfig(), data, range(2))
    single = [cohort.train(1) for _ in range(4)]
    np.testing.assert_allclose(whole.d, np.mean([s.d for s in single], axis=0), rtol=1e-5)
    np.testing.assert_allclose(whole.g, np.mean([s.g for s in single], axis=0), rtol=1e-5)
    assert whole.d.shape == whole.g.shape == (2,)


def test_a_step_of_one_player_leaves_the_other_alone():
    """Only the generator's batch statistics follow its images in discriminator steps too.

    A rate of almost 0 for one player shows what the other's steps do to it.
    """
    trained = CONV.generator.parameters
    data, still = some_data(CONV, 2, 3), 1e-30
    start = initial(CONV, range(2))
    only_d = make_cohort(CONV, TrainConfig(learning_rate_g=still), data, range(2))
    only_g = make_cohort(CONV, TrainConfig(learning_rate_d=still), data, range(2))
    only_d.train(3)
    only_g.train(3)
    assert (only_d.vectors["G"] - start["G"])[:, :trained].abs().max() < 1e-20
    assert not torch.equal(only_d.vectors["G"][:, trained:], start["G"][:, trained:])
    assert not torch.equal(only_d.vectors["D"], start["D"])
    assert (only_g.vectors["D"] - start["D"]).abs().max() < 1e-20
    assert not torch.equal(only_g.vectors["G"][:, :trained], start["G"][:, :trained])


def test_mixing_in_place_is_what_training_goes_on_from():
    """Whoever changes `vectors` in place changes the networks themselves."""
    data = some_data(DIGITS, 2, 4)
    cohort, other = (make_cohort(DIGITS, TrainConfig(), data, range(2)) for _ in range(2))
    cohort.train(2)
    other.train(2)
    for net in NETS:
        cohort.vectors[net].copy_(cohort.vectors[net].flip(0))
    before = {net: cohort.vectors[net].clone() for net in NETS}
    cohort.train(1)
    other.train(1)
    for net in NETS:  # a step of Adam is hardly longer than the learning rate
        assert 0 < (cohort.vectors[net] - before[net]).abs().max() < 3 * DIGITS.learning_rate
        assert not torch.equal(cohort.vectors[net], other.vectors[net])


CUTS = {"one by one": 1, "equal blocks": 2, "unequal blocks": 3}


@pytest.mark.slow
@pytest.mark.parametrize("block_nodes", CUTS.values(), ids=CUTS)
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
def test_the_result_does_not_depend_on_how_nodes_are_cut(pair, block_nodes):
    """The same vectors and losses as of all nodes in one block."""
    data = some_data(pair, 7, 6)

    def trained(machine):
        cohort = make_cohort(pair, TrainConfig(), data, range(7), precise=True, machine=machine)
        return cohort, [cohort.train(2), cohort.train(4)]

    cut, cut_losses = trained(Hardware(block_nodes=block_nodes))
    whole, whole_losses = trained(Hardware(block_nodes=7))
    assert len(cut.blocks) > 1
    assert len(whole.blocks) == 1
    for net in NETS:
        assert (cut.vectors[net] - whole.vectors[net]).abs().max() < TOLERANCE
    for mine, wanted in zip(cut_losses, whole_losses, strict=True):
        np.testing.assert_allclose(mine.d, wanted.d, rtol=1e-6)
        np.testing.assert_allclose(mine.g, wanted.g, rtol=1e-6)


SOME = [[0, 2, 3], [2], [0, 1, 2, 3, 4], [1, 4], [0, 2, 4]]
"""Who trains, round after round; nodes then differ in the steps that they have made."""


@pytest.mark.slow
@pytest.mark.parametrize("block_nodes", [1, 3, 5])
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: pair.name)
@pytest.mark.parametrize(("loss", "ema"), [("nonsaturating", 0.5), ("wgan-gp", 0.0)])
def test_some_nodes_train_as_if_the_others_were_not_there(pair, block_nodes, loss, ema):
    """Against cohorts of one, each with its own count of steps; who stands still stays as it is."""
    config, data = TrainConfig(loss=loss, ema=ema), some_data(pair, 5, 10)
    machine = Hardware(block_nodes=block_nodes)
    cohort = make_cohort(pair, config, data, range(5), precise=True, machine=machine)
    alone = [make_cohort(pair, config, data, [node], precise=True) for node in range(5)]
    for chosen in SOME:
        before = {net: cohort.vectors[net].clone() for net in NETS}
        losses = cohort.train(2, chosen)
        for node in range(5):
            if node in chosen:
                own = alone[node].train(2)
                assert losses.d[node] == pytest.approx(own.d[0], rel=1e-5)
                assert losses.g[node] == pytest.approx(own.g[0], rel=1e-5)
            else:
                assert np.isnan([losses.d[node], losses.g[node]]).all()
                assert all(
                    torch.equal(cohort.vectors[net][node], before[net][node]) for net in NETS
                )
    for node, single in enumerate(alone):
        for net in NETS:
            assert (cohort.vectors[net][node] - single.vectors[net][0]).abs().max() < TOLERANCE
        assert (cohort.scored[node] - single.scored[0]).abs().max() < TOLERANCE


def test_nobody_trains_and_nothing_happens():
    """As on a rank none of whose nodes was selected."""
    cohort = make_cohort(DIGITS, TrainConfig(), some_data(DIGITS, 2, 1), range(2))
    losses = cohort.train(1, [])
    assert np.isnan(losses.d).all()
    assert losses.d.shape == losses.g.shape == (2,)
    assert torch.equal(cohort.vectors["G"], initial(DIGITS, range(2))["G"])


def test_after_an_error_the_networks_are_still_there_and_finite():
    """Ctrl-C in the middle of a round: what is saved then is no half of a network."""

    class Failing(Replay):
        def __call__(self, nodes, count):
            yield from super().__call__(nodes, 2)
            raise KeyboardInterrupt

    data = some_data(DIGITS, 3, 2)
    cohort = make_cohort(
        DIGITS, TrainConfig(), data, range(3), machine=Hardware(block_nodes=2), replay=Failing
    )
    with pytest.raises(KeyboardInterrupt):
        cohort.train(5)
    wanted = vectors_after(make_cohort(DIGITS, TrainConfig(), data, range(3)), 2)
    for net in NETS:  # the first block has done two iterations, the second none
        torch.testing.assert_close(cohort.vectors[net][0], wanted[net][0])
        assert torch.equal(cohort.vectors[net][1:], initial(DIGITS, [1, 2])[net])


def test_training_leaves_the_number_of_threads_as_it_was():
    """Scores, and whatever else the process does, may share their calls among more."""
    before = torch.get_num_threads()
    torch.set_num_threads(3)
    try:
        make_cohort(DIGITS, TrainConfig(), some_data(DIGITS, 2, 1), range(2)).train(1)
        assert torch.get_num_threads() == 3
    finally:
        torch.set_num_threads(before)


def test_labels_mean_nothing_without_conditional_training():
    """The class outputs of the discriminator stay at their start."""
    data = some_data(CONV, 2, 4)
    cohort = make_cohort(CONV, TrainConfig(), data, range(2))
    cohort.train(4)
    start = initial(CONV, range(2))["D"]
    weight, bias = (CONV.discriminator.views(cohort.vectors["D"])[i] for i in (-2, -1))
    first_weight, first_bias = (CONV.discriminator.views(start)[i] for i in (-2, -1))
    assert torch.equal(weight[..., 1:], first_weight[..., 1:])
    assert torch.equal(bias[..., 1:], first_bias[..., 1:])
    assert not torch.equal(weight[..., 0], first_weight[..., 0])


def test_conditional_training_with_latents_without_classes_is_our_own_mistake():
    config = TrainConfig(conditional=True)
    with pytest.raises(AssertionError):
        Cohort(
            CONV,
            config,
            initial(CONV, [0]),
            Inputs(Replay(some_data(CONV, 1, 1)), LatentSource(streams([0]), CONV.latent), batch=5),
            Hardware(),
        )


def test_augmentation_changes_only_the_node_that_has_a_probability_which_it_remembers():
    data, config = some_data(DIGITS, 2, 3), TrainConfig(augment=True)
    plain = vectors_after(make_cohort(DIGITS, TrainConfig(), data, range(2)), 3)
    cohort = make_cohort(DIGITS, config, data, range(2))
    cohort.recall(1, msgspec.structs.replace(cohort.remember(1), augmented=0.7))
    augmented = vectors_after(cohort, 3)
    assert [torch.equal(augmented["G"][node], plain["G"][node]) for node in (0, 1)] == [True, False]
    assert 0 < abs(cohort.remember(1).augmented - 0.7) < 0.01


@pytest.mark.always
@pytest.mark.parametrize("name", ["hinge", "nonsaturating"])
def test_projection_equals_the_textbook(name):
    check_against_textbook(CONV, TrainConfig(loss=name, conditional=True, projection=True))


def untrained(**inputs):
    """Two nodes whose moving averages are their generators plus 1."""
    rows = initial(CONV, range(2))
    rows["G"] = torch.cat([rows["G"], rows["G"] + 1], 1)
    given = Inputs(Replay([]), LatentSource(streams(range(2)), CONV.latent), 5, **inputs)
    return Cohort(CONV, TrainConfig(ema=0.9), rows, given, Hardware(block_nodes=1))


def test_images_for_neighbors_come_from_the_moving_average():
    stores = Mock()
    assert untrained(stores=stores).pack(1, 7) is stores.pack.return_value
    node, generator, round_ = stores.pack.call_args.args
    assert (node, round_) == (1, 7)
    assert generator.equal(initial(CONV, [1])["G"][0] + 1)


def test_replayed_images_come_from_the_current_generator():
    stores = Mock()
    untrained(stores=stores).replay([1])
    (((node, generator), _),) = stores.replay.call_args_list
    assert node == 1
    assert generator.equal(initial(CONV, [1])["G"][0])


def test_received_images_reach_the_store_of_their_node():
    stores = Mock()
    untrained(stores=stores).take(1, b"images")
    stores.take.assert_called_once_with(1, b"images")


def test_a_task_is_told_where_a_node_is_in_its_round():
    task = Mock()
    untrained(task=task).align(1, 3, 8)
    task.align.assert_called_once_with(1, 3, 8)


@pytest.mark.parametrize("keeper", ["task", "stores"])
def test_a_nodes_memory_holds_its_own_place_in_the_data_and_its_further_state(keeper):
    kept, samplers = Mock(remember=lambda node: bytes([node])), [Mock(position=p) for p in "ab"]
    cohort = untrained(samplers=samplers, **{keeper: kept})
    cohort.recall(0, cohort.remember(1))
    kept.recall.assert_called_once_with(0, bytes([1]))
    samplers[0].go_to.assert_called_once_with("b")
    samplers[1].go_to.assert_not_called()


def test_forgetting_resets_only_the_named_network_of_the_named_node():
    cohort = make_cohort(CONV, TrainConfig(), some_data(CONV, 2, 1), range(2))
    cohort.train(1)
    cohort.forget([1], ["D"])
    assert [{*cohort.remember(node).moments} for node in range(2)] == [{"G", "D"}, {"G"}]


def test_a_row_ends_with_corrections_then_anchors_then_the_moving_average():
    rows = {
        net: torch.arange(float(parts)).repeat_interleave(CONV.networks[net].size)[None]
        for net, parts in (("G", 5), ("D", 4))
    }
    views = RowViews.of(CONV, TrainConfig(ema=0.9, tracking=True, proximal=0.1), rows)
    assert views.judged.unique().tolist() == [4]
    for net in NETS:
        parts = (views.vectors, views.exchanged, views.corrections, views.anchors)
        assert [part[net].unique().tolist() for part in parts] == [[0], [0, 1], [2], [3]]


@pytest.mark.parametrize(
    ("settings", "of_model", "expected"),
    [
        ({"learning_rate_g": 0.1, "learning_rate": 0.2}, 0.3, [0.1, 0.2]),
        ({"learning_rate_d": 0.1}, 0.3, [0.3, 0.1]),
        ({}, 0, [0.001, 0.001]),
        ({"optimizer": "sgd"}, 0, [0.05, 0.05]),
    ],
)
def test_the_most_specific_learning_rate_wins(settings, of_model, expected):
    pair = replace(CONV, learning_rate=of_model)
    found = [adam_of(TrainConfig(**settings), pair, net) for net in ("G", "D")]
    assert [one.learning_rate for one in found] == expected
    assert {*map(type, found)} == {Sgd if "optimizer" in settings else Adam}
