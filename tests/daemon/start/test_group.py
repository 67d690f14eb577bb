"""A group file, from the sites' lines to the plan of a node, and what wrong input is told."""

import json
import re
import socket
import tomllib
from pathlib import Path

import numpy as np
import pytest

from p2pgan.cli.doctor import _place
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.daemon.network.keys import Keyring, create, own_pair
from p2pgan.daemon.network.site_lines import read_sites, site_line
from p2pgan.daemon.start.group import new_settings, terms_of
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.daemon.start.servers import behind_router, newcomer_defaults, server_defaults
from p2pgan.daemon.startup import keyring_of
from p2pgan.errors import OverlayError, P2PGanError
from p2pgan.overlay import files
from p2pgan.record.rundir import RunDirectory
from p2pgan.request.sources import Sources
from p2pgan.types import Role
from tests.docs.terminal import done, p2pgan

OPTIONS = NodeOptions(None, Role.auto, None, None, None, Path("run"), False, None, False)
NEW = "overlay new --sites sites.txt --out group.json"
DIGITS = "--set dataset=digits -i 40 --set daemon.wait_s=1"
"""With `daemon.wait_s`, planning a node opens no socket."""


@pytest.fixture(autouse=True)
def lines(tmp_path, monkeypatch):
    """The lines in `sites.txt`. This machine is `north`, and nobody is called."""
    monkeypatch.chdir(tmp_path)
    folders = {"north": "keys", "south": "south", "east": "east"}
    made = [
        done(f"keys new {name} --host 127.0.0.1:{port} --out {folder}").strip()
        for port, (name, folder) in enumerate(folders.items(), 1)
    ]
    Path("sites.txt").write_text("\n".join(made))
    return made


def planned(*settings, said=None, **wishes):
    sources = Sources({"overlay": "group.json"}, None, settings)
    say = [].append if said is None else said.append
    return plan_node(sources, OPTIONS._replace(**wishes), None, say)[0]


def refusal(command):
    error = p2pgan(command).exception
    assert isinstance(error, P2PGanError), error
    assert not Path("group.json").exists()
    return str(error)


def test_the_file_has_each_site_in_its_place_with_its_address_and_key(lines):
    Path("sites.txt").write_text("# our group\r\n\r\n" + "  \r\n".join(lines), "utf-16")
    done(f"{NEW} path --minutes 30")
    group = files.read("group.json")
    assert group.neighbors("south") == ("north", "east")
    assert not group.graph.has_edge("north", "east")
    assert group.address("east") == "tcp://127.0.0.1:3"
    assert group.public_keys["north"] == own_pair(Path("keys"), "north").public
    assert "settings: dataset=own, minutes=30\n" in done("overlay show group.json")


def test_a_site_gets_its_line_again_with_the_same_key(lines):
    assert done("keys new --host 127.0.0.1:1").strip() == lines[0]
    assert done("keys new north --host Lab.example").split()[1:] == [
        "lab.example:5550",
        lines[0].split()[2],
    ]


@pytest.mark.parametrize("words", ["a b --host h", "a --host 0.0.0.0", "a --host h:0"])
def test_a_wrong_host_makes_no_key(words):
    assert "--host" in refusal(f"keys new {words} --out new")
    assert not Path("new").exists()


@pytest.mark.parametrize("name", ["#3", "> north", "*", "`north`"])
def test_a_name_that_the_list_would_misread_makes_no_key(name):
    assert "comment or for markup" in refusal(f"keys new '{name}' --host h --out new")
    assert not Path("new").exists()


@pytest.mark.parametrize("seed", range(20))
@pytest.mark.thinned
def test_a_line_with_any_changed_letter_of_its_key_is_refused(seed):
    rng, key = np.random.default_rng(seed), create(Path("k"), "a").public
    line, path = site_line("St. Mary", "tcp://[fd00::3]:5550", key), Path("one.txt")
    path.write_text(line)
    (site,) = read_sites(path)
    assert (site.id, site.attributes["public_key"]) == ("St. Mary", key)
    place = int(rng.integers(len(line) - 56, len(line)))
    path.write_text(line[:place] + "ab"[line[place] == "a"] + line[place + 1 :])
    with pytest.raises(OverlayError, match="changed on its way"):
        read_sites(path)


