"""MD-GAN with a `joint-` model: its settings, its payloads and its coordinator."""

import numpy as np
import pytest
import torch

from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.images.example_sites import drawn_shapes
from p2pgan.images.joint import md_gan_step
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.md_gan_step import FLOW_POINTS, Answer, BatchUse
from p2pgan.images.joint.md_joint import JointCoordinator, JointPayloads
from p2pgan.images.joint.site_table import SiteTable
from p2pgan.node.md_gan import Parties
from p2pgan.node.work.md_gan import coordinator_gate, worker_gate
from p2pgan.plan.compatibility import check
from p2pgan.protocol.frames import Arrival
from p2pgan.request.traffic_formulas import communication
from tests.images.plans import defaults_of, plan_of
from tests.sites import write_shaded

CPU = torch.device("cpu")


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "a", "dark", 14, side=17, mode="RGB")
    write_shaded(root / "b", "light", 14, side=17, mode="RGB")
    return f"sites:{root}"


def parties_of(sites, **given):
    return Parties(plan_of(sites, algorithm="md-gan", train__conditional=True, **given))


def answer_of(payloads, rng, label=0):
    def normal(*shape):
        return torch.from_numpy(rng.standard_normal(shape, np.float32))

    batch, points = payloads.images.shape[0], (FLOW_POINTS, payloads.described)
    labels, times = torch.full((FLOW_POINTS,), label), normal(FLOW_POINTS, 1).sigmoid()
    return Answer(
        normal(*payloads.images.shape) / 10,
        14.0 * torch.eye(payloads.classes)[label, :, None],
        (normal(batch, payloads.described), labels[:batch]),
        (labels, normal(*points), times, normal(*points)),
        torch.ones(payloads.classes, payloads.described),
    )


def came(data, purpose):
    return Arrival(peer="a", exchange="a.1", nets=(), round=1, data=data, purpose=purpose)


@pytest.mark.slow
@pytest.mark.parametrize("given", [{}, {"md__asynchronous": True}, {"robust__generator": "median"}])
def test_it_is_the_default_on_own_images(sites, given):
    config = defaults_of(sites, algorithm="md-gan", **given)
    assert (config.model, config.md.images, config.train.loss) == ("joint-17", "bytes", "hinge")
    assert config.codec.format == "float32"


@pytest.mark.sampled
@pytest.mark.parametrize(
    "given",
    [
        {"md__batches": 1},
        {"md__logarithm": "natural"},
        {"md__models": ["mlp-digits"]},
        {"md__staleness": "parameter", "md__asynchronous": True},
        {"judges__rule": "forgiver-first"},
        {"judges__reminding": 1.0, "coordinator__lose_every": 900},
        {"train__discriminator_steps": 2},
        {"score__discriminators": True},
    ],
    ids=lambda given: next(iter(given)),
)
def test_settings_that_it_cannot_follow_are_refused(sites, given):
    with pytest.raises(ConfigError) as caught:
        check(defaults_of(sites, algorithm="md-gan", model="joint-17", **given), "lockstep")
    assert next(iter(given)).replace("__", ".") in caught.value.at


@pytest.mark.parametrize("images", ["float32", "bytes"])
@pytest.mark.parametrize("share", [1.0, 0.1])
def test_payloads_arrive_as_sent_and_have_the_predicted_size(sites, images, share):
    parties = parties_of(sites, md__images=images, md__share=share)
    payloads, predicted = JointPayloads.of(parties), communication(parties.config)
    sent = answer_of(payloads, np.random.default_rng(0), label=1)
    data = payloads.feedback(sent)
    assert len(data) == payloads.feedback_bytes == predicted.worker_sends
    assert coordinator_gate(parties)(came(data, "feedback"), 1) == ""
    got = payloads.read_feedback(data, CPU)
    torch.testing.assert_close(got[1:], sent[1:], atol=0, rtol=0)
    is_sent = sent.gradient.abs() > (sent.gradient.abs().quantile(0.91) if share < 1 else 0)
    torch.testing.assert_close(got.gradient[is_sent], sent.gradient[is_sent], atol=4e-3, rtol=0)

    fake = DescribedImages(sent.gradient.clamp(-1, 1), *sent.requests)
    data = payloads.batch(BatchUse.FULL, fake)
    assert len(data) == payloads.batches_bytes == predicted.worker_receives
    assert worker_gate(parties)(came(data, "batches"), 1) == ""
    stage, got = payloads.read_batch(data, CPU)
    assert stage is BatchUse.FULL
    torch.testing.assert_close(got, fake, atol=1 / 255, rtol=0)


