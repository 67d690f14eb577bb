"""The parts that nodes play among peers, in FL-GAN, in MD-GAN and with pooled data."""

import networkx as nx
import numpy as np
import pytest

from p2pgan.config.daemon import DaemonConfig
from p2pgan.config.exchange import CoordinatorConfig, FederatedConfig, SplitConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.config.training import ScoreConfig, TrainConfig
from p2pgan.overlay.files import write
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.systems import system_of
from tests.plan.experiments import experiment


def test_fl_gan_alone_lets_nodes_stand_still():
    for name, count in (("fl-gan", 2), ("gossip", 5), ("standalone", 5)):
        prepared = experiment(algorithm=name, nodes=5, fl=FederatedConfig(fraction=0.4))
        assert prepared.round_nodes == count
        assert prepared.machine.share == count / 5


@pytest.mark.parametrize(("discriminators", "count"), [(None, 5), (2, 2)])
def test_in_md_gan_those_train_who_have_a_discriminator(discriminators, count):
    md = SplitConfig(discriminators=discriminators)
    assert experiment(algorithm="md-gan", nodes=5, md=md).round_nodes == count


@pytest.mark.parametrize("partition", ["iid", "by-class:4", "dirichlet:5"])
def test_pooled_is_the_union_of_the_shards(partition):
    apart = experiment(partition=partition, nodes=5)
    pooled = experiment(partition=partition, nodes=5, algorithm="centralised")
    assert pooled.nodes == ("0",)
    assert pooled.config.nodes == 1
    together = np.sort(np.concatenate([apart.shards[node] for node in apart.nodes]))
    assert np.array_equal(np.sort(pooled.shards["0"]), together)


def test_pooled_looks_at_no_overlay():
    assert experiment(algorithm="centralised", overlay="star", nodes=50).nodes == ("0",)


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
@pytest.mark.parametrize("overlay", ["random-regular:12", "watts-strogatz:4,0.5"])
def test_a_family_is_drawn_as_for_other_algorithms(overlay, algorithm):
    """With a coordinator nobody needs it, but a comparison has it for all alike."""
    settings = {"overlay": overlay, "nodes": 20}
    ours = experiment(algorithm=algorithm, **settings).overlay
    wanted = experiment(algorithm="gossip", **settings).overlay
    assert ours.neighbor_indices() == wanted.neighbor_indices()


@pytest.mark.parametrize("nodes", [None, 3])
@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_a_hub_in_the_overlay_is_the_coordinator(tmp_path, algorithm, nodes):
    """A star around the coordinator is a file for daemons; its leaves are the workers."""
    path = tmp_path / "star.json"
    write(Overlay("star", nx.star_graph(["coordinator", "a", "b", "c", "d"])), path)
    found = experiment(algorithm=algorithm, overlay=str(path), nodes=nodes)
    assert found.nodes == ("a", "b", "c", "d")[:nodes]
    assert list(found.shards) == list(found.nodes)


@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
@pytest.mark.parametrize(
    ("settings", "same"),
    [
        ({"seed": 3}, False),
        ({"train": TrainConfig(loss="hinge")}, False),
        ({"exchange_every": 7}, False),
        ({"partition": "by-class"}, False),
        ({"nodes": 2}, False),
        ({"coordinator": CoordinatorConfig(wait_s=1.0, deadline_min_s=0.1)}, True),
        ({"daemon": DaemonConfig(wait_s=1.0)}, True),
        ({"score": ScoreConfig(samples=60)}, True),
        ({"allow_disconnected": True}, True),
    ],
)
def test_with_a_coordinator_all_settings_are_shared_that_make_the_run(algorithm, settings, same):
    """A worker of another run would spoil the one model; how nodes wait is their own."""
    ours = experiment(algorithm=algorithm)
    assert (ours.architecture == experiment(algorithm=algorithm, **settings).architecture) is same


@pytest.mark.parametrize(
    ("name", "owners", "generators", "quorum"),
    [
        ("gossip", ("0", "1", "2", "3"), ("0", "1", "2", "3"), None),
        ("fl-gan", ("coordinator",), ("0", "1", "2", "3"), 4),
        ("md-gan", ("coordinator",), ("coordinator",), 2),
    ],
)
def test_roles(name, owners, generators, quorum):
    system = system_of(RunConfig(algorithm=name, nodes=4, md=SplitConfig(batches=2)))
    nodes = system.overlay().nodes
    whole = system.with_hubs(system.overlay())
    assert system.owners(nodes) == tuple(filter(system.is_owner, whole.nodes)) == owners
    assert system.generators(nodes) == generators
    assert getattr(system.quorum(4), "size", None) == quorum
    assert system.without_hubs(whole).nodes == nodes


@pytest.mark.parametrize(("step", "momentum", "gain"), [(0.5, 0, 1), (2, 0, 2), (1, 0.75, 4)])
def test_step_size_and_momentum_amplify_a_coordinators_update(step, momentum, gain):
    fl = FederatedConfig(step_size=step, momentum=momentum)
    system = system_of(RunConfig(algorithm="fl-gan", fl=fl))
    assert system.step_gain == gain
    assert (f"`fl.step_size={1 - momentum:g}`" in system.collapse_hint) == (gain > 1)


@pytest.mark.parametrize(
    ("name", "settings", "is_closed"),
    [
        ("gossip", {}, False),
        ("fl-gan", {}, False),
        ("fl-gan", {"fl.secure": True}, True),
        ("md-gan", {"judges.rule": "odds"}, False),
        ("md-gan", {"md.moves": False}, False),
        ("md-gan", {"judges.rule": "odds", "md.moves": False}, True),
    ],
)
def test_agreed_masks_or_shard_weights_keep_newcomers_out(name, settings, is_closed):
    system = system_of(with_settings(RunConfig(algorithm=name), settings))
    assert bool(system.closed_because) is is_closed


def test_a_quorum_counts_only_those_who_train_in_a_round():
    settings = {"fl.fraction": 0.5, "md.discriminators": 6, "md.batches": 3}
    configs = (with_settings(RunConfig(algorithm=name), settings) for name in ("fl-gan", "md-gan"))
    assert [system_of(config).quorum(10).size for config in configs] == [5, 2]
