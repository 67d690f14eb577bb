"""Changes to a study that need only its folder."""

import time
from types import SimpleNamespace

import pytest

from p2pgan.errors import ConfigError
from p2pgan.library import study
from p2pgan.library._study_end import withdraw_end
from p2pgan.library._study_settings import is_local, rounds_of
from p2pgan.library.sources import Sources
from p2pgan.study.folder import SiteFile
from tests.library.studies import ADDRESS, SETTINGS, write_status, write_study


def test_a_ticket_names_the_study_and_its_invitation_the_role_and_the_expiry(tmp_path):
    folder = write_study(tmp_path, "")
    ticket = study.invite(tmp_path, "north", 2, is_steward=True)
    study.invite(tmp_path, "south", 5, is_steward=False)
    assert (ticket.name, ticket.address) == ("north", ADDRESS)
    assert ticket.study.hex() == folder.members().study
    assert {
        one.name: (one.is_steward, round((one.expires_s - time.time()) / 3600))
        for one in folder.invitations().values()
    } == {"north": (True, 48), "south": (False, 120)}


def test_a_site_that_nobody_can_call_cannot_invite(tmp_path):
    write_study(tmp_path, "", address="none")
    with pytest.raises(ConfigError, match="has no address"):
        study.invite(tmp_path, "north", 1, is_steward=False)


def test_a_withdrawn_ticket_is_neither_open_nor_expired(tmp_path):
    write_study(tmp_path, "")
    for name, days in {"open": 1, "late": 1e-15, "unwanted": 1}.items():
        study.invite(tmp_path, name, days, is_steward=False)
    assert study.remove(tmp_path, "unwanted") is False
    report = study.status(tmp_path)
    assert (report["invited"], report["expired"]) == (["open"], ["late"])


def test_a_removal_is_stored_and_concerns_one_member(tmp_path):
    folder = write_study(tmp_path)
    assert study.remove(tmp_path, "b") is True
    assert folder.members().current == ["a", "c"]


def test_only_a_running_site_sees_others_online(tmp_path, monkeypatch):
    write_status(write_study(tmp_path, "b"), {"a": 3, "b": 4})
    for is_running in (False, True):
        monkeypatch.setattr(study, "is_locked", lambda *_, held=is_running: held)
        report = study.status(tmp_path)
        assert (report["is_running"], report["members"][1]["is_online"]) == (is_running,) * 2


def test_an_early_start_is_ordered_once_and_only_before_the_training(tmp_path):
    folder = write_study(tmp_path, "b")
    study.start(tmp_path)
    study.start(tmp_path)
    assert [one.kind for one in folder.members().orders.values()] == ["start"]
    write_status(folder, {"a": 0, "b": 4})
    with pytest.raises(ConfigError, match="begun already"):
        study.start(tmp_path)


def test_a_study_can_be_ended_only_between_its_start_and_its_result(tmp_path):
    folder = write_study(tmp_path, "b")
    with pytest.raises(ConfigError, match="nothing has been trained"):
        study.end(tmp_path)
    write_status(folder, {"a": 3})
    study.end(tmp_path)
    assert folder.read("end.json", bool) is True
    write_status(folder, {"a": 3}, digest="d")
    with pytest.raises(ConfigError, match="ended already"):
        study.end(tmp_path)


def test_a_request_to_end_is_dropped_only_if_no_process_can_sign_it(tmp_path, monkeypatch):
    write_study(tmp_path, "").write("end.json", True)
    with monkeypatch.context() as running:
        running.setattr(study, "is_locked", lambda *_: True)
        assert not withdraw_end(tmp_path)
    assert [withdraw_end(tmp_path), withdraw_end(tmp_path)] == [True, False]


@pytest.mark.parametrize(
    ("length", "more", "limit_s"),
    [({"iterations": 11}, 11, 0), ({"minutes": 2}, 34 * 7, 120), ({}, 171 * 7, 600)],
)
def test_an_extension_adds_its_iterations_or_the_whole_rounds_that_fit(
    tmp_path, length, more, limit_s
):
    folder = write_study(tmp_path, "b")
    write_status(folder, {"a": 100, "b": 130}, digest="d")
    assert study.extend(tmp_path, **length) == 100 + more
    assert (folder.members().iterations, folder.members().limit_s) == (130 + more, limit_s)
    with pytest.raises(ConfigError, match="not ended yet"):
        study.extend(tmp_path, **length)


def test_a_private_study_cannot_be_extended(tmp_path):
    folder = write_study(tmp_path, "", settings=f"{SETTINGS}[privacy]\nnoise = 1.0\n")
    write_status(folder, {"a": 100}, digest="d")
    with pytest.raises(ConfigError, match="a private study cannot go on"):
        study.extend(tmp_path, iterations=5)


def test_a_new_address_replaces_the_old_one_of_that_site_alone(tmp_path):
    folder = write_study(tmp_path)
    for name, port in (("b", 1), ("c", 2), ("b", 3)):
        study.readdress(tmp_path, name, f"127.0.0.1:{port}")
    assert folder.contacts() == {"b": "tcp://127.0.0.1:3", "c": "tcp://127.0.0.1:2"}
    with pytest.raises(ConfigError, match="another site"):
        study.readdress(tmp_path, "a", "127.0.0.1:4")


@pytest.mark.parametrize(
    ("wrong", "at"),
    [({"sites": 1}, "--sites"), ({"minutes": 0}, "--minutes"), ({"wait_minutes": 0}, "--wait")],
)
def test_founding_names_the_option_that_is_out_of_range(tmp_path, wrong, at):
    wanted = {"sites": 2, "minutes": None, "wait_minutes": None} | wrong
    with pytest.raises(ConfigError) as caught:
        study.found(tmp_path, Sources({}), SiteFile(name="a", data="images"), wanted, print)
    assert caught.value.at == at


def test_a_site_stores_its_machine_and_its_privacy_but_not_the_training():
    keys = ("device", "daemon.threads", "privacy.noise", "train.precision", "train.loss", "data")
    assert [key for key in keys if not is_local(key)] == ["train.loss", "data"]


@pytest.mark.parametrize(("fitting", "iterations"), [(0, 55), (38.0, 40), (3.0, 20)])
def test_a_timed_study_has_whole_rounds_and_at_least_two(fitting, iterations):
    model = SimpleNamespace(kind=SimpleNamespace(suits_rotation=False))
    plan = SimpleNamespace(config=SimpleNamespace(iterations=55), exchange_every=10, model=model)
    assert rounds_of(plan, {}, 3, fitting) == (iterations, 10, False)
