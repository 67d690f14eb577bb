"""Updates that are changes: their feedback, and what the coordinator's gate makes of them."""

from pathlib import Path

import pytest
import torch

from p2pgan.config.exchange import CodecConfig, FederatedConfig
from p2pgan.errors import ConfigError
from p2pgan.node.updates import (
    Update,
    UpdateWriter,
    applied,
    most_update_bytes,
    parameter_servers,
    push,
    read_update,
)
from p2pgan.node.vectors import of_updates
from p2pgan.plan.prepare import prepare
from p2pgan.protocol.frames import Arrival
from p2pgan.request.sources import Sources
from p2pgan.types import NETS
from tests.node.seats import seat_of
from tests.plan.experiments import unchecked


def plan_of(settings):
    return prepare(Sources({}, assignments=f"nodes=2 {settings}".split()).config(), Path())


def moved(plan, by):
    generator = torch.Generator().manual_seed(0)
    first = plan.first_vectors
    return {net: v + by * torch.randn(v.shape, generator=generator) for net, v in first.items()}


@pytest.mark.slow
@pytest.mark.parametrize("codec", ["sparse=top:0.2", "sparse=rank:16", "format=int8"])
def test_feedback_sends_later_what_was_left_out(codec):
    errors = {}
    for feedback in ("true", "false"):
        plan = plan_of(f"algorithm=asgd codec.{codec} codec.feedback={feedback}")
        write, base, own = UpdateWriter(plan), plan.first_vectors, moved(plan, 1e-3)
        sent = [write(own, base) for _ in range(30)]
        assert max(map(len, sent)) <= most_update_bytes(plan)
        mean = sum(read_update(plan, data).changes["G"] for data in sent) / 30
        errors[feedback] = (mean - (own["G"] - base["G"])).norm()
    assert errors["true"] < 0.3 * errors["false"]


@pytest.mark.parametrize("algorithm", ["asgd", "adacomp"])
def test_the_gate_refuses_what_is_no_honest_update(algorithm):
    plan = plan_of(f"algorithm={algorithm}")
    inspect, write = of_updates(plan, seat_of("coordinator", Path())), UpdateWriter(plan)

    def reason(data):
        return inspect(Arrival(peer="0", exchange="0.1", nets=NETS, round=1, data=data), 0)

    honest = write(moved(plan, 1e-3), plan.first_vectors)
    assert reason(honest) == ""
    assert reason(honest[:-4]) == reason(honest + bytes(4)) == reason(bytes(12)) == "malformed"
    assert reason(write(moved(plan, 100), plan.first_vectors)) == "norm"
    assert reason(write(moved(plan, torch.nan), plan.first_vectors)) == "not_finite"
    assert reason(write(moved(plan, 1e-3), plan.first_vectors, torch.nan)) == "not_finite"


@pytest.mark.parametrize(
    ("settings", "key"),
    [
        ("algorithm=adacomp fl.secure=true", "fl.secure"),
        ("algorithm=asgd robust.generator=median", "robust.generator"),
        ("algorithm=asgd fl.fraction=0.5", "fl.fraction"),
        ("algorithm=fl-gan codec.sparse=top:0.1 fl.secure=true", "fl.secure"),
        ("algorithm=fl-gan fl.fairness=1 fl.send=deltas", "fl.send"),
        ("algorithm=fl-gan fl.fairness=1 privacy.noise=1", "fl.fairness"),
        ("algorithm=fl-gan fl.elastic=0.5 train.tracking=true", "train.tracking"),
        ("algorithm=push-sum codec.sparse=rank:2", "codec.sparse"),
        ("codec.sparse=top:0.1 exchange.moments=travel", "exchange.moments"),
        ("codec.sparse=top:0.1 attack.kind=noise", "attack.kind"),
    ],
)
def test_what_changes_cannot_do_is_refused(settings, key):
    with pytest.raises(ConfigError) as caught:
        plan_of(f"nodes=4 {settings}")
    assert key in caught.value.at.split(", ")


def test_an_update_carries_the_changes_and_the_loss():
    plan = unchecked(algorithm="fl-gan", fl=FederatedConfig(fairness=1))
    own, base = moved(plan, 0.1), plan.first_vectors
    data = UpdateWriter(plan)(own, base, 2.5)
    update = read_update(plan, data)
    assert (update.loss, len(data)) == (2.5, most_update_bytes(plan))
    for net in NETS:
        torch.testing.assert_close(applied(plan.model, [update], net, base[net]), [own[net]])


@pytest.mark.parametrize("feedback", [True, False])
def test_only_feedback_sends_the_rounding_error_with_the_next_update(feedback):
    plan = unchecked(algorithm="asgd", codec=CodecConfig(format="bfloat16", feedback=feedback))
    write, own, base = UpdateWriter(plan), moved(plan, 1.0), plan.first_vectors
    first, second = (read_update(plan, write(one, base)).changes["G"] for one in (own, base))
    error = own["G"] - base["G"] - first
    torch.testing.assert_close(second, error * feedback, rtol=0.01, atol=1e-6)


@pytest.mark.parametrize(("staleness", "is_discounted"), [("auto", True), ("none", False)])
def test_asynchronous_updates_move_both_networks_by_the_step_size(staleness, is_discounted):
    plan = unchecked(algorithm="asgd", fl=FederatedConfig(step_size=0.5, staleness=staleness))
    models = {net: torch.zeros_like(vector) for net, vector in plan.first_vectors.items()}
    servers = parameter_servers(plan, models)
    update = Update({net: torch.ones_like(vector) for net, vector in models.items()}, 0.0)
    factors = [push(servers, worker, update, 0) for worker in "010"]
    assert (factors[0], factors[2] < 0.5) == (0.5, is_discounted)
    assert [float(one.mean()) for one in models.values()] == pytest.approx([sum(factors)] * 2)