@pytest.mark.parametrize(
    ("line", "told"),
    [
        ("west 127.0.0.1:4 {north}", "`north` and `west` share a public key"),
        ("west 127.0.0.1:1 {new}", "`north` and `west` share an address"),
        ("north 127.0.0.1:4 {new}", "`north` appears twice"),
        ("west 127.0.0.1:4 {secret}", "may be a secret"),
        ("west {secret} 127.0.0.1:4", "may be a secret"),
        ('    secret-key = "{secret}"', "this is a secret key"),
        ("west 127.0.0.1:4 {new:.40}", "incomplete"),
        ("west {new}", "does not have the form"),
        ("west 127.0.0.1:4 {new} far 127.0.0.1:5 {new}", "does not have the form"),
        ("west 0.0.0.0 {new}", "at which the other sites reach"),
        ("a/b 127.0.0.1:4 {new}", "a node id"),
    ],
)
def test_a_wrong_line_is_named_and_no_secret_is_repeated(lines, line, told):
    new = done("keys new west --host h --out west").split()[2]
    secret = own_pair(Path("west"), "west").secret
    line = line.format(north=lines[0].split()[2], new=new, secret=secret)
    Path("sites.txt").write_text("\n".join([*lines, line]))
    error = refusal(NEW)
    assert told in error
    assert "sites.txt: line 4" in error
    assert secret not in error


@pytest.mark.parametrize(
    ("more", "told"),
    [
        ("--set sede=1", "did you mean `seed`"),
        ("--set data=scans", "each site chooses"),
        ("--set daemon.http=80", "each site chooses"),
        ("--set daemon.readers=*", "each site chooses"),
        ("--set dataset=folder:scans", "each site chooses"),
        ("--set attack.kind=noise", "attack their group"),
        ("--set virtual.train=none", "only a simulation"),
        ("--set site.share_classes=true", "each site chooses"),
        ("--set edition=2", "each node sets it"),
        ("--minutes 3 --set privacy.epsilon=3", "no time limit"),
        ("--set masks=true --set privacy.epsilon=3", "cannot generate masks"),
        ("--set model=joint-32 --set size=64", "the image size of the model"),
        ("--set partition=by-class", "partition"),
        ("--remove east", "changes a group file"),
        ("--set nodes=2", "itself is the overlay"),
        ("--set model=nope", "nope"),
        ("--set algorithm=gossip-feedback", "gossip-feedback"),
        ("--set algorithm=fl-gan", "needs a coordinator"),
        ("--hub", "the coordinator has no line"),
        ("--minutes 1 -i 5", "not both"),
        ("--nodes 3", "cannot be combined"),
        ("--format graphml", "JSON"),
        ("--sites nowhere.txt", "cannot read the file"),
    ],
)
def test_wrong_settings_are_refused_before_the_file_is_handed_out(more, told):
    assert told in refusal(f"{NEW} {more}")


def test_a_site_called_coordinator_is_the_hub(lines):
    hub = done("keys new coordinator --host 127.0.0.1:9 --out hub")
    Path("sites.txt").write_text("\n".join([*lines, hub]))
    assert "has no coordinator" in refusal(NEW)
    done(f"{NEW} --set algorithm=fl-gan {DIGITS}")
    assert files.read("group.json").neighbors("north") == ("coordinator",)
    said = []
    assert planned("keys=hub", said=said).node == "coordinator"
    assert said[-1].startswith("plan: `coordinator` coordinates 3 workers for 40 iterations")


def test_a_node_takes_its_id_its_keys_and_the_settings_from_the_file():
    done(f"{NEW} {DIGITS} --set seed=7")
    plan = planned(said=(said := []))
    assert (plan.node, plan.config.keys) == ("north", "keys")
    assert (plan.config.seed, plan.config.iterations) == (7, 40)
    assert re.match(r"plan: `north` trains on \d+ images with `east` and `south` for 40", said[-1])
    stored = tomllib.loads(Path("run/run.toml").read_text())
    assert stored["membership"]["preset"] == "wan"
    log = RunDirectory(plan.directory).node_events("north")
    log.parent.mkdir(parents=True)
    log.write_text("{}\n")
    assert planned(resume=True).config.seed == 7