@pytest.mark.slow
@pytest.mark.parametrize("images", ["float32", "bytes"])
def test_whatever_passes_a_gate_is_finite_and_in_range(sites, images):
    parties, rng = parties_of(sites, md__images=images), np.random.default_rng(0)
    payloads, gates = JointPayloads.of(parties), (coordinator_gate(parties), worker_gate(parties))
    answer = answer_of(payloads, rng)
    batch = payloads.batch(BatchUse.FULL, DescribedImages(answer.gradient, *answer.requests))
    reasons = set()
    for purpose, gate, data in zip(
        ("feedback", "batches"), gates, (payloads.feedback(answer), batch), strict=True
    ):
        for _ in range(150):
            values = np.frombuffer(data, "<f4").copy()
            place = int(len(values) ** rng.random()) - 1  # mostly near the labels
            values[place] = rng.choice([np.nan, np.inf, -1, 0.5, 7, 1e30])
            reasons.add(reason := gate(came(values.tobytes(), purpose), 1))
            if reason:
                continue
            if purpose == "feedback":
                got = payloads.read_feedback(values.tobytes(), CPU)
                labels, others = (
                    [got.requests[1], got.flow[0]],
                    [*got[:2], *got.requests, *got.flow],
                )
                assert got.sizes_K1.min() >= 0
            else:
                _, others = payloads.read_batch(values.tobytes(), CPU)
                labels = [others.labels_B]
            assert {*torch.cat(labels).tolist()} <= {0, 1}
            assert all(one.abs().max() < 1e4 for one in others)
    assert reasons >= {"", "malformed"}
    loud = payloads.feedback(answer._replace(gradient=1e4 * answer.gradient))
    assert gates[0](came(loud, "feedback"), 1) == "norm"


def test_malformed_feedback_changes_nothing(sites):
    parties = parties_of(sites)
    payloads, row = JointPayloads.of(parties), parties.generator_row()
    coordinator = JointCoordinator(parties, parties.source(row).player)
    answer = answer_of(payloads, np.random.default_rng(0))
    data = payloads.feedback(answer._replace(sizes_K1=-answer.sizes_K1))
    with pytest.raises(RemoteProtocolError, match="not between 0 and"):
        payloads.read_feedback(data, CPU)
    assert coordinator.learn({"a": data}) == ["a"]
    assert torch.equal(row, parties.generator_row())


@pytest.mark.slow
def test_a_late_worker_is_credited_only_with_its_own_answers(sites):
    parties, rng = parties_of(sites), np.random.default_rng(0)
    payloads, row, plan = JointPayloads.of(parties), parties.generator_row(), parties.plan
    coordinator = JointCoordinator(parties, parties.source(row).player)
    for workers in ("0", "0", "01"):
        coordinator.learn({one: payloads.feedback(answer_of(payloads, rng)) for one in workers})
    site_table = SiteTable.of(row[0, : plan.model.generator.size], plan.model.sites)
    assert site_table.iterations() == 3
    assert site_table.clocks() == {plan.size_table.slot("0"): 3, plan.size_table.slot("1"): 1}


