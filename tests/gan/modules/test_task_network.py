"""What a node does around the `step` of a user's task, tried without a run."""

import random
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from torch import nn
from torch.utils.data import DataLoader

import p2pgan
from p2pgan.data.memory import Stream
from p2pgan.errors import ConfigError
from p2pgan.gan.modules import dependence, preparing
from p2pgan.gan.modules.copies import all_seeded, copy_of, reseed
from p2pgan.gan.modules.state import CPU
from p2pgan.gan.modules.stepping import OwnStep
from p2pgan.gan.modules.task_network import (
    TaskLayer,
    layer_of,
    local_state_of,
    model_of,
    numbers_of,
    put,
    shared_entries,
    values_in,
    with_state,
)
from p2pgan.gan.serialisation import packed
from p2pgan.plan import own_step
from p2pgan.plan.own_step import TaskBatch, _read

pytestmark = pytest.mark.filterwarnings("ignore:.*got no gradient")


class Noting(p2pgan.Task):
    """Notes its batches, its random numbers and its rounds, and returns what it is told to."""

    def __init__(self, returns=float, **attributes):
        super().__init__()
        self.weight, self.returns = nn.Parameter(torch.zeros(1)), returns
        self.batches, self.draws, self.rounds = [], [], []
        for name, value in attributes.items():
            setattr(self, name, value)

    def step(self, batch):
        self.batches.append(batch)
        self.draws.append((torch.rand(1).item(), random.random(), np.random.rand()))  # noqa: NPY002
        self.weight.data += 1
        return self.returns(len(self.batches))

    def on_round(self, number, metrics):
        self.rounds.append((number, metrics))


def stepper(task, loader=(1,), seed=0):
    return OwnStep(TaskLayer(task, "task.py", False), seed, dict.fromkeys("ab", loader), 3, 99, CPU)


def train(step, iterations, node=0, weight=None, real=()):
    weight = torch.zeros(1, 1) if weight is None else weight
    block = SimpleNamespace(generator=SimpleNamespace(tensors=[weight]))
    return step.train(block, SimpleNamespace(real=real), [node], iterations)


def task_of(step, node=0):
    return step._nodes[node].task


def test_a_node_steps_its_own_copy_from_the_exchanged_weights_and_hands_them_back():
    task, weight = Noting().eval(), torch.full((1, 1), 10.0)
    step = stepper(task)
    train(step, 2, node=1, weight=weight)
    assert (weight.item(), task.batches, task_of(step).batches) == (12, [], [])
    assert (task_of(step, 1).node, task_of(step, 1).training) == ("b", True)


@pytest.mark.parametrize("pieces", [[7], [2, 2, 3], [1, 5, 1]])
def test_a_round_has_the_means_of_its_own_steps_however_the_training_is_cut_and_resumed(pieces):
    step = stepper(Noting())
    for iterations in pieces:
        losses, state, step = train(step, iterations), step.remember(0), stepper(Noting())
        step.recall(0, state)
    assert task_of(step).rounds == [(1, {"loss": 2}), (2, {"loss": 5})]
    assert (step.metrics(0), losses.g.item()) == ({"loss": 7}, 7 - (pieces[-1] - 1) / 2)
    train(step, 2)
    assert step.metrics(0) == {"loss": 8}


def test_a_loss_counts_as_it_was_when_the_step_returned_it():
    reused = torch.zeros(())
    assert train(stepper(Noting(lambda count: reused.fill_(count))), 3).g.item() == 2


@pytest.mark.parametrize(
    ("metrics", "expected"),
    [
        ({"x": 1, "loss": 2, "loss_g": 3, "loss_d": 4}, [4, 3]),
        ({"x": 1, "loss": 2}, [np.nan, 2]),
        ({"x": 1, "y": 2}, [np.nan, 1]),
    ],
)
def test_the_logged_losses_are_chosen_by_their_names(metrics, expected):
    losses = train(stepper(Noting(lambda _: metrics)), 1)
    np.testing.assert_array_equal([losses.d.item(), losses.g.item()], expected)


