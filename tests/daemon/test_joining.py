"""Coming to a run that is under way."""

from pathlib import Path

import msgspec
import numpy as np
import pytest

from p2pgan.config.daemon import MembershipConfig
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import to_toml
from p2pgan.config.training import ScoreConfig
from p2pgan.daemon import joining
from p2pgan.daemon.network.keys import create
from p2pgan.daemon.network.transport import Transport
from p2pgan.daemon.up.supervisor import UpOptions, gathered
from p2pgan.data.datasets import OWN
from p2pgan.errors import ConfigError, OverlayError, P2PGanError, TransportError
from p2pgan.gan.models import model
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.generate import generate
from p2pgan.overlay.schedules import schedule_of
from p2pgan.plan.facts import with_worker
from p2pgan.plan.prepare import prepare
from p2pgan.plan.slots import size_table_of
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.messages import Member
from p2pgan.record.rundir import RunDirectory
from p2pgan.record.schema import (
    NodeStarted,
    NodeStopped,
    OverlayChanged,
    PeerLost,
    RoundFinished,
    VectorMixed,
    VectorReceived,
)
from tests.daemon.forked import node_start
from tests.daemon.logs import bodies
from tests.ports import free_port
from tests.sites import write_sites

CONFIG = RunConfig(
    algorithm="gossip",
    nodes=3,
    overlay="ring",
    iterations=1_000_000,
    device="cpu",
    score=ScoreConfig(samples=20, every=0),
)


def address(node):
    return f"tcp://10.0.0.{1 + int(node)}:5550"


def charter(*members):
    overlay = generate("ring", 4, np.random.default_rng(0))
    overlay = overlay.with_addresses({node: address(node) for node in overlay.nodes})
    base = [Member(node=node, address=address(node)) for node in overlay.nodes]
    told = {row.node: row for row in (*base, *members)}
    return Charter(
        run="run",
        config=to_toml(CONFIG),
        overlay=nodelink.render(overlay).decode(),
        members=tuple(told.values()),
    )


def test_who_comes_is_the_last_of_those_who_came():
    new = joining.newcomer(charter(Member(node="x", since=3, state="dead")), "y")
    assert (new.node, new.since) == ("y", 4)
    assert joining.grown(new).nodes == ("0", "1", "2", "3", "x", "y")


def test_a_newcomer_to_a_schedule_sends_at_random():
    overlay = nodelink.render(generate("base:1", 4, np.random.default_rng(0))).decode()
    new = joining.newcomer(Charter(run="run", config="", overlay=overlay, members=()), "y")
    assert len(schedule_of(joining.grown(new), 0).at(1)[4]) == 1


def test_who_has_been_there_keeps_its_place():
    gone = Member(node="x", since=3, state="dead", boot="former", address="tcp://10.0.0.9:1")
    new = joining.newcomer(charter(gone, Member(node="z", since=5)), "x")
    assert new.since == 3
    back = joining.newcomer(charter(Member(node="2", state="left", boot="former")), "2")
    assert (back.since, joining.grown(back).nodes) == (0, ("0", "1", "2", "3"))


def test_a_worker_is_joined_with_the_coordinator_alone(tmp_path):
    """The run's first workers are what all agree on: the newcomer is none of the experiment's
    nodes."""
    star = generate("complete", 3, np.random.default_rng(0)).with_hub("coordinator")
    star = star.with_addresses({"coordinator": "tcp://10.0.0.99:5550"})
    told = msgspec.structs.replace(
        charter(Member(node="x", since=1, address=address("9"))),
        overlay=nodelink.render(star).decode(),
    )
    new = joining.newcomer(told, "y")
    assert new.is_worker
    overlay = joining.grown(new)
    assert overlay.neighbors("coordinator") == ("0", "1", "2", "x", "y")
    assert {overlay.neighbors(node) for node in "012xy"} == {("coordinator",)}
    member = "tcp://outside.test:7777"
    config = msgspec.structs.replace(CONFIG, algorithm="fl-gan")
    settled = joining.settle(config, RunDirectory(tmp_path), new, member)
    assert overlay_files.read(settled.overlay).address("coordinator") == member
    experiment = with_worker(prepare(settled, tmp_path), "y", new.since)
    first = prepare(msgspec.structs.replace(config, overlay="complete"), tmp_path)
    assert experiment.nodes == first.nodes == ("0", "1", "2")
    assert experiment.architecture == first.architecture
    assert len(experiment.shards["y"]) == len(first.dataset.images) // 5


