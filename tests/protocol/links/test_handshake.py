"""The rules of the handshake, as a table."""

from dataclasses import replace
from itertools import product

import pytest

from p2pgan.protocol.links.handshake import (
    MAX_FAULTS,
    Identity,
    Link,
    Outward,
    check_hello,
    check_welcome,
    other_run,
)
from p2pgan.protocol.messages import MAX_TEXT_CHARS, PROTOCOL_VERSION, Hello, Welcome

US = Identity(node="A", run="run", architecture="same", boot="our boot")


def hello(**changes):
    fields = {"protocol": PROTOCOL_VERSION, "run": "run", "node": "B", "architecture": "same"}
    return Hello(clock=0, **{**fields, "boot": "new", **changes})  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("outward", "boot", "faults", "code"),
    [
        (Outward.DOWN, None, 0, None),
        (Outward.DOWN, "old", 0, None),
        (Outward.GREETED, "old", 0, None),
        (Outward.REFUSED, "old", 0, None),
        (Outward.READY, "new", 0, None),
        (Outward.READY, "old", 0, "identity_taken"),
        (Outward.DOWN, "new", MAX_FAULTS, "faults"),
        (Outward.DOWN, "old", MAX_FAULTS, None),
    ],
)
def test_whether_an_id_is_free(outward, boot, faults, code):
    """Taken only while the overlay's address is answered by a welcome of another boot."""
    link = Link(peer="B", outward=outward, boot=boot, faults=faults)
    refusal = check_hello(hello(), US, link)
    assert (refusal.code if refusal else None) == code


def test_disagreements_come_before_identities():
    """A node of another run is told so, whatever its name is."""
    refusal = check_hello(hello(node="A", run="other"), US, None)
    assert refusal is not None
    assert refusal.code == "run"
    assert "`run`" in refusal.text
    assert "`other`" in refusal.text


@pytest.mark.parametrize(
    ("said", "code"),
    [
        ({"images": "3 x 32 x 32", "classes": "abc"}, "images"),
        ({"images": "1 x 28 x 28", "classes": "other"}, "classes"),
        ({"images": "1 x 28 x 28"}, "classes"),
        ({"images": "1 x 28 x 28", "classes": "abc"}, None),
        ({"classes": "abc"}, None),  # its images are a part of a common data set
    ],
)
def test_images_of_ones_own_have_to_be_of_one_kind(said, code):
    us = replace(US, images="1 x 28 x 28", classes="abc")
    refusal = check_hello(hello(**said), us, Link(peer="B"))
    assert (refusal.code if refusal else None) == code


def test_the_address_has_to_lead_to_its_node():
    link = Link(peer="B")
    assert check_welcome(Welcome(clock=0, node="B", boot="x", round=0), link) is None
    refusal = check_welcome(Welcome(clock=0, node="C", boot="x", round=0), link)
    assert refusal is not None
    assert refusal.code == "wrong_node"


def test_a_new_boot_is_a_new_start():
    link = Link(peer="B", boot="old", left=True, faults=3)
    link.meet("old")
    assert (link.left, link.faults) == (True, 3)
    link.meet("new")
    assert (link.left, link.faults, link.boot) == (False, 0, "new")


def test_who_has_left_is_not_ready():
    link = Link(peer="B", outward=Outward.READY)
    assert link.is_ready
    link.left = True
    assert not link.is_ready


@pytest.mark.parametrize(
    ("outward", "route", "left", "is_settled"),
    [
        (Outward.DOWN, None, False, False),
        (Outward.GREETED, b"1", False, False),
        (Outward.READY, None, False, False),
        (Outward.READY, b"1", False, True),
        (Outward.REFUSED, None, False, True),
        (Outward.DOWN, None, True, True),
    ],
)
def test_a_neighbor_is_waited_for_until_vectors_go_both_ways(outward, route, left, is_settled):
    """Else a node would train alone while its neighbors still try to reach it."""
    assert Link(peer="B", outward=outward, route=route, left=left).is_settled == is_settled


