"""What cannot be dealt out is refused by one clear error, before anything is made."""

from pathlib import Path

import msgspec
import pytest
from torch import nn

from p2pgan.config.exchange import (
    CodecConfig,
    CoordinatorConfig,
    ExchangeConfig,
    FederatedConfig,
    SplitConfig,
)
from p2pgan.config.robust import AttackConfig, RobustConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import JudgesConfig, PrivacyConfig, ReplayConfig, TrainConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.mixing.algorithms import algorithm
from p2pgan.overlay.resolve import resolve
from p2pgan.plan import compatibility
from p2pgan.plan.own_code.loading import admit
from p2pgan.plan.prepare import prepare
from p2pgan.plan.validation import (
    check_arrivals,
    check_members,
    check_parties,
    check_privacy,
    check_rules,
    check_secure,
    check_together,
)
from p2pgan.seeds import stream

DIGITS = model("mlp-digits")
PRIVATE = PrivacyConfig(noise=1.0)


def check_combination(config, chosen):
    compatibility.check(config, None, chosen)


def in_turn(check, config, chosen, *more):
    """Makes a check as a run does, which has refused conflicts between settings before."""
    check_combination(config, chosen)
    check(config, chosen, *more)


def split(workers=4, lose_every=0, iterations=40, **md):
    config = RunConfig(
        algorithm="md-gan",
        iterations=iterations,
        md=SplitConfig(**md),
        coordinator=CoordinatorConfig(lose_every=lose_every),
    )
    check_combination(config, algorithm("md-gan"))
    check_parties(config, DIGITS, workers, 16)


def complaint(**settings):
    with pytest.raises(ConfigError) as caught:
        split(**settings)
    assert "\n" not in str(caught.value)
    return caught.value


def test_more_discriminators_than_workers():
    error = complaint(discriminators=5)
    assert (error.at, error.got) == ("md.discriminators", "`5`")
    assert "at most 4 discriminators" in error.expected
    split(discriminators=4)


@pytest.mark.parametrize("batches", [3, "3"])
def test_more_batches_than_discriminators(batches):
    error = complaint(discriminators=2, batches=batches)
    assert (error.at, error.got) == ("md.batches", "`3`")
    assert "at most 2 batches" in error.expected
    split(discriminators=3, batches=batches)


@pytest.mark.parametrize("name", ["mlp-mnist", "cnn-cifar10"])
def test_discriminators_of_other_images(name):
    error = complaint(models=("mlp-digits", name))
    assert error.at == "md.models"
    assert f"`{name}`" in error.got
    split(models=("mlp-digits", "mlp-digits"))


def test_discriminators_of_other_classes():
    """They would be asked for class outputs that they do not have."""
    config = RunConfig(algorithm="md-gan", md=SplitConfig(models=("cnn-mnist-ch4",)))
    with pytest.raises(ConfigError) as caught:
        check_parties(config, model("cnn-mnist"), 4, 16)
    assert caught.value.at == "md.models"
    assert "10 classes" in caught.value.expected


def test_an_unknown_model_comes_with_the_nearest():
    assert "mlp-digits" in str(complaint(models=("mlp-digit",)))


@pytest.mark.parametrize("rule", ["delay", "parameter"])
def test_staleness_where_nothing_is_late(rule):
    error = complaint(staleness=rule)
    assert (error.at, error.got) == ("md.staleness", f"`{rule}`")
    assert "md.asynchronous=true" in error.hint
    split(staleness=rule, asynchronous=True)


@pytest.mark.parametrize(
    ("iterations", "workers", "least"), [(40, 4, 10), (41, 4, 11), (3, 4, 1), (100, 1, 100)]
)
def test_somebody_has_to_be_left(iterations, workers, least):
    """A fault is after each so many iterations but for the last one."""
    split(workers=workers, iterations=iterations, lose_every=least)
    faults = sum(done % least == 0 for done in range(1, iterations))
    assert faults < workers
    if least > 1:
        error = complaint(workers=workers, iterations=iterations, lose_every=least - 1)
        assert error.at == "coordinator.lose_every"
        assert f"at least {least}" in error.expected
        assert sum(done % (least - 1) == 0 for done in range(1, iterations)) >= workers


def prepared(**settings):
    return prepare(RunConfig(**{"nodes": 4, "iterations": 40} | settings), Path("no-data-needed"))


def test_preparing_asks():
    with pytest.raises(ConfigError, match=r"md\.discriminators"):
        prepared(algorithm="md-gan", md=SplitConfig(discriminators=5))


@pytest.mark.parametrize("algorithm", ["gossip", "fl-gan"])
def test_other_algorithms_do_not_mind(algorithm):
    prepared(algorithm=algorithm, md=SplitConfig(discriminators=5, staleness="delay"))