@pytest.mark.slow
@pytest.mark.parametrize("change", ["none", "count", "class", "look"])
def test_a_worker_with_other_images_begins_a_new_edition(sites, change):
    parties, rng = parties_of(sites), np.random.default_rng(0)
    payloads, row, plan = JointPayloads.of(parties), parties.generator_row(), parties.plan
    coordinator = JointCoordinator(parties, parties.source(row).player)
    before, after = answer_of(payloads, rng), answer_of(payloads, rng, label=int(change == "class"))
    after.sizes_K1.mul_(2 if change == "count" else 1)
    after.class_means_KD.add_(1 if change == "look" else 0.1)
    for answer in (before, before, after, after):
        coordinator.learn({"0": payloads.feedback(answer)})
        restored(coordinator, unpacked(packed(coordinator), CPU))
    site_table, is_new = (
        SiteTable.of(row[0, : plan.model.generator.size], plan.model.sites),
        change in ("class", "look"),
    )
    assert site_table.clocks() == {plan.size_table.slot("0"): 2 if is_new else 4}
    assert bool(site_table.editions_S.any()) == is_new


def test_a_coordinator_resumes_from_a_state_without_the_workers_class_means(sites):
    parties = parties_of(sites)
    coordinator = JointCoordinator(parties, parties.source(parties.generator_row()).player)
    state = unpacked(before := packed(coordinator), CPU)
    del state["source"]["images"], state["source"]["format"]
    assert packed(restored(coordinator, state)) == before


@pytest.mark.slow
def test_the_images_of_a_lost_worker_are_not_forgotten(sites, monkeypatch):
    """The only worker that goes on asks for white images, and its gradients are faint."""
    parties = parties_of(sites, md__images="float32", train__precision="float32")
    payloads, model = JointPayloads.of(parties), parties.plan.model
    latents = torch.from_numpy(np.random.default_rng(1).standard_normal((1, 8, model.latent), "f"))
    latents[..., -2:] = torch.tensor([0.0, 1.0])
    monkeypatch.setattr(md_gan_step, "WARM_UP", 0)

    def drift(patience):
        monkeypatch.setattr(md_gan_step, "_PATIENCE", patience)
        row, rng = parties.generator_row(), np.random.default_rng(0)
        coordinator = JointCoordinator(parties, parties.source(row).player)
        views = model.generator.views(row[:, : model.generator.size])
        coordinator.learn({"b": payloads.feedback(answer_of(payloads, rng, label=1))})
        before = model.generator.apply(views, latents, training=False)
        answer = answer_of(payloads, rng)
        answer = answer._replace(gradient=torch.full_like(answer.gradient, -1e-4))
        for _ in range(16):
            coordinator.generate("a")
            coordinator.learn({"a": payloads.feedback(answer)})
        return (model.generator.apply(views, latents, training=False) - before).abs().mean()

    assert drift(patience=1) < 0.7 * drift(patience=100)


@pytest.mark.parametrize("images", ["float32", "bytes"])
def test_the_masks_that_fit_a_batch_arrive_with_its_feedback(tmp_path, images):
    for seed in (0, 1):
        pixels, masks = drawn_shapes(seed, 30, (1, 2), side=17)
        np.savez(tmp_path / f"{seed}.npz", images=pixels, masks=masks, labels=[0] * 30)
    plan = plan_of(f"sites:{tmp_path}", algorithm="md-gan", masks=True, md__images=images)
    payloads, rng = JointPayloads.of(Parties(plan)), np.random.default_rng(0)
    masks = torch.from_numpy(rng.choice([0, 1, 2, 255], (3, 17, 17)))
    sent = answer_of(payloads, rng)._replace(masks_BHW=masks)
    data = payloads.feedback(sent)
    assert len(data) == payloads.feedback_bytes == communication(plan.config).worker_sends
    torch.testing.assert_close(payloads.read_feedback(data, CPU)[1:], sent[1:], atol=0, rtol=0)
    masks[0, 0, 0] = 3
    with pytest.raises(RemoteProtocolError, match="unknown label"):
        payloads.read_feedback(payloads.feedback(sent), CPU)
