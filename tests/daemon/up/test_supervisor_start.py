"""The ports that a run holds, and what stays as it was when it goes on."""

from unittest.mock import Mock

import pytest
import zmq

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.daemon.directory import name_of
from p2pgan.daemon.up import supervisor
from p2pgan.daemon.up.supervisor import UpOptions, config_of, hold_port, ports_of, reserve_ports
from p2pgan.errors import ConfigError, RecordError, TransportError
from p2pgan.plan.prepare import prepare
from p2pgan.plan.start import begin
from p2pgan.record.rundir import RunDirectory


def begun(tmp_path, ports, name="run"):
    """A run directory as `up` leaves it, without logs."""
    config = RunConfig(nodes=2, overlay="ring", iterations=100, device="cpu")
    experiment = prepare(config, tmp_path)
    addresses = {str(i): f"tcp://127.0.0.1:{port}" for i, port in enumerate(ports)}
    overlay = experiment.overlay.with_addresses(addresses)
    return begin(experiment, tmp_path / name, overlay)


def test_all_settings_are_those_of_the_run(tmp_path):
    directory = begun(tmp_path, [5001, 5002])
    config = config_of(directory, {})
    assert (config.nodes, config.overlay, config.iterations) == (2, "ring", 100)
    assert config.model == "mlp-digits"
    assert ports_of(directory) == {"0": 5001, "1": 5002}


@pytest.mark.parametrize(
    "given",
    [
        {"nodes": 2, "overlay": "ring", "iterations": 100},
        {"daemon": {"drain_s": 1.0}},
        {"score": {"every": 7}},
    ],
)
def test_what_is_the_same_may_be_said_and_how_nodes_wait_and_score_may_change(tmp_path, given):
    config = config_of(begun(tmp_path, [5001, 5002]), given)
    assert config.daemon.drain_s == given.get("daemon", {}).get("drain_s", 5.0)
    assert config.score.every == given.get("score", {}).get("every", config.score.every)


@pytest.mark.parametrize(
    ("given", "told"),
    [
        ({"iterations": 50}, "`iterations`"),
        ({"overlay": "complete", "seed": 3}, "`overlay`, `seed`"),
        ({"train": {"loss": "hinge"}}, "`train`"),
    ],
)
def test_what_contradicts_the_run_is_refused(tmp_path, given, told):
    with pytest.raises(ConfigError, match=f"change {told}"):
        config_of(begun(tmp_path, [5001, 5002]), given)


def test_a_run_keeps_its_name_wherever_it_lies(tmp_path):
    directory = begun(tmp_path, [5001, 5002])
    directory.path.rename(tmp_path / "elsewhere")
    assert name_of(RunDirectory(tmp_path / "elsewhere")) == "run"


def test_a_run_without_addresses_is_no_run_of_daemons(tmp_path):
    with pytest.raises(RecordError, match=r"`p2pgan up`.*`p2pgan simulate --resume`"):
        ports_of(begun(tmp_path, []))


def test_a_port_that_is_taken_is_named_before_anything_starts(tmp_path):
    held, ports = reserve_ports(2)
    directory = begun(tmp_path, ports)
    held[1].listen()
    try:
        with pytest.raises(TransportError, match=f"port {ports[1]} of 127.0.0.1.*node `1`"):
            supervisor.up(
                config_of(directory, {}),
                tmp_path,
                None,
                on_progress=lambda progress: None,
                say=lambda line: None,
                options=UpOptions(resume=directory),
            )
        again = hold_port(ports[0], at="here")  # nothing is left of the attempt
        again.close()
    finally:
        for reserved in held:
            reserved.close()
    assert directory.event_files() == []


def test_a_run_does_not_resume_without_its_scorer(tmp_path, monkeypatch):
    directory = begun(tmp_path, [])  # its lack of addresses would be the next error
    config = with_settings(config_of(directory, {}), {"score.shared": False})
    lacking = Mock(side_effect=ConfigError(message="no weights", at="scorer"))
    monkeypatch.setattr("p2pgan.plan.scoring.load_scorer", lacking)
    options = UpOptions(resume=directory)
    with pytest.raises(ConfigError, match="no weights"):
        supervisor.up(config, tmp_path, None, on_progress=print, say=print, options=options)


def test_a_reserved_port_is_for_whoever_binds_it_by_its_number():
    held, ports = reserve_ports(20)
    others, more = reserve_ports(50)
    assert len({*ports, *more}) == 70, "nobody is given a port that is held"
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        router.bind(f"tcp://127.0.0.1:{ports[0]}")
    for reserved in (*held, *others):
        reserved.close()


def test_a_port_where_somebody_listens_is_one_clear_line():
    with zmq.Context() as context, context.socket(zmq.ROUTER) as router:
        port = router.bind_to_random_port("tcp://127.0.0.1")
        with pytest.raises(TransportError, match=f"port {port} of 127.0.0.1.*node `1`"):
            hold_port(port, at="node `1`")
