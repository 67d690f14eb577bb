"""MD-GAN's two sides on real networks."""

from pathlib import Path

import msgspec
import numpy as np
import pytest
import torch
from torch.nn.functional import softplus

from p2pgan.compression.formats import numbers
from p2pgan.config.exchange import SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig, ScoreConfig, TrainConfig
from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import load
from p2pgan.gan.md_gan import Fakes, combined, criticise
from p2pgan.mixing.coordinator import batches_of
from p2pgan.node.md_gan import Parties
from p2pgan.node.saving import Resumption, SealedState
from p2pgan.node.work.md_gan import CriticWork, GeneratorWork
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.protocol.instructions import Feedback
from p2pgan.types import COORDINATOR
from tests.node.seats import seat_of

CONFIG = RunConfig(
    algorithm="md-gan",
    nodes=3,
    iterations=20,
    batch_size=8,
    device="cpu",
    score=ScoreConfig(samples=50),
    md=SplitConfig(batches=2, moves=False),
)
SEALED = SealedState(machine=b"where", draws=()).encode()


def parties_of(tmp_path, **changes):
    return Parties(prepare(msgspec.structs.replace(CONFIG, **changes), tmp_path))


def arrival(data, slot=0, number=0):
    return Arrival(peer="x", exchange="x.1", nets=(), round=1, data=data, slot=slot, number=number)


class Team:
    """A coordinator and its workers, discriminator i on worker i."""

    def __init__(self, parties, tmp_path):
        self.parties = parties
        self.generator = GeneratorWork(
            parties, seat_of("coordinator", tmp_path / "c" / "checkpoint.safetensors")
        )
        self.critics = [
            CriticWork(parties, seat_of(node, tmp_path / node / "checkpoint.safetensors"))
            for node in parties.plan.nodes
        ]
        for slot, critic in enumerate(self.critics):
            critic.make(slot)

    def iterate(self, slots=range(3)):
        payloads, told, losses = self.generator.generate(slots), [], []
        for slot, payload in zip(slots, payloads, strict=True):
            done = self.critics[slot].criticise(arrival(payload, slot))
            told.append(Feedback(slot=slot, data=done.feedback))
            losses.append((done.loss_g, done.loss_d))
        assert not self.generator.learn(told)
        return losses

    @property
    def weights(self):
        return self.generator._row_1E[0].numpy().tobytes()


def by_hand(parties, iterations):
    """The generator after so many iterations, out of the functions that both sides are made of."""
    row = parties.generator_row()
    source, nodes = parties.source(row), parties.plan.nodes
    rows = torch.cat([parties.discriminator_row(slot) for slot in range(3)])
    critics = parties.critics(parties.network(0), rows)
    real = parties.real(nodes)(range(3), iterations)
    for _ in range(iterations):
        with torch.inference_mode():
            made = source.generate(2)
            judged = [batches_of(slot, 2)[0] for slot in range(3)]
            learnt = [batches_of(slot, 2)[1] for slot in range(3)]
            done = criticise(
                critics,
                next(real),
                Fakes(made.images[learnt], made.labels_KB[learnt]),
                Fakes(made.images[judged], made.labels_KB[judged]),
                iter(()),
            )
            source.learn(made, combined([told.gradient for told in done.opinions], judged, 2))
    return row[0]


def test_apart_they_compute_what_they_compute_together(tmp_path):
    parties = parties_of(tmp_path)
    team = Team(parties, tmp_path)
    for _ in range(5):
        losses = team.iterate()
    assert np.isfinite(losses).all()
    size = parties.plan.model.generator.size
    apart = np.frombuffer(team.weights, dtype="f4")[:size]
    np.testing.assert_allclose(apart, by_hand(parties, 5).numpy(), rtol=1e-4, atol=1e-6)