def test_own_settings_win_with_a_warning():
    done(f"{NEW} {DIGITS}")
    assert planned("minutes=2", "daemon.wait_s=2", said=(said := [])).config.minutes == 2
    assert "override the group's `iterations`;" in said[1]


def test_the_key_tells_the_id_whatever_its_files_are_called(lines):
    Path("sites.txt").write_text("\n".join(lines).replace("north", "Nord"))
    create(Path("keys"), "of-another-group")
    done(f"{NEW} {DIGITS}")
    assert planned().node == "Nord"
    ring = Keyring(Path("keys"), "Nord", files.read("group.json").public_keys, (said := []).append)
    assert (ring.node_of(ring.own.public), said) == ("Nord", [])


@pytest.mark.parametrize(
    ("setting", "node", "told"),
    [
        ("keys=other", None, "the key of `north` in `other` is not in the group"),
        ("keys=nowhere", None, "no key pair here"),
        ("keys=keys", "south", "has the key of `north`, and not that of `south`"),
        ("dataset=own", None, "no images of its own"),
    ],
)
def test_a_node_that_does_not_fit_the_group_stops_at_once(setting, node, told):
    create(Path("other"), "north")
    done(NEW)
    with pytest.raises(P2PGanError, match=told):
        planned(setting, id=node)


@pytest.mark.parametrize(
    ("change", "told"),
    [
        (
            lambda file, key: file["nodes"][0].update(public_key=key),
            "has the secret key of `north`",
        ),
        (lambda file, _: file["graph"].update(group_settings={"data": "/"}), "each site chooses"),
        (lambda file, _: file["graph"].update(group_settings={"model": "a.py:b"}), "own code"),
        (lambda file, _: file["graph"].update(group_settings={"sede": 1}), "at group.json"),
        (lambda file, _: file["graph"].update(group_settings=3), "a table of settings"),
    ],
)
def test_a_node_checks_a_file_that_was_edited(change, told):
    done(NEW)
    file = json.loads(Path("group.json").read_text())
    change(file, own_pair(Path("keys"), "north").secret)
    Path("group.json").write_text(json.dumps(file))
    with pytest.raises(P2PGanError, match=told):
        planned()


def test_doctor_finds_the_node_and_its_keys_by_the_group_file():
    done(NEW)
    place = _place("group.json", None, None)
    assert (place.node, sorted(place.keys.nodes())) == ("north", ["east", "north", "south"])


def test_a_group_file_in_place_of_a_toml_file_is_recognized():
    done(NEW)
    with pytest.raises(P2PGanError, match="give it with `--overlay`"):
        plan_node(Sources({}, Path("group.json")), OPTIONS, None, print)


def test_an_old_key_file_is_named_and_does_not_hide_the_groups_key():
    done(f"{NEW} {DIGITS}")
    create(Path("old"), "south")
    Path("old/authorized_keys/south.key").rename("keys/authorized_keys/south.key")
    plan, group = planned(said=(said := [])), files.read("group.json")
    assert "key files of `south` are from before this run" in said[2]
    assert keyring_of(plan, group, print).key_of("south") == group.public_keys["south"]


def test_a_file_that_is_made_from_another_keeps_its_settings_and_has_other_terms():
    done(f"{NEW} --minutes 3 --set size=32")
    done("overlay new group.json -i 40 --out next.json")
    assert "dataset=own, size=32, iterations=40\n" in done("overlay show next.json")
    Path("copy.json").write_text(
        json.dumps(json.loads(Path("next.json").read_text()), sort_keys=True)
    )
    old, new, copy = (
        terms_of(RunConfig(overlay=f"{one}.json")) for one in ("group", "next", "copy")
    )
    assert old != new == copy


