"""Which runs have partial views, and what their nodes begin with."""

from pathlib import Path

import msgspec
import pytest

from p2pgan.config.daemon import TABLE_NODES_MAX
from p2pgan.config.toml import config_from, merge, nested, told_settings
from p2pgan.daemon import joining
from p2pgan.errors import ConfigError
from p2pgan.node.machine_inputs import INVITED, KnownMembers, has_partial_views
from p2pgan.node.roles import machine_inputs
from p2pgan.node.saving import NodePlace
from p2pgan.protocol.links.charter import Charter
from p2pgan.protocol.links.handshake import disagreement
from p2pgan.protocol.messages import PROTOCOL_VERSION, Contact, Hello, Member
from p2pgan.sim.virtual.roles import addresses_of
from p2pgan.sim.virtual.run import physics_of
from p2pgan.sim.virtual.standin import stand_in
from p2pgan.stored.settings import current

LARGE = TABLE_NODES_MAX + 1
PARTIAL = {"membership.views": "partial"}


def plan_of(nodes, changes):
    tables = merge(
        {"nodes": nodes, "overlay": "ring"}, *map(nested, changes, changes.values(), strict=True)
    )
    return stand_in(config_from(tables, at="test"))


def settings_of(nodes, changes):
    plan = plan_of(nodes, changes)
    base = plan.overlay.with_addresses(addresses_of(plan.nodes))
    known = KnownMembers(base=base, config=told_settings(plan.config))
    place = NodePlace(node="0", run="run", checkpoint=Path(), boot="boot")
    return machine_inputs(plan, base, place, known).settings


def test_auto_takes_partial_views_for_large_runs_that_need_no_table():
    assert has_partial_views(plan_of(LARGE, {}))
    assert not has_partial_views(plan_of(TABLE_NODES_MAX, {}))
    assert not has_partial_views(plan_of(LARGE, {"final": "average"}))
    assert not has_partial_views(plan_of(LARGE, {"membership.views": "table"}))


def test_a_large_stored_run_keeps_its_table():
    stored = {"nodes": LARGE, "membership": {"preset": "lan"}}
    assert current({**stored, "run": {}})["membership"] == {"preset": "lan", "views": "table"}


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("final", "agree"),
        ("algorithm", "push-sum"),
        ("overlay", "one-peer-exponential"),
        ("robust.generator", "clipped-gossip"),
        ("membership.preset", "off"),
        ("membership.active", 2),
        ("membership.helpers", 2),
        ("membership.rumor_s", 2.0),
    ],
)
def test_what_needs_a_table_is_refused(key, value):
    with pytest.raises(ConfigError, match=r"membership\.(views|active)"):
        has_partial_views(plan_of(8, {**PARTIAL, key: value}))


def test_a_hub_begins_with_as_many_neighbors_as_fit():
    assert len(settings_of(20, {**PARTIAL, "overlay": "star"}).neighbors) == 5


def test_a_charter_lists_few_members_and_makes_a_newcomer_agree():
    around = settings_of(LARGE, {}).around
    charter = msgspec.msgpack.decode(around.charter(around.membership.members), type=Charter)
    assert len(joining.grown(joining.newcomer(charter, "new")).nodes) == INVITED + 1
    assert joining.settings_of(charter)["membership"] == {"views": "partial"}


def test_ids_and_addresses_that_a_shell_would_refuse_are_invalid():
    is_valid = settings_of(4, PARTIAL).around.views.is_valid
    assert is_valid(Contact(node="a", address="tcp://10.0.0.1:5550"))
    assert not is_valid(Contact(node="../a", address="tcp://10.0.0.1:5550"))
    assert not is_valid(Contact(node="a", address="tcp://10.0.0.1:99999"))
    assert not is_valid(Contact(node="a", address=""))


def test_a_table_and_partial_views_refuse_each_other():
    table, views = (settings_of(4, changes).identity for changes in ({}, PARTIAL))
    assert table.architecture == plan_of(4, {}).architecture
    for us, them in ((table, views), (views, table)):
        told = {"run": "run", "node": "1", "boot": "b", "architecture": them.architecture}
        refusal = disagreement(Hello(clock=0, protocol=PROTOCOL_VERSION, **told), us)
        assert "`membership.views` is `" in refusal.text


def test_the_nodes_of_a_last_step_share_one_adjacency():
    plan = plan_of(4, {"final": "average"})
    places = (NodePlace(node=node, run="run", checkpoint=Path(), boot="boot") for node in "01")
    one, other = (machine_inputs(plan, plan.overlay, at).settings.last_step for at in places)
    assert one.around is other.around
    assert one.around["0"] == {"1", "3"}


def test_virtual_time_forgets_closed_connections_only_with_partial_views():
    plans = [plan_of(4, changes) for changes in (PARTIAL, {"membership.preset": "lan"})]
    assert [physics_of(plan, plan.overlay).forgets for plan in plans] == [True, False]


def test_the_size_of_a_view_is_refused_with_a_table():
    with pytest.raises(ConfigError, match=r"membership\.active"):
        has_partial_views(plan_of(8, {"membership.active": 8}))


@pytest.mark.parametrize(("count", "told"), [(LARGE - 2, None), (LARGE - 1, {"views": "table"})])
def test_a_newcomer_to_a_large_table_takes_the_table(count, told):
    members = tuple(Member(node=str(node)) for node in range(count))
    charter = Charter(run="run", config="", overlay="", members=members)
    assert joining.settings_of(charter).get("membership") == told


@pytest.mark.parametrize("joins", [False, True])
def test_a_closed_run_knows_only_its_first_nodes_and_offers_no_charter(joins):
    around = settings_of(4, {**PARTIAL, "membership.joins": joins}).around
    assert (around.membership.knows("3"), around.membership.knows("new")) == (True, joins)
    assert (around.membership.admits, bool(around.charter(around.membership.members))) == (
        joins,
        joins,
    )


def test_a_newcomer_begins_with_its_contact_and_keeps_the_others_in_reserve():
    plan, rows = plan_of(4, PARTIAL), tuple(Member(node=node, address=node) for node in "0213")
    known = KnownMembers(base=plan.overlay, members=rows, address="own", is_new=True)
    place = NodePlace(node="0", run="run", checkpoint=Path(), boot="boot")
    settings = machine_inputs(plan, plan.overlay, place, known).settings
    around = settings.around
    assert (settings.neighbors, around.views.joins, around.is_new) == (("2",), True, True)
    assert [row.address for row in around.membership.members] == ["own", "2", "1", "3"]