def test_workers_that_judge_together_judge_the_same_images(tmp_path):
    """What comes of it is the gradient of the joint loss in the generator's weights."""
    parties = parties_of(tmp_path, judges=JudgesConfig(rule="odds"), partition="by-class")
    team = Team(parties, tmp_path)
    payloads = team.generator.generate(range(3))
    assert payloads[0] == payloads[1] == payloads[2]
    done = [team.critics[slot].criticise(arrival(payloads[0], slot)) for slot in range(3)]
    size, start = parties.plan.model.generator.size, parties.generator_row()
    team.generator.learn([Feedback(slot=s, data=one.feedback) for s, one in enumerate(done)])

    pair, weights_P = parties.plan.model, start[0, :size].clone().requires_grad_()
    (latents,) = parties.plan.latents([COORDINATOR]).draws(range(1), 1, 8)
    images = pair.generator.apply(
        pair.generator.views(weights_P[None]), latents.z_NBZ.clone(), training=True
    )
    logits_JB = torch.stack(
        [
            pair.discriminator.apply(
                pair.discriminator.views(critic._row_1E[:, : pair.discriminator.size].clone()),
                images,
                training=True,
            )[0, :, 0]
            for critic in team.critics
        ]
    )
    shards = torch.tensor([len(parties.plan.shards[node]) for node in "012"]).float()
    joint_B = (logits_JB + (shards / shards.sum()).log()[:, None]).logsumexp(0)
    (gradient_P,) = torch.autograd.grad(softplus(-joint_B).mean(), weights_P)
    learned_P = team.generator._row_1E[0, size : 2 * size] / (1 - parties.config.train.beta1)
    torch.testing.assert_close(learned_P, gradient_P, rtol=1e-3, atol=1e-6)


def test_each_is_sent_the_two_batches_that_are_due_to_it(tmp_path):
    parties = parties_of(tmp_path)
    payloads = Team(parties, tmp_path).generator.generate(range(3))
    half = len(payloads[0]) // 2
    assert payloads[0][:half] != payloads[0][half:]
    assert payloads[0] == payloads[2]
    assert payloads[1] == payloads[0][half:] + payloads[0][:half]


def test_a_discriminator_that_has_moved_goes_on_where_it_was(tmp_path):
    """With its moments and the number of its steps."""
    here, there = (Team(parties_of(tmp_path), tmp_path) for _ in range(2))
    for team in (here, there):
        team.iterate()
    data, steps = there.critics[0].pack()
    assert steps == 1
    there.critics[0].take(arrival(data, 0, steps))
    assert here.iterate() == there.iterate()
    assert here.weights == there.weights


def test_without_their_moments_discriminators_start_adam_again(tmp_path):
    parties = parties_of(tmp_path, md=SplitConfig(batches=2, moments="reset"))
    team = Team(parties, tmp_path)
    team.iterate()
    data, _ = team.critics[0].pack()
    assert len(data) == 4 * parties.network(0).size
    team.critics[1].take(arrival(data, 0, 77))
    packed, steps = team.critics[1].pack()
    assert (packed, steps) == (data, 0)


def test_feedback_that_makes_no_sense_is_left_out(tmp_path):
    parties = parties_of(tmp_path, md=SplitConfig(batches=2, share=0.1))
    whole, spoilt = (Team(parties, tmp_path / name) for name in "ab")
    for team in (whole, spoilt):
        payloads = team.generator.generate(range(3))
        told = [
            Feedback(slot=slot, data=team.critics[slot].criticise(arrival(data, slot)).feedback)
            for slot, data in enumerate(payloads)
        ]
        if team is spoilt:
            values = np.frombuffer(told[1].data, dtype="<f4").copy()
            values[-1] = 0.5
            told[1] = Feedback(slot=1, data=values.tobytes())
            assert team.generator.learn(told) == [1]
        else:
            assert team.generator.learn([told[0], told[2]]) == []
    assert whole.weights == spoilt.weights


def test_without_any_feedback_that_makes_sense_nothing_is_learned(tmp_path):
    team = Team(parties_of(tmp_path, md=SplitConfig(batches=2, share=0.1)), tmp_path)
    before = team.weights
    team.generator.generate([0])
    bad = np.full(2 * 52, 9.5, dtype="<f4").tobytes()
    assert team.generator.learn([Feedback(slot=0, data=bad)]) == [0]
    assert team.weights == before


def test_asynchronously_each_is_served_on_its_own(tmp_path):
    """Feedback counts where the generator is by then; the order of arrivals is any."""
    team = Team(parties_of(tmp_path, md=SplitConfig(batches=2, asynchronous=True)), tmp_path)
    payloads = list(team.generator.generate(range(3)))
    for slot in (2, 0, 0, 1):
        done = team.critics[slot].criticise(arrival(payloads[slot], slot))
        assert team.generator.learn([Feedback(slot=slot, data=done.feedback)]) == []
        (payloads[slot],) = team.generator.generate([slot])
    assert team.generator._source.player.steps == 4