def test_a_file_for_fewer_sites_keeps_the_settings_and_lines_may_come_from_a_mail(lines):
    done(f"{NEW} --set privacy.epsilon=3")
    Path("two.txt").write_text(f"> {lines[0]}\n> send this line to the organizer\n- `{lines[1]}`.")
    assert "privacy.epsilon=3" in done("overlay new group.json --sites two.txt --out next.json")
    assert {*files.read("next.json").nodes} == {"north", "south"}


def test_a_missing_file_and_a_resume_before_the_start_are_named():
    with pytest.raises(OverlayError, match=r"group\.json"):
        planned()
    done(f"{NEW} {DIGITS}")
    Path("run").mkdir()
    with pytest.raises(P2PGanError, match="without `--resume`"):
        planned(resume=True)


def test_the_file_cannot_weaken_a_sites_own_epsilon():
    done(f"{NEW} {DIGITS} --set privacy.delta=0.5")
    with pytest.raises(P2PGanError, match="your own ε depends"):
        planned("privacy.epsilon=1")


def test_a_folder_with_a_replaced_key_is_refused(lines):
    done(f"{NEW} {DIGITS}")
    planned()
    lines[2] = done("keys new east --host 127.0.0.1:3 --out anew")
    Path("sites.txt").write_text("\n".join(lines))
    Path("group.json").unlink()
    done(f"{NEW} {DIGITS}")
    with pytest.raises(P2PGanError, match="`east` has another key"):
        planned()


def test_a_taken_folder_or_port_is_refused_before_the_wait():
    done(f"{NEW} --set dataset=digits")
    with pytest.raises(P2PGanError, match="not empty"):
        planned(out=Path("keys"))
    with socket.create_server(("127.0.0.1", 0)) as taken, pytest.raises(P2PGanError, match="use"):
        planned(http=f"127.0.0.1:{taken.getsockname()[1]}")


WAN, WAIT = "membership.preset", "daemon.start_wait_s"


@pytest.mark.parametrize(
    ("hosts", "given", "keys"),
    [
        ("a.test,b.test", {}, {WAN, WAIT}),
        ("127.0.0.1,b.test", {}, {WAN, WAIT}),
        ("a.test:1,a.test:2", {}, set()),
        ("127.0.0.1:1,127.0.0.2:2,localhost:3", {}, set()),
        ("a.test,b.test", {"daemon.wait_s": 30}, {WAN}),
        ("a.test,b.test", {WAN: "lan"}, {WAIT}),
        ("a.test,b.test", {"algorithm": "standalone"}, {WAN}),
        ("a.test,b.test", {"defaults": "plain"}, set()),
    ],
)
def test_only_separate_servers_get_their_defaults(hosts, given, keys):
    done(f"overlay new complete --hosts {hosts} --out hosts.json")
    config = with_settings(RunConfig(overlay="hosts.json"), given)
    values = server_defaults(config, given)
    assert values.keys() == keys
    assert values.get(WAIT, 3601) > 3600


def test_a_newcomer_from_another_server_allows_for_a_slow_link():
    assert newcomer_defaults(RunConfig(), (), "tcp://a.test:1") == {WAN: "wan"}
    assert newcomer_defaults(RunConfig(), (), "tcp://127.0.0.1:1") == {}


def test_config_shows_what_a_node_of_the_group_gets():
    done(f"{NEW} --set dataset=digits")
    shown = done("config daemon.start_wait_s --for node --set overlay=group.json")
    assert "= 4200.0" in shown
    assert "separate servers" in shown


def test_a_node_behind_a_router_listens_on_all_interfaces(monkeypatch):
    monkeypatch.setattr("p2pgan.daemon.start.servers._is_own", lambda number: number == "10.0.0.3")
    assert behind_router("tcp://192.0.2.1:7") == "tcp://0.0.0.0:7"
    assert behind_router("tcp://10.0.0.3:7") is behind_router("tcp://127.0.0.1:7") is None


@pytest.mark.parametrize("setting", ["masks=true", "mask_labels=3", "mask_void=255"])
def test_a_group_with_masks_trains_on_its_own_images(setting):
    settings = new_settings(Sources({}, None, [setting]), has_sites=False, has_hub=False)
    assert settings["dataset"] == "own"
