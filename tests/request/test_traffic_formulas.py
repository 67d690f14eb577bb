"""The formulas, against numbers that are worked out by hand, and against runs."""

import pytest

from p2pgan.cli.log_details import extent_of
from p2pgan.config.exchange import (
    CodecConfig,
    ExchangeConfig,
    FederatedConfig,
    SplitConfig,
    SwapConfig,
)
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from
from p2pgan.config.training import JudgesConfig, ReplayConfig, ScoreConfig, TrainConfig
from p2pgan.gan.md_gan import kept_values
from p2pgan.mixing.secure_keys import SECRET_BYTES
from p2pgan.mixing.secure_sum import INTRODUCTION_BYTES, PLACE_BYTES, SEALED_BYTES, most_bytes
from p2pgan.record.traffic import Prediction
from p2pgan.request.traffic_formulas import Communication, RunExtent, communication, predict
from p2pgan.sim.lockstep.run import simulate
from p2pgan.views.summary import RunState

G, D = 28_992, 24_961
"""Values of `mlp-digits`."""

MLP_D = 670_219
"""Values of the discriminator of `mlp-mnist`."""


def config(**changes):
    """As a run has resolved it."""
    settings = {
        "algorithm": "md-gan",
        "nodes": 10,
        "model": "mlp-digits",
        "batch_size": 16,
        "iterations": 100,
        "exchange_every": 30,
        **changes,
    }
    return RunConfig(**settings)


def made(iterations=100, rounds=4, **changes):
    settings = {"rounds": {"coordinator": rounds}, "is_networked": True, **changes}
    return RunExtent(iterations=iterations, **settings)


def test_md_gan_sends_two_batches_one_feedback_and_every_discriminator():
    """Thesis, table 5.3, with `2bd` as its text has it; moments make a discriminator threefold."""
    assert predict(config(), made()) == {
        "batches": Prediction(messages=1000, payload_bytes=1000 * 4 * 2 * 16 * 64),
        "feedback": Prediction(messages=1000, payload_bytes=1000 * 4 * 16 * 64),
        "move": Prediction(messages=30, payload_bytes=30 * 4 * 3 * D),
    }


def test_nobody_moves_after_the_last_round():
    half = predict(config(), made(iterations=60, rounds=2))
    assert half["move"].messages == 20


def test_what_does_not_travel_is_not_counted():
    still = predict(config(md=SplitConfig(moves=False)), made())
    assert still.keys() == {"batches", "feedback"}
    reset = predict(config(md=SplitConfig(moments="reset", discriminators=3)), made())
    assert reset["move"].payload_bytes == 3 * 3 * 4 * D
    assert reset["batches"].messages == 300


def test_a_label_goes_with_its_image_and_gets_no_feedback():
    settings = config(model="mlp-mnist", batch_size=10, train=TrainConfig(conditional=True))
    found = predict(settings, made(iterations=1))
    assert found["batches"].payload_bytes == 10 * 4 * 2 * 10 * 785
    assert found["feedback"].payload_bytes == 10 * 4 * 10 * 784


def test_sparse_feedback_is_values_and_positions():
    found = predict(config(md=SplitConfig(share=0.1)), made(iterations=1))
    assert found["feedback"].payload_bytes == 10 * 4 * 2 * 103  # a tenth of 1,024, rounded up


def test_who_judges_together_sends_logits_as_well():
    found = predict(config(judges=JudgesConfig(rule="odds")), made(iterations=1))
    assert found["feedback"].payload_bytes == 10 * 4 * 16 * 65


@pytest.mark.parametrize("share", [0.07, 1 / 3, 2 / 3, 0.3, 1e-9, 0.999, 0.123456])
@pytest.mark.parametrize("batch", [1, 7, 16, 100])
@pytest.mark.thinned
def test_as_many_values_are_predicted_as_are_kept(share, batch):
    """They are counted in two ways, which have to agree."""
    settings = config(md=SplitConfig(share=share), batch_size=batch)
    assert communication(settings).worker_sends == 4 * 2 * kept_values(batch * 64, share)


def test_a_lone_discriminator_moves_nowhere():
    alone = communication(config(nodes=1))
    assert (alone.between_workers, alone.among_workers) == (None, 0)
    assert "move" not in predict(config(nodes=1), made())


def test_with_a_coordinator_its_rounds_count():
    """A worker may have trained in vain."""
    settings = config(algorithm="fl-gan", nodes=2)
    found = predict(settings, made(rounds=3))
    ahead = RunExtent(iterations=100, rounds={"coordinator": 3, "0": 4, "1": 3}, is_networked=True)
    assert predict(settings, ahead) == found


def test_feedback_that_is_applied_as_it_comes_is_as_much_of_it():
    found = predict(config(md=SplitConfig(asynchronous=True)), made())
    assert (found["batches"].messages, found["feedback"].messages) == (1000, 1000)