def test_one_generator_has_no_last_step():
    config = RunConfig(algorithm="md-gan", final="agree")
    with pytest.raises(ConfigError, match="at --final"):
        check_combination(config, algorithm("md-gan"))


def rules(name, nodes=10, **settings):
    in_turn(check_rules, RunConfig(algorithm=name, **settings), algorithm(name), nodes)


BOTH = RobustConfig(generator="krum:3", discriminator="krum:3")
FEEDBACK = RobustConfig(generator="median")
CLIPPED = RobustConfig(generator="clipped-gossip")


@pytest.mark.parametrize(
    ("name", "settings", "expected"),
    [
        ("gosgd", {"robust": BOTH}, r"cannot be combined with `gosgd`"),
        ("gossip-swap", {"robust": CLIPPED}, r"cannot be combined with `gossip-swap`"),
        (
            "gossip",
            {"robust": CLIPPED, "exchange": ExchangeConfig(moments="travel")},
            r"cannot be combined with `exchange.moments=travel`",
        ),
        (
            "gossip-ind",
            {"robust": RobustConfig(generator="centred-clipping")},
            r"at robust.generator",
        ),
        ("fl-gan", {"robust": CLIPPED}, r"at robust.generator"),
        ("fl-gan", {"robust": BOTH, "nodes": 8}, r"at least 9 workers.*got `8`"),
        ("fl-gan", {"robust": BOTH, "fl": FederatedConfig(fraction=0.5)}, r"got `5`"),
        ("fl-gan", {"robust": BOTH, "final": "average"}, r"`final=average`"),
        (
            "fl-gan",
            {
                "robust": RobustConfig(generator="centred-clipping:1"),
                "exchange": ExchangeConfig(moments="travel"),
            },
            r"`centred-clipping` without a distance",
        ),
        ("md-gan", {"robust": BOTH, "md": SplitConfig(batches=1)}, r"at robust.discriminator"),
        (
            "md-gan",
            {"robust": RobustConfig(generator="krum:2")},
            r"at least 7 discriminators.*got `3`",
        ),
        (
            "md-gan",
            {"robust": FEEDBACK, "md": SplitConfig(asynchronous=True)},
            r"`md.asynchronous=true`",
        ),
        ("md-gan", {"robust": FEEDBACK, "md": SplitConfig(share=0.1)}, "coordinate-wise"),
    ],
)
def test_rules_that_would_not_protect(name, settings, expected):
    with pytest.raises(ConfigError, match=expected):
        rules(name, **{"nodes": 10} | settings)


def test_rules_that_would():
    rules("fl-gan", robust=BOTH)
    rules("md-gan", robust=FEEDBACK)
    rules("md-gan", robust=RobustConfig(generator="krum:3"), md=SplitConfig(batches=1))
    rules("standalone", robust=BOTH)
    rules("centralised", nodes=1, robust=BOTH)


@pytest.mark.parametrize(
    ("name", "kind", "fine"),
    [
        ("gossip", "wrong-labels", "one-class"),
        ("fl-gan", "dissensus", "little"),
        ("md-gan", "little", "noise"),
        ("md-gan", "free-rider", "inverted-images"),
    ],
)
def test_attacks_that_would_do_nothing(name, kind, fine):
    """Whoever tries a rule against them would think that it withstands."""
    with pytest.raises(ConfigError, match=rf"{kind}`.* - at attack\.kind"):
        check_combination(RunConfig(attack=AttackConfig(kind=kind)), algorithm(name))
    check_combination(RunConfig(attack=AttackConfig(kind=fine)), algorithm(name))


@pytest.mark.parametrize(
    ("rule", "exchange", "family", "needed"),
    [
        ("median", ExchangeConfig(), "complete", 2),
        ("median", ExchangeConfig(fanout=4), "complete", 2),  # which a permutation ignores
        ("median", ExchangeConfig(draw="push"), "complete", 2),
        ("krum:1", ExchangeConfig(draw="push", fanout=3), "complete", 4),
        ("krum:1", ExchangeConfig(draw="push", fanout=4), "ring", 4),
    ],
)
def test_a_rule_that_never_has_enough_to_choose_from(rule, exchange, family, needed):
    config = RunConfig(robust=RobustConfig(generator=rule), exchange=exchange)
    overlay = resolve(family, 10, stream(0, "", "overlay"), allow_disconnected=False)
    with pytest.raises(ConfigError, match=f"at least {needed} neighbors"):
        check_arrivals(config, algorithm("gossip"), overlay)


def test_rules_that_have_enough():
    overlay = resolve("complete", 10, stream(0, "", "overlay"), allow_disconnected=False)
    push = ExchangeConfig(draw="push", fanout=4)
    for config in (
        RunConfig(),
        RunConfig(robust=CLIPPED),
        RunConfig(robust=RobustConfig(generator="krum:1"), exchange=push),
    ):
        check_arrivals(config, algorithm("gossip"), overlay)