@pytest.mark.parametrize(
    ("ours", "theirs", "said"),
    [
        (("a", "b", "c"), ("a", "x", "y"), "`A` has `b`"),
        (("a",), ("a", "b"), "`A` has `nothing more`"),
        (("é\n" * 999,) * 9999, (), "`A` has `\\xe9\\n"),
        ((), ("a",), "built-in"),
    ],
)
def test_a_refusal_names_the_first_line_in_which_networks_differ(ours, theirs, said):
    us, link = replace(US, outline=ours), Link(peer="B")
    assert check_hello(hello(outline=us.outline_hashes), us, link) is None
    refusal = check_hello(hello(outline=replace(US, outline=theirs).outline_hashes), us, link)
    assert said in refusal.text
    assert len(refusal.text) <= MAX_TEXT_CHARS


SETTINGS = (("defaults", "best"), ("seed", "3"))


@pytest.mark.parametrize(
    ("theirs", "may_differ", "since", "named"),
    [
        ({}, (), 0, None),
        ({"train.learning_rate_g": "0.3"}, (), 0, "`train.learning_rate_g`"),
        ({"train.learning_rate_g": "0.3"}, ("train.learning_rate_g",), 0, None),
        ({"train.learning_rate_g": "0.3"}, ("train",), 0, None),
        ({"train.learning_rate_g": "0.3"}, ("train.learning_rate",), 0, "`train.learning_rate_g`"),
        ({"train.learning_rate_g": "0.3"}, None, 0, None),
        ({"defaults": "plain"}, (), 0, "`defaults`"),
        ({"overlay": "other"}, (), 0, "`overlay`"),
        ({"overlay": "other"}, (), 1, None),
    ],
)
def test_a_name_does_not_make_two_runs_one(theirs, may_differ, since, named):
    us = replace(US, settings=SETTINGS, may_differ=may_differ)
    message = hello(settings=(*(dict(SETTINGS) | theirs).items(),), since=since)
    refusal = other_run(message, us, "", is_newcomer=False)
    assert named in refusal.text if named else refusal is None


@pytest.mark.parametrize(("ours", "theirs"), [*product(["", "new", "trained", "done"], repeat=2)])
def test_a_new_run_and_a_finished_one_refuse_each_other(ours, theirs):
    us = replace(US, settings=SETTINGS, may_differ=())
    message = hello(settings=SETTINGS, **({"stage": theirs} if theirs else {}))
    is_refused = {ours, theirs} in ({"new", "trained"}, {"new", "done"})
    assert (other_run(message, us, ours, is_newcomer=False) is not None) == is_refused


@pytest.mark.parametrize(
    ("theirs", "code", "named", "blames_the_seed"),
    [
        ({"protocol": 99}, "protocol", ["99"], False),
        ({"run": "other"}, "run", [], True),
        ({"run": "other", "settings": (("seed", "1"),)}, "run", ["`--run`", "other"], False),
        ({"images": "9 x 9"}, "images", ["image shape", "8 x 8", "9 x 9"], True),
        ({"classes": "abc"}, "classes", ["names of the classes"], False),
        ({"scorer": "dinov2"}, "scorer", ["`score.scorer`", "random", "dinov2"], False),
        ({"architecture": "same+views"}, "architecture", ["table", "partial"], False),
        ({"architecture": "other"}, "architecture", ["`A`", "`B`"], True),
        ({"outline": b"12"}, "architecture", ["built-in"], False),
        ({"node": "A", "boot": "our boot"}, "own_address", [], False),
        ({"node": "A"}, "identity_taken", ["`A`"], False),
        ({}, "not_neighbor", ["`B`"], False),
    ],
)
def test_a_refusal_names_only_what_can_have_caused_it(theirs, code, named, blames_the_seed):
    us = replace(US, images="8 x 8", scorer="random", settings=(("seed", "1"),))
    refusal = check_hello(hello(**{"settings": (("seed", "2"),)} | theirs), us, None)
    assert (refusal.code, "seed" in refusal.text) == (code, blames_the_seed)
    assert all(word in refusal.text for word in named), refusal.text


@pytest.mark.parametrize(("step", "behind"), [(-1, "B"), (1, "A")])
def test_a_peer_of_another_protocol_is_told_who_must_upgrade(step, behind):
    refusal = check_hello(hello(protocol=PROTOCOL_VERSION + step), US, Link(peer="B"))
    assert refusal is not None
    assert refusal.code == "protocol"
    assert refusal.text.endswith(f"upgrade p2pgan at `{behind}`")