def test_discriminators_of_several_kinds_are_dealt_in_turn():
    names = ("mlp-mnist", "mlp-mnist-small")
    settings = config(nodes=3, model="mlp-mnist", md=SplitConfig(models=names, moments="reset"))
    found = predict(settings, made(iterations=30, rounds=1))
    assert found["move"].payload_bytes == 4 * (2 * MLP_D + 118_411)
    assert communication(settings).between_workers == 4 * MLP_D


@pytest.mark.parametrize(
    ("fraction", "is_networked", "each_round"),
    [(1.0, False, 10), (1.0, True, 10), (0.5, False, 5), (0.5, True, 7), (0.01, False, 1)],
)
def test_fl_gan_sends_both_networks_each_way(fraction, is_networked, each_round):
    """Daemons ask 1.3 times as many as make a round."""
    settings = config(algorithm="fl-gan", fl=FederatedConfig(fraction=fraction))
    found = predict(settings, made(is_networked=is_networked))
    each = Prediction(messages=4 * each_round, payload_bytes=4 * each_round * 4 * (G + D))
    assert found == {"model": each, "update": each}


@pytest.mark.parametrize(("fraction", "chosen", "asked"), [(1.0, 10, 10), (0.5, 5, 7)])
def test_masked_updates_are_sent_by_those_alone_who_make_a_round(fraction, chosen, asked):
    """With tables of keys and shares, as `p2pgan.mixing.secure_sum` makes them."""
    settings = config(algorithm="fl-gan", fl=FederatedConfig(fraction=fraction, secure=True))
    found = predict(settings, made(rounds=1))
    size = 4 * (G + D)
    assert found["model"] == Prediction(messages=asked, payload_bytes=asked * size)
    assert found["masked"] == Prediction(messages=chosen, payload_bytes=chosen * size)
    roster = most_bytes(chosen)
    sealed = (PLACE_BYTES + SEALED_BYTES) * (chosen - 1)
    told = roster + sealed + PLACE_BYTES * chosen
    assert found["relay"] == Prediction(messages=3 * chosen, payload_bytes=chosen * told)
    said = chosen * (sealed + (PLACE_BYTES + SECRET_BYTES) * chosen)
    keys = asked * INTRODUCTION_BYTES
    assert found["shares"] == Prediction(messages=asked + 2 * chosen, payload_bytes=keys + said)
    simulated = predict(settings, made(rounds=1, is_networked=False))
    assert simulated.keys() == {"model", "update"}, "nobody masks what it sends to itself"


def test_gossip_sends_its_groups_once_a_round_and_node_or_to_as_many_as_it_pushes_to():
    rounds = {"0": 3, "1": 2}
    in_lockstep = RunExtent(iterations=60, rounds=rounds, is_networked=False)
    pushed = RunExtent(iterations=60, rounds=rounds, is_networked=True)
    settings = config(algorithm="gossip-ind", exchange=ExchangeConfig(fanout=2))
    found = predict(settings, in_lockstep)["mix"]
    assert found == Prediction(messages=10, payload_bytes=5 * 4 * (G + D), is_most=True)
    assert predict(settings, pushed)["mix"].messages == 20
    travel = config(algorithm="gossip", exchange=ExchangeConfig(moments="travel"))
    assert predict(travel, in_lockstep)["mix"].payload_bytes == 5 * 4 * 3 * (G + D)


def test_weights_are_pushed_and_pairs_are_half_as_many_where_all_meet_at_once():
    rounds = {"0": 3, "1": 3}
    in_lockstep = RunExtent(iterations=60, rounds=rounds, is_networked=False)
    daemons = RunExtent(iterations=60, rounds=rounds, is_networked=True)
    fanout = ExchangeConfig(fanout=2)
    size = 4 * (G + D)
    for algorithm, kind in (("gosgd", "mix"), ("push-sum", "mass")):
        settings = config(algorithm=algorithm, exchange=fanout)
        most = Prediction(messages=12, payload_bytes=12 * size, is_most=True)
        assert predict(settings, in_lockstep) == predict(settings, daemons) == {kind: most}
    pairs = config(algorithm="ad-psgd", exchange=fanout)
    for made_, each in ((in_lockstep, 3), (daemons, 6)):
        most = Prediction(messages=each, payload_bytes=each * size, is_most=True)
        assert predict(pairs, made_) == {"pair": most, "answer": most}


def test_a_run_that_has_just_begun_has_sent_nothing():
    """Its page is looked at all the same."""
    begun = RunExtent(iterations=0, rounds={"0": 0}, is_networked=True)
    for algorithm in ("gossip", "gossip-swap", "gossip-feedback", "gossip-samples"):
        predicted = predict(config(algorithm=algorithm), begun)
        assert {one.messages for one in predicted.values()} == {0}