def test_a_task_without_a_loss_or_without_batches_is_refused():
    with pytest.raises(ConfigError, match="returns no loss"):
        train(stepper(Noting(lambda _: None)), 1)
    with pytest.raises(ConfigError, match="no batches"):
        train(stepper(Noting(), loader=()), 1)
    with pytest.raises(ConfigError, match="a number or a dict"):
        numbers_of(torch.ones(2), "task.py")
    assert numbers_of(0, "task.py") == {"loss": 0}


def test_random_numbers_differ_by_seed_node_and_step_and_leave_the_caller_s_alone():
    def draws(seed, node):
        train(step := stepper(Noting(), seed=seed), 2, node)
        return task_of(step, node).draws

    def state():
        return torch.get_rng_state().tolist(), random.getstate(), np.random.get_state()[1].tolist()  # noqa: NPY002

    before = state()
    assert len(np.unique([draws(0, 0), draws(0, 1), draws(1, 0)])) == 3 * 2 * 3
    assert (draws(0, 0), state()) == (draws(0, 0), before)


@pytest.mark.parametrize("has_generator", [False, True])
@pytest.mark.parametrize("cut", [2, 4, 7])
def test_every_epoch_has_each_example_once_in_a_new_order_also_after_a_resume(cut, has_generator):
    def fresh():
        own = torch.Generator().manual_seed(0) if has_generator else None
        return stepper(Noting(), DataLoader(range(8), 2, shuffle=True, generator=own))

    whole, first, resumed = fresh(), fresh(), fresh()
    train(whole, 12)
    train(first, cut)
    resumed.recall(0, first.remember(0))
    train(resumed, 12 - cut)
    epochs, again = (torch.cat(task_of(one).batches).view(3, 8) for one in (whole, resumed))
    assert epochs.equal(again)
    assert (epochs.sort().values.tolist(), len(epochs.unique(dim=0))) == ([[*range(8)]] * 3, 3)


@pytest.mark.parametrize(("shape", "ends"), [((1, 1, 1, 2), [10, 30]), ((1, 2), [-1, 1])])
def test_only_images_are_rescaled_to_the_task_s_range_in_training_and_in_scoring(shape, ends):
    task, x = Noting(range=(10, 30)), torch.tensor([-1.0, 1.0]).view(shape)
    step = stepper(task, None)
    train(step, 1, real=[SimpleNamespace(images=x[None], labels_NB=torch.tensor([[7]]))])
    model = model_of(lambda _: task, "", "task.py", "")
    scored = _read(model, x.numpy(), np.array([7]), np.array([0]))
    for inputs, labels in (task_of(step).batches[0], scored):
        assert (inputs.flatten().tolist(), labels.tolist()) == (ends, [7])


def test_local_keeps_a_part_and_its_aliases_at_the_node_but_not_a_name_that_begins_alike():
    critic = nn.Linear(1, 1, bias=False)
    task = Noting(
        local=("net", "body.1"),
        alias=critic,
        net=critic,
        net2=nn.Linear(1, 1, bias=False),
        body=nn.Sequential(*(nn.Linear(1, 1, bias=False) for _ in range(2))),
    )
    names = [entry.names[0] for entry in shared_entries(task)]
    assert names == ["weight", "net2.weight", "body.0.weight"]


def test_an_exchange_keeps_the_digits_and_large_integers_that_a_vector_cannot_hold():
    task = Noting(precise=nn.Parameter(torch.tensor([1 + 1e-12, 1], dtype=torch.float64)))
    task.register_buffer("counts", torch.tensor([2**40 + 1, 3]))
    entries = shared_entries(task)
    values = [one.clone() for one in values_in(task, entries, "task.py")]
    for one in values[1:]:
        one[1] *= 2
    put(task, entries, values)
    assert (task.precise.tolist(), task.counts.tolist()) == ([1 + 1e-12, 2], [2**40 + 1, 6])


@pytest.mark.parametrize(
    ("task", "reason"),
    [
        (p2pgan.Task(), "must define a method `step"),
        (Noting(local="weight"), "tuple of attribute names"),
        (Noting(local=(1,)), "tuple of attribute names"),
        (Noting(local=("weight",), norm=nn.BatchNorm1d(1, affine=False)), "nothing to exchange"),
        (Noting(waves=nn.Parameter(torch.zeros(1, dtype=torch.cfloat))), "complex.*`waves`"),
    ],
)
def test_a_task_that_cannot_be_trained_or_exchanged_is_refused(task, reason):
    with pytest.raises(ConfigError, match=reason):
        model_of(lambda _: task, "", "task.py", "")