@pytest.mark.parametrize(
    ("attack", "settings", "expected"),
    [
        (AttackConfig(kind="noise", nodes=3), {}, "is honest"),
        (AttackConfig(kind="noise", members=("0", "1", "2")), {}, "is honest"),
        (AttackConfig(kind="noise", members=("7",)), {}, "nodes, got `7`"),
        (AttackConfig(kind="noise"), {"final": "agree"}, "at attack.kind"),
    ],
)
def test_members_that_cannot_be(attack, settings, expected):
    config = RunConfig(attack=attack, **settings)
    with pytest.raises(ConfigError, match=expected):
        in_turn(check_members, config, algorithm("gossip"), ("0", "1", "2"))
    in_turn(check_members, config, algorithm("standalone"), ("0", "1", "2"))


@pytest.mark.parametrize(
    ("settings", "workers", "at"),
    [
        ({"algorithm": "gossip"}, 10, "--algorithm"),
        ({"algorithm": "md-gan"}, 10, "--algorithm"),
        ({}, 2, "fl.secure"),
        ({"fl": FederatedConfig(secure=True, fraction=0.2)}, 10, "fl.secure"),
        ({"robust": CLIPPED}, 10, "robust.generator"),
        (
            {"exchange": ExchangeConfig(moments="travel")},
            10,
            "exchange.moments",
        ),
    ],
)
def test_what_cannot_be_masked_is_refused(settings, workers, at):
    usual = {"algorithm": "fl-gan", "fl": FederatedConfig(secure=True)}
    config = RunConfig(**{**usual, **settings})
    with pytest.raises(ConfigError) as caught:
        in_turn(check_secure, config, algorithm(config.algorithm), workers)
    assert at in caught.value.at.split(", ")
    assert "\n" not in str(caught.value)
    in_the_open = RunConfig(algorithm=config.algorithm, exchange=config.exchange)
    in_turn(check_secure, in_the_open, algorithm(config.algorithm), workers)


@pytest.mark.parametrize(
    "settings",
    [
        {"algorithm": "push-sum"},
        {"algorithm": "gossip-samples"},
        {"algorithm": "fl-gan", "fl": FederatedConfig(secure=True)},
        {
            "algorithm": "fl-gan",
            "fl": FederatedConfig(send="deltas"),
            "exchange": ExchangeConfig(moments="travel"),
        },
    ],
)
def test_what_has_to_stay_exact_is_not_rounded(settings):
    config = RunConfig(codec=CodecConfig(format="int8"), **settings)
    with pytest.raises(ConfigError) as told:
        check_combination(config, algorithm(config.algorithm))
    assert "codec.format" in told.value.at.split(", ")
    exact = msgspec.structs.replace(config, codec=CodecConfig())
    check_combination(exact, algorithm(config.algorithm))
    check_combination(RunConfig(codec=CodecConfig(format="int8")), algorithm("gossip"))


@pytest.mark.parametrize("name", ["gossip-swap", "gosgd", "ad-psgd", "fl-gan", "standalone"])
def test_only_one_plain_mean_counts_by_images(name):
    exchange = ExchangeConfig(weighting="samples")
    config = RunConfig(algorithm=name, exchange=exchange)
    with pytest.raises(ConfigError, match=r"at exchange.weighting"):
        check_combination(config, algorithm(name))
    check_combination(RunConfig(exchange=exchange), algorithm("gossip"))
    wary = RunConfig(exchange=exchange, robust=RobustConfig(generator="median"))
    with pytest.raises(ConfigError, match=r"at exchange.weighting"):
        check_combination(wary, algorithm("gossip"))


@pytest.mark.parametrize(
    ("name", "codec", "at"),
    [
        ("gossip", CodecConfig(feedback=True), "codec.feedback"),
        ("gossip", CodecConfig(format="int8", factored=True), "codec.factored"),
        ("fl-gan", CodecConfig(factored=True), "codec.factored"),
        ("gossip-swap", CodecConfig(factored=True), None),
        ("standalone", CodecConfig(factored=True), None),
    ],
)
def test_a_codec_that_changes_nothing_is_refused(name, codec, at):
    """But where nothing is sent at all: that is for comparing."""
    config = RunConfig(algorithm=name, codec=codec)
    if at is None:
        check_combination(config, algorithm(name))
        return
    with pytest.raises(ConfigError) as told:
        check_combination(config, algorithm(name))
    assert told.value.at == at


