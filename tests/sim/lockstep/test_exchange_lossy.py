"""Exchanges of rounded networks in lockstep: those of the wire, computed for all nodes at once."""

from pathlib import Path

import numpy as np
import pytest
import torch

from p2pgan.config.exchange import CodecConfig, ExchangeConfig, SwapConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.training import TrainConfig
from p2pgan.mixing.averaging import copying_rows, mixing_rows
from p2pgan.plan.prepare import prepare
from p2pgan.sim.lockstep.exchange import LossyExchange
from p2pgan.sim.parallel.ranks import Alone, RankNodes, Ranks

ARRIVALS = [[1], [0, 2], [], [2]]


def experiment_of(**settings):
    return prepare(RunConfig(nodes=4, device="cpu", **settings), Path("no-data-needed"))


def networks(experiment):
    rng = np.random.default_rng(0)
    values_NE = rng.normal(0, 0.1, (4, experiment.exchanged_size("D"))).astype(np.float32)
    values_NE[:, 2 * experiment.model.discriminator.size :] **= 2
    return torch.from_numpy(values_NE)


def lossy(experiment):
    return LossyExchange(experiment, RankNodes(Ranks(Alone()), 4))


@pytest.mark.parametrize("format_", ["bfloat16", "int8"])
@pytest.mark.parametrize("moments", ["stay", "travel"])
def test_every_node_has_its_own_networks_as_they_are(format_, moments):
    """Against a loop over the nodes: who hears no node keeps its networks to the last digit."""
    experiment = experiment_of(
        codec=CodecConfig(format=format_), exchange=ExchangeConfig(moments=moments)
    )
    codec, vectors_NE = experiment.codecs["D"], networks(experiment)
    told_NE = codec.decode(codec.encode(vectors_NE))
    wanted = [
        torch.stack([own_E, *(told_NE[source] for source in sources)]).mean(0)
        for own_E, sources in zip(vectors_NE, ARRIVALS, strict=True)
    ]
    lossy(experiment).mix("D", mixing_rows(ARRIVALS), vectors_NE, ARRIVALS)
    torch.testing.assert_close(vectors_NE, torch.stack(wanted), rtol=1e-5, atol=1e-7)


def test_swapped_networks_are_rounded_once():
    """With all that matters of Adam's moments, and no feedback."""
    experiment = experiment_of(
        algorithm="gossip-swap",
        codec=CodecConfig(format="bfloat16", feedback=True),
        swap=SwapConfig(moments="travel"),
        train=TrainConfig(beta1=0),
    )
    codec, vectors_NE = experiment.codecs["D"], networks(experiment)
    told_NE = codec.decode(codec.encode(vectors_NE))
    before_NE, mixed = vectors_NE.clone(), lossy(experiment)
    mixed.mix("D", copying_rows([1, 0, 2, 3]), vectors_NE)
    assert torch.equal(vectors_NE[:2], told_NE[[1, 0]])
    torch.testing.assert_close(vectors_NE[2:], before_NE[2:], rtol=1e-6, atol=1e-9)
    mixed.mix("D", copying_rows([1, 0, 2, 3]), vectors_NE)
    assert torch.equal(vectors_NE[:2], told_NE[:2])


def test_a_network_that_has_diverged_is_at_one_node_after_a_swap():
    experiment = experiment_of(algorithm="gossip-swap", codec=CodecConfig(format="int8"))
    vectors_NE = networks(experiment)
    vectors_NE[0] = torch.nan
    lossy(experiment).mix("D", copying_rows([1, 0, 2, 3]), vectors_NE)
    assert vectors_NE.isfinite().all(1).tolist() == [True, False, True, True]


def test_what_is_exact_is_mixed_as_it_is():
    experiment = experiment_of(codec=CodecConfig())
    vectors_NE = networks(experiment)
    wanted_NE = vectors_NE.clone()
    RankNodes(Ranks(Alone()), 4).mix(mixing_rows(ARRIVALS), wanted_NE)
    lossy(experiment).mix("D", mixing_rows(ARRIVALS), vectors_NE, ARRIVALS)
    assert torch.equal(vectors_NE, wanted_NE)


def test_two_ranks_tell_each_other_what_one_process_does(room):
    """With feedback, of which each rank keeps that of its own nodes."""
    experiment = experiment_of(codec=CodecConfig(format="int8", feedback=True))
    vectors_NE, alone = networks(experiment), lossy(experiment)
    wanted_NE = vectors_NE.clone()
    for _ in range(3):
        alone.mix("D", mixing_rows(ARRIVALS), wanted_NE, ARRIVALS)

    def play(ranks):
        shares = RankNodes(ranks, 4)
        own_OE, mixed = vectors_NE[list(shares.own)], LossyExchange(experiment, shares)
        for _ in range(3):
            mixed.mix("D", mixing_rows(ARRIVALS), own_OE, ARRIVALS)
        return own_OE

    # A rounding of the sums may tip a value over to the next step.
    off_NE = (torch.cat(room(2).run(play)) - wanted_NE).abs()
    assert off_NE.median() < 1e-7
    assert off_NE.max() < 5e-3