class Sampling(Noting):
    shape = (1, 4, 4)

    def sample(self, count):
        return self.weight + torch.rand(count, *self.shape)


@pytest.mark.parametrize(
    ("shape", "images", "expected"),
    [
        ((1, 4, 4), True, True),
        ((3, 4, 9), True, True),
        ((1, 4, 4), False, False),
        ((2, 4, 4), True, False),
        ((1, 9, 3), True, False),
        ((3, 16), True, False),
    ],
)
def test_samples_are_scored_as_images_only_if_they_look_like_some(shape, images, expected):
    model = model_of(lambda _: Sampling(shape=shape, images=images), "", "task.py", "")
    assert (model.objective is None, model.image_shape == shape) == (expected, expected)


@pytest.mark.parametrize(("weight", "expected"), [(1000, -1), (2500, 0.5), (9000, 1)])
def test_image_samples_are_rescaled_from_the_task_s_range_and_clipped(weight, expected):
    network = model_of(lambda _: Sampling(range=(1000, 3000)), "", "task.py", "").generator
    vector, latents = torch.tensor([float(weight)]), torch.zeros(2, 1)
    exported = network.with_weights(vector)(latents)
    applied = network.layers[0].apply([vector[None]], latents[None], training=False)
    for samples in (exported, applied):
        assert samples.flatten().tolist() == pytest.approx([expected] * 32, abs=0.002)
    assert not network.task_of(vector).training


def test_a_sample_that_seeds_itself_is_warned_of():
    class Seeded(Noting):
        def sample(self, count):
            return torch.rand(count, generator=torch.Generator().manual_seed(0))

    with pytest.warns(UserWarning, match="same examples for every seed"):
        model_of(lambda _: Seeded(), "", "task.py", "")


def test_each_random_generator_of_a_task_gets_its_own_seed():
    def draws(seed):
        kinds = (torch.Generator, np.random.default_rng, np.random.RandomState, random.Random)
        task = Noting(sources=[kind() for kind in kinds * 2])
        reseed(task, seed)
        return [
            torch.rand(1, generator=one).item() if place % 4 == 0 else one.random()
            for place, one in enumerate(task.sources)
        ]

    assert draws(1) == draws(1)
    assert len({*draws(1), *draws(2)}) == 16


def test_a_model_s_name_follows_its_code_and_shapes_and_its_fingerprint_its_weights():
    def made(code, *values):
        return model_of(lambda _: Noting(weight=nn.Parameter(torch.tensor(values))), "", "", code)

    first, moved = made("x", 0.0), made("x", 1.0)
    assert first.name == moved.name
    assert first.fingerprint != moved.fingerprint
    assert len({first.name, made("y", 0.0).name, made("x", 0.0, 0.0).name}) == 3


def test_the_initial_weights_follow_the_run_s_seed_but_the_shapes_must_not():
    def made(seed, size=1):
        with all_seeded(seed):
            return Noting(weight=nn.Parameter(torch.rand(size)))

    def initial(make, seed):
        network = model_of(make, "", "task.py", "").generator
        return network.initial_vector(np.random.default_rng(seed), None).item()

    assert initial(made, 1) == initial(made, 1) != initial(made, 2)
    with pytest.raises(ConfigError, match="same architecture"):
        initial(lambda seed: made(seed, 2 if seed else 1), 1)