@pytest.mark.parametrize(
    ("settings", "at"),
    [
        ({"algorithm": "gossip-samples", "final": "average"}, "--final"),
        ({"algorithm": "gossip-samples", "attack": AttackConfig(kind="sign-flip")}, "attack.kind"),
        (
            {"algorithm": "gossip-samples", "robust": RobustConfig(generator="median")},
            "robust.generator",
        ),
        (
            {"algorithm": "gossip", "replay": ReplayConfig(share=0.5), "privacy": PRIVATE},
            "replay.share",
        ),
        ({"algorithm": "gossip-samples", "privacy": PRIVATE}, "--algorithm"),
    ],
)
def test_what_does_not_go_with_generated_images(settings, at):
    with pytest.raises(ConfigError) as caught:
        prepared(**settings)
    assert at in caught.value.at


def test_whoever_learns_from_poison_may_send_images():
    prepared(algorithm="gossip-samples", attack=AttackConfig(kind="one-class"))


@pytest.mark.parametrize(
    ("name", "settings", "expected"),
    [
        ("mlp-mnist", {"train": TrainConfig(conditional=True)}, "train.conditional"),
        ("cnn-mnist", {}, "each image independently"),
        ("mlp-digits", {"train": TrainConfig(loss="wgan-gp")}, "log odds"),
        ("mlp-digits", {"attack": AttackConfig(kind="noise")}, "attack.kind"),
        ("mlp-digits", {"md": SplitConfig(asynchronous=True)}, "md.asynchronous"),
        ("mlp-digits", {"robust": RobustConfig(generator="median")}, "robust.generator"),
    ],
)
def test_what_cannot_be_judged_together(name, settings, expected):
    config = RunConfig(algorithm="md-gan", judges=JudgesConfig(rule="odds"), **settings)
    with pytest.raises(ConfigError) as caught:
        in_turn(check_together, config, algorithm("md-gan"), model(name))
    assert expected in str(caught.value)
    assert caught.value.hint
    alone = msgspec.structs.replace(config, judges=JudgesConfig())
    in_turn(check_together, alone, algorithm("md-gan"), model(name))
    in_turn(check_together, config, algorithm("gossip"), model(name))


def test_neighbors_always_judge_together():
    """Also by the mean, since logits are what they answer with; and whoever learned from poison."""
    config, feedback = RunConfig(), algorithm("gossip-feedback")
    for kind in ("none", "one-class"):
        in_turn(check_together, RunConfig(attack=AttackConfig(kind=kind)), feedback, DIGITS)
    with pytest.raises(ConfigError, match="each image independently, as `gossip-feedback`"):
        in_turn(check_together, config, feedback, model("cnn-mnist"))


@pytest.mark.parametrize(
    ("name", "settings"),
    [
        ("gossip-swap", {}),
        ("gossip-feedback", {}),
        ("gosgd", {}),
        ("push-sum", {}),
        ("gossip", {"exchange": ExchangeConfig(draw="push")}),
        ("gossip-ind", {"exchange": ExchangeConfig(probability=0.5)}),
        ("gossip", {"exchange": ExchangeConfig(threshold=0.1)}),
        ("gossip", {"robust": CLIPPED}),
        ("fl-gan", {"fl": FederatedConfig(fraction=0.5)}),
        ("fl-gan", {"fl": FederatedConfig(momentum=0.5)}),
        ("fl-gan", {"fl": FederatedConfig(secure=True)}),
    ],
)
def test_corrections_that_would_wander_off_are_refused(name, settings):
    config = RunConfig(**settings, train=TrainConfig(tracking=True))
    with pytest.raises(ConfigError) as caught:
        check_combination(config, algorithm(name))
    assert "train.tracking" in caught.value.at.split(", ")
    assert "\n" not in str(caught.value)
    check_combination(RunConfig(**settings), algorithm(name))


@pytest.mark.parametrize(
    "name", ["gossip", "gossip-ind", "ad-psgd", "fl-gan", "standalone", "centralised", "md-gan"]
)
def test_steps_can_be_corrected_where_sums_are_kept(name):
    check_combination(RunConfig(train=TrainConfig(tracking=True)), algorithm(name))


def test_own_networks_are_no_further_discriminators_and_have_no_dropout_with_privacy():
    generator = nn.Sequential(nn.Linear(4, 64), nn.Tanh())
    name = admit("model", (generator, nn.Sequential(nn.Dropout(), nn.Linear(64, 1))))
    with pytest.raises(ConfigError, match=r"a model.*md\.models"):
        check_parties(RunConfig(md=SplitConfig(models=(name,))), DIGITS, 4, 16)
    with pytest.raises(ConfigError, match=rf"dropout.*{Path(__file__).name}:\d+, with `privacy`"):
        check_privacy(RunConfig(), model(name))


def test_a_buffer_that_never_fills_is_refused():
    def config(buffer):
        fl = FederatedConfig(buffer=buffer)
        return RunConfig(algorithm="asgd", nodes=2, iterations=5, exchange_every=2, fl=fl)

    assert prepare(config(6), Path()).config.fl.buffer == 6
    with pytest.raises(ConfigError, match=r"at fl.buffer"):
        prepare(config(7), Path())