@pytest.mark.parametrize("ema", [0.0, 0.9])
def test_a_coordinator_goes_on_where_it_was_saved(tmp_path, ema):
    """Networks, moments, running mean and latents: the next iterations are the same to the bit."""
    parties = parties_of(tmp_path, train=TrainConfig(ema=ema))
    team = Team(parties, tmp_path)
    for _ in range(3):
        team.iterate()
    path = team.generator.save(SEALED)
    saved = Resumption.read(path, parties.plan.model)
    assert (saved.checkpoint.iterations, saved.sealed.machine) == (3, b"where")
    assert (saved.checkpoint.ema is not None) == bool(ema)
    again = GeneratorWork(parties, seat_of("coordinator", path, saved))
    feedback = np.random.default_rng(0).normal(size=8 * 64).astype("<f4").tobytes()
    for _ in range(3):
        assert again.generate([0, 1]) == team.generator.generate([0, 1])
        for work in (again, team.generator):
            work.learn([Feedback(slot=slot, data=feedback) for slot in (0, 1)])
    assert again._row_1E[0].numpy().tobytes() == team.weights


def test_a_worker_saves_its_discriminator_alone(tmp_path):
    parties = parties_of(tmp_path)
    team = Team(parties, tmp_path)
    team.iterate()
    path = team.critics[2].save(b"2")
    assert path is not None
    saved = load(path, parties.plan.model)
    assert (saved.node, saved.iterations, set(saved.vectors)) == ("2", 1, {"D"})
    assert not saved.kept, "nobody goes on from it"
    with pytest.raises(CheckpointError, match="only a discriminator"):
        _ = saved.generator


def test_an_idle_worker_saves_nothing(tmp_path):
    """And leaves nothing of an earlier start: another worker has that discriminator."""
    path = tmp_path / "checkpoint.safetensors"
    work = CriticWork(parties_of(tmp_path), seat_of("0", path))
    assert work.save(b"") is None
    path.write_text("old")
    assert work.save(b"") is None
    assert not path.exists()


def test_the_generator_is_scored_and_saved(tmp_path):
    parties = parties_of(tmp_path)
    team = Team(parties, tmp_path)
    team.iterate()
    assert team.generator.score().samples == 50
    saved = load(team.generator.save(SEALED), parties.plan.model)
    assert (saved.node, set(saved.vectors)) == ("coordinator", {"G"})
    assert parties.plan.score(saved.generator, "coordinator").fid == team.generator.score().fid


def test_without_test_images_it_saves_pictures_and_scores_nothing(tmp_path):
    settings = msgspec.structs.replace(CONFIG, dataset="own", model="mlp-digits")
    parties = Parties(prepare(settings, tmp_path, is_coordinator=True))
    work = GeneratorWork(parties, seat_of("coordinator", tmp_path / "c" / "checkpoint"))
    done = work.score()
    assert (done.samples, done.fid, done.ms) == (0, None, None)
    assert done.saved is not None
    assert Path(done.saved.path).is_file()


def test_a_discriminator_more_is_asked_as_the_others(tmp_path):
    """A worker has come since."""
    md = SplitConfig(batches=2)
    team = Team(parties_of(tmp_path, md=md, judges=JudgesConfig(rule="odds")), tmp_path)
    worker = CriticWork(team.parties, seat_of("0", tmp_path / "new"))
    worker.make(3)
    team.critics.append(worker)
    before = team.weights
    team.iterate(range(4))
    assert team.weights != before


@pytest.mark.parametrize("seed", range(3))
def test_workers_in_changing_batches_compute_what_they_compute_alone(tmp_path, seed):
    """Between iterations, discriminators are saved and passed on."""
    rng, parties = np.random.default_rng(seed), parties_of(tmp_path)
    batched, alone = Team(parties, tmp_path / "batched"), Team(parties, tmp_path / "alone")
    for _ in range(12):
        payloads = [*map(arrival, alone.generator.generate(range(3)), range(3), strict=True)]
        expected = [*map(CriticWork.criticise, alone.critics, payloads, strict=True)]
        orders, found = [*zip(batched.critics, payloads, strict=True)], []
        for part in filter(None, (orders[: (cut := rng.choice([0, 0, 1, 2]))], orders[cut:])):
            found += part[0][0].criticise_all(part)
        for ours, theirs in zip(found, expected, strict=True):
            torch.testing.assert_close(numbers(ours.feedback), numbers(theirs.feedback))
        slot, action = int(rng.integers(3)), rng.choice(["save", "move", "none"])
        if action == "save":
            paths = [team.critics[slot].save(SEALED) for team in (batched, alone)]
            torch.testing.assert_close(*(load(path, None).vectors["D"] for path in paths))
        elif action == "move":
            for team in (batched, alone):
                data, steps = team.critics[slot].pack()
                team.critics[slot - 1].take(arrival(data, (slot - 1) % 3, steps))