def test_nothing_is_predicted_where_nothing_is_sent_or_no_model_is_named():
    for settings in (config(algorithm="standalone"), config(model=None)):
        assert predict(settings, made()) == {}
        assert communication(settings) == Communication()


def test_table_5_4_of_the_thesis_is_two_batches_of_float32_in_mebibytes():
    """CIFAR-10, 10 workers. Its 0.23 is `2bd`; for feedback, which is `bd`, it prints the same."""
    settings = config(model="cnn-cifar10", batch_size=10, iterations=50_000, exchange_every=500)
    found = communication(settings)
    assert (found.worker_receives, found.worker_sends) == (245_760, 122_880)
    assert round((found.worker_receives or 0) / 2**20, 2) == 0.23
    assert round((found.coordinator_sends or 0) / 2**20, 2) == 2.34  # there: 2.30
    assert (found.with_coordinator, found.among_workers) == (50_000, 99)
    hundred = communication(config(model="cnn-cifar10", batch_size=100))
    assert round((hundred.worker_receives or 0) / 2**20, 2) == 2.34


def test_the_communications_of_fl_gan_and_gossip():
    fl = communication(config(algorithm="fl-gan", nodes=3))
    assert (fl.coordinator_sends, fl.worker_sends) == (3 * 4 * (G + D), 4 * (G + D))
    assert (fl.with_coordinator, fl.between_workers, fl.among_workers) == (4, None, 0)
    gossip = communication(config(algorithm="gossip"))
    assert (gossip.between_workers, gossip.among_workers) == (4 * (G + D), 4)
    assert gossip.coordinator_sends is None


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("algorithm", "settings"),
    [
        ("fl-gan", {}),
        ("gossip", {}),
        ("gossip-ind", {}),
        ("gossip", {"train": TrainConfig(tracking=True)}),
        ("fl-gan", {"train": TrainConfig(tracking=True), "codec": CodecConfig(format="int8")}),
        ("gossip", {"codec": CodecConfig(format="bfloat16"), "train": TrainConfig(beta1=0)}),
        ("fl-gan", {"codec": CodecConfig(format="int8", feedback=True)}),
        ("gossip", {"codec": CodecConfig(format="int8", factored=True)}),
        ("gossip-ind", {"train": TrainConfig(tracking=True)}),
        ("gossip-swap", {"swap": SwapConfig(every=2, average_every=5)}),
        ("gossip-feedback", {"judges": JudgesConfig(rule="odds")}),
        ("md-gan", {"md": SplitConfig(images="bytes")}),
    ],
)
def test_a_simulated_run_sends_what_is_predicted(algorithm, settings, tmp_path):
    """With a draw that leaves nobody with itself, to the byte."""
    moments = "travel" if settings else "stay"
    asked = RunConfig(
        **settings,
        algorithm=algorithm,
        nodes=4,
        iterations=50,
        device="cpu",
        exchange=ExchangeConfig(fixed_points=False, moments=moments),
        score=ScoreConfig(every=0, samples=10),
    )
    finished = simulate(asked, tmp_path, tmp_path / "run", lambda simulation: None)
    measured = RunState.read(finished.directory)
    resolved = config_from(measured.history.settings, at="log")
    how_far = extent_of(measured)
    predicted = predict(resolved, how_far)
    found = {kind: (t.messages, t.payload_bytes) for kind, t in measured.kinds().items()}
    assert found == {kind: (p.messages, p.payload_bytes) for kind, p in predicted.items()}
    told = finished.summary["traffic"]["kinds"]
    assert {kind: (row["messages"], row["payload_bytes"]) for kind, row in told.items()} == found


def test_images_cost_a_byte_for_every_value_once_they_are_sent():
    """Of 3 rounds, two have images: the 50 of 64 pixels, their labels and whose they are."""
    replay = ReplayConfig(images=50, alone=0.5)
    settings = config(algorithm="gossip-samples", iterations=60, exchange_every=20, replay=replay)
    size = 8 + 52 + 50 * 64
    made_ = RunExtent(iterations=60, rounds={"0": 3, "1": 3}, is_networked=True)
    most = Prediction(messages=4, payload_bytes=4 * size, is_most=True)
    assert predict(settings, made_) == {"images": most}
    assert communication(settings) == Communication(between_workers=size, among_workers=2)


def test_a_moving_discriminator_counts_with_its_class_outputs():
    settings = config(classes=tuple("0123456789"), train=TrainConfig(conditional=True))
    assert communication(settings).between_workers == 4 * 3 * (D + 10 * 129)


def test_a_batch_of_bytes_has_a_scale_and_labels_of_a_word_each():
    settings = config(md=SplitConfig(images="bytes"), train=TrainConfig(conditional=True))
    assert communication(settings).worker_receives == 2 * (4 + 16 * 64 + 4 * 16)