def test_an_id_that_is_there_is_refused():
    with pytest.raises(ConfigError, match=r"--id.*another id"):
        joining.newcomer(charter(Member(node="1", boot="there")), "1")


def test_who_has_no_name_gets_one():
    names = {joining.newcomer(charter(), None).node for _ in range(5)}
    assert len(names) > 1


def test_what_is_of_one_machine_is_not_taken_over():
    settings = joining.settings_of(charter())
    assert settings["iterations"] == 1_000_000
    assert not {"daemon", "overlay", "device", "membership"} & settings.keys()


def test_an_overlay_that_is_none_is_refused():
    told = msgspec.structs.replace(charter(), overlay="[]")
    with pytest.raises(OverlayError, match="overlay of the run"):
        joining.newcomer(told, "x")


def test_nobody_listens():
    port = free_port()
    with pytest.raises(TransportError, match="refused"):
        joining.ask(f"tcp://127.0.0.1:{port}", timeout_s=600)


def test_nobody_answers():
    """Whoever listens there admits nobody."""
    silent = Transport("tcp://127.0.0.1:*", {})
    with pytest.raises(TransportError, match="no answer within"):
        joining.ask(silent.address, timeout_s=0.2)
    silent.close(0)


@pytest.fixture
def family(tmp_path, until):
    """Three daemons that train and have exchanged."""
    with gathered(CONFIG, tmp_path, tmp_path / "run", UpOptions()) as found:
        found.start()
        directory = found.directory
        until(lambda: directory.event_files() and len(bodies(directory, RoundFinished)) > 6)
        yield found


def newcomer(member, run, out, *more):
    own = "--id", "new", "--address", "tcp://127.0.0.1:*", "--out", out, "--keys", run.keys
    return node_start("--join", member, *own, *more)


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_node_comes_to_daemons_that_run(family, tmp_path, until):
    """It is told of the run, given networks, and joined with others, who hear of it. They let it in
    since its key has been put beside theirs."""
    member = bodies(family.directory, NodeStarted)[0].address
    create(family.directory.keys, "new")
    with newcomer(member, family.directory, tmp_path / "new") as process:
        own = RunDirectory(tmp_path / "new")
        until(lambda: own.node_events("new").exists() and bodies(own, RoundFinished))
        gifts = [body for body in bodies(own, VectorReceived) if body.purpose == "gift"]
        assert len(gifts) == 1
        assert bodies(own, VectorMixed)[0].exchange == gifts[0].exchange
        assert bodies(own, RoundFinished)[0].iterations > 20 * gifts[0].round
        until(
            lambda: all(
                any(body.nodes == 4 for body in bodies(family.directory, OverlayChanged, node))
                for node in "012"
            )
        )
        until(lambda: [b for b in bodies(family.directory, VectorMixed) if b.peer == "new"])
        process.terminate()
        assert process.wait(30) == 0
        assert bodies(own, NodeStopped)[0].reason == "terminated"


@pytest.mark.slow
@pytest.mark.timeout(180)
def test_a_node_comes_to_daemons_with_partial_views(tmp_path, until):
    """It learns from its contact that views are partial, meets the others by walks, and is missed
    when it dies."""
    config = msgspec.structs.replace(CONFIG, membership=MembershipConfig(views="partial"))
    with gathered(config, tmp_path, tmp_path / "run", UpOptions()) as family:
        family.start()
        run, own = family.directory, RunDirectory(tmp_path / "new")
        until(lambda: run.event_files() and len(bodies(run, RoundFinished)) > 6)
        create(run.keys, "new")
        with newcomer(bodies(run, NodeStarted)[0].address, run, own.path) as process:
            until(lambda: own.node_events("new").exists() and bodies(own, RoundFinished))
            assert bodies(own, VectorReceived)[0].purpose == "gift"
            until(lambda: {body.peer for body in bodies(own, VectorMixed)} == {*"012"})
            process.kill()
        until(lambda: ("new", "silent") in {(b.peer, b.reason) for b in bodies(run, PeerLost)})