@pytest.mark.parametrize("size", [95, 6000])
def test_nodes_share_a_data_set_without_overlap_and_never_train_on_its_held_out_part(size):
    streams = Stream(range(size)).shared_by(3)
    held = torch.cat([*streams[1].loader(1000, is_held_out=True)]).tolist()
    shards = [torch.cat([*stream.loader(size)]).tolist() for stream in streams]
    assert sorted([*held, *shards[0], *shards[1], *shards[2]]) == [*range(size)]
    assert (len(held), np.ptp([*map(len, shards)])) == (min(250, -(-size // 10)), 1)
    assert {len(batch) for batch in Stream(range(95)).loader(8)} == {8}


class Evaluating(Noting):
    def evaluate(self, batch):
        return {"first": -1, "loss": batch[0].mean() * self.weight}


@pytest.fixture
def scoring():
    """Scores a task at a node that trains on the numbers 4 to 9 and holds out 100 to 104."""
    inputs, labels = np.arange(10, dtype=np.float32)[:, None], np.zeros(10, int)
    data = {"images": inputs, "training_targets": labels, "held_out_targets": labels}
    plan = SimpleNamespace(
        model=model_of(lambda _: Evaluating(), "", "task.py", ""),
        config=SimpleNamespace(batch_size=2, seed=0, score=SimpleNamespace(samples=99)),
        dataset=SimpleNamespace(**data, test_images=inputs + 100),
        shards={"a": np.arange(4, 10)},
        tests={"a": np.arange(5)},
        streams={},
        local_state=lambda _: b"",
    )
    return SimpleNamespace(plan=plan, device=CPU)


def test_a_score_is_the_mean_over_held_out_examples_and_a_vote_that_over_training_ones(scoring):
    score, vote = own_step.MetricScoring.score, own_step.MetricScoring.vote
    found = score(scoring, torch.ones(1), "a")
    assert (found.fid, found.metrics) == (102, {"first": -1, "loss": 102})
    assert vote(scoring, torch.ones(1), "a") == 6.5
    assert vote(scoring, torch.tensor([-torch.inf]), "a") == np.inf
    assert np.isnan(score(scoring, torch.tensor([-torch.inf]), "a").fid)
    scoring.plan.config.score.samples = 3
    assert vote(scoring, torch.ones(1), "a") == (4 + 6 + 8) / 3


def test_a_short_batch_is_filled_up_only_if_the_task_has_no_finite_score_for_it():
    def measured(short):
        return own_step._measured(lambda x: {"loss": x}, TaskBatch(short, 1, lambda: 5))

    assert [measured(1), measured(np.nan)] == [{"loss": 1}, {"loss": 5}]


class Shifted(p2pgan.Task):
    local = ("shift", "critic")

    def __init__(self):
        super().__init__()
        self.weight, self.shift, self.critic = (nn.Parameter(torch.zeros(1)) for _ in range(3))
        self.seen, self.scale = nn.Buffer(torch.empty(0)), 1

    def step(self, batch):
        self.shift.data += 2
        self.critic.data += 3
        self.seen, self.scale = batch, 5

    def sample(self, count):
        return self.scale * torch.randn(count, 1) + self.shift


def exported(**options):
    model = model_of(lambda _: Shifted(), "", "here", "")
    (trained := copy_of(layer_of(model).task)).step(torch.ones(2))
    model = with_state(model, packed(local_state_of(layer_of(model), trained)))
    model, notes = dependence.for_export(model, torch.zeros(1), **options)
    return model.generator.task_of(torch.zeros(1)), notes


def test_an_export_holds_only_the_local_state_that_sampling_needs():
    task, (held, withheld) = exported(is_state_dict=False)
    assert (task.shift.item(), task.critic.item()) == (2, 0)
    assert "holds `shift`" in held
    assert "`critic` of `local` stays here" in withheld


def test_a_state_dict_that_reveals_a_buffer_is_refused_and_names_what_it_lacks():
    with pytest.raises(ConfigError, match="hold `seen`, which nodes do not share"):
        exported(is_state_dict=True)
    _, (*_, lacking) = exported(is_state_dict=True, accept_leak=True)
    assert "lacks `scale`;" in lacking


def lazy_model():
    return preparing.pending(model_of(lambda _: Noting(net=nn.LazyLinear(2)), "", "here", ""))


def test_lazy_layers_get_the_same_shapes_from_data_as_from_a_checkpoint():
    whole = lazy_model().completion.from_data(lambda task: task.net(torch.ones(4, 3)))
    assert layer_of(whole).task.net.weight.shape == (2, 3)
    reopened = lazy_model().completion.from_outline(whole.outline)
    assert (reopened.digest(), reopened.completion) == (whole.digest(), None)


def test_a_lazy_layer_that_the_data_never_reaches_is_named():
    with pytest.raises(ConfigError, match=r"net\.weight.*no shape"):
        lazy_model().completion.from_data(lambda task: None)