@pytest.mark.slow
@pytest.mark.timeout(240)
@pytest.mark.parametrize("algorithm", ["fl-gan", "md-gan"])
def test_a_worker_comes_to_a_coordinator_that_runs(tmp_path, until, algorithm):
    """It brings images of its own, as the others do, and has a part in what comes of the run."""
    sites = write_sites(tmp_path / "sites")
    config = msgspec.structs.replace(
        CONFIG,
        algorithm=algorithm,
        overlay="complete",
        dataset=f"sites:{sites}",
        model="mlp-digits",
    )
    with gathered(config, tmp_path, tmp_path / "run", UpOptions()) as family:
        family.start()
        run = family.directory
        until(lambda: run.event_files() and len(bodies(run, RoundFinished, "coordinator")) > 2)
        hub = bodies(run, NodeStarted, "coordinator")[0].address
        create(run.keys, "new")
        with newcomer(hub, run, tmp_path / "new", "--data", sites / "a") as process:
            own = RunDirectory(tmp_path / "new")
            until(lambda: own.node_events("new").exists() and bodies(own, RoundFinished))
            if algorithm == "fl-gan":
                until(lambda: "new" in {b.peer for b in bodies(run, VectorMixed, "coordinator")})
            else:  # a copy at first, and later one that another worker has trained
                until(lambda: len(bodies(own, VectorMixed)) > 1)
            process.terminate()
            assert process.wait(30) == 0
        assert "refused" not in process.output


@pytest.mark.parametrize("seed", range(3))
def test_a_newcomer_never_takes_or_moves_the_slot_of_an_earlier_node(tmp_path, seed):
    joint, rows, before = model("joint-8-gray"), [], {}
    for since, number in enumerate(np.random.default_rng(seed).permutation(30), 1):
        new = joining.newcomer(charter(*rows), f"site-{number}")
        config = joining.settle(CONFIG, RunDirectory(tmp_path), new)
        slots = size_table_of(config, joint, overlay_files.read(Path(config.overlay))).slots
        assert before.items() <= slots.items()
        assert len({*slots.values()}) == len(slots)
        rows.append(Member(node=new.node, address=address(10 + since), since=since))
        before = slots


def test_an_address_goes_to_the_live_member_that_has_claimed_it_last():
    rows = (
        Member(node="x", since=1, address="tcp://10.0.1.1:1", incarnation=1),
        Member(node="y", since=2, address="tcp://10.0.1.1:1", incarnation=2),
        Member(node="z", since=3, address="tcp://10.0.1.1:1", incarnation=3, state="left"),
        Member(node="w", since=4, address="no address"),
    )
    overlay = joining.grown(joining.newcomer(charter(*rows), "new"))
    assert [overlay.address(node) for node in "xyzw"] == [None, "tcp://10.0.1.1:1", None, None]


def told_of(config):
    return joining.settings_of(Charter(run="run", config=config, overlay="", members=()))


def test_a_newcomer_with_its_own_images_takes_the_run_s_scorer_but_not_its_other_scoring():
    config = f'dataset = "{OWN}"\n[score]\nscorer = "theirs"\nall_sites = true\nsamples = 9'
    assert told_of(config)["score"] == {"scorer": "theirs", "all_sites": True}


def test_a_run_s_name_cannot_lead_a_newcomer_out_of_the_folder_of_runs():
    usual, odd = (Charter(run=run, config="", overlay="", members=()) for run in ("run", "../up"))
    assert joining.own_folder(None, usual).path == Path("runs/run")
    assert joining.own_folder(Path("out"), odd).path == Path("out")
    with pytest.raises(P2PGanError, match="--out"):
        joining.own_folder(None, odd)
