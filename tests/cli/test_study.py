"""Tickets and removals among real processes, on loopback."""

import json
import shutil
import socket
import sys
import threading
from contextlib import contextmanager, suppress
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from typer.testing import CliRunner

from p2pgan.cli import study as commands
from p2pgan.config.toml import flat
from p2pgan.errors import P2PGanError
from p2pgan.library import study
from p2pgan.library.sources import Sources
from p2pgan.overlay import files as overlay_files
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.run.results.saved import Run
from p2pgan.study.folder import SiteFile, StudyFolder
from p2pgan.study.signing import Ticket
from tests.daemon.forked import Forked
from tests.docs.terminal import done, p2pgan, wait_until
from tests.library.studies import write_status, write_study
from tests.sites import write_sites

pytestmark = pytest.mark.slow

SMALL = "--set model=mlp-digits --set exchange_every=5 --set score.scorer=random"


@pytest.fixture
def found(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_sites(Path("images"), count=40)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        address = f"127.0.0.1:{probe.getsockname()[1]}"
    return lambda folder, more, small=SMALL: done(
        f"study new {folder} --data images/a --name a --address {address} {small} {more}"
    )


def start(command):
    return Forked("-m", "p2pgan", "study", *command.split())


def finish(*sites):
    """Waits for results. The sites' timing decides the weights, so a short GAN may collapse."""
    for site in sites:
        code = site.wait()
        assert "p2pgan sample" in site.output, site.output
        assert code == int("warning: collapsed" in site.output), site.output


def joining(name, ticket):
    return f"join {name} {ticket} --data images/{name} --address none --yes"


def invited(name, more="", folder="a"):
    return done(f"study invite {folder} {name} {more}").strip()


def refusal(command):
    error = p2pgan(f"study {command}").exception
    assert isinstance(error, P2PGanError), error
    return str(error)


def status(folder):
    return json.loads(done(f"study status {folder} --json"))


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("more", "at"),
    [
        ("--sites 1", "--sites"),
        ("--minutes 0", "--minutes"),
        ("--address 0.0.0.0:5550", "--address"),
        ("--set algorithm=md-gan", "--algorithm"),
    ],
)
def test_a_study_that_cannot_run_is_not_founded(found, more, at):
    assert at in refusal(f"new a --data images/a --address 127.0.0.1:1 {SMALL} {more}")
    assert not Path("a").exists()


@pytest.mark.usefixtures("pretrained")
def test_a_site_without_the_weights_is_told_so_before_it_uses_its_ticket(found, monkeypatch):
    found("a", "-i 10", "--set model=projected-8-gray --set score.scorer=random")
    ticket = invited("b")
    with start("run a"):
        monkeypatch.setenv("P2PGAN_WEIGHTS_DIR", "nowhere")
        assert "cannot get the pretrained weights" in refusal(joining("b", ticket))
        assert [row["name"] for row in status("a")["members"]] == ["a"]
    assert not Path("b").exists()


def test_wrong_tickets_and_a_removed_site_are_refused_on_both_sides(found):
    found("a", "-i 1000000")
    found("other", "-i 10")
    ticket, expired = invited("b"), invited("c", "--days 1e-9")
    unknown = msgspec.structs.replace(Ticket.of(ticket), secret=bytes(32))
    with start("run a") as a:
        assert "at seed" in refusal(f"{joining('b', ticket)} --set seed=77")
        with start(joining("b", ticket)) as b:
            wait_until(lambda: "iterations of" in b.output, a, b)
            for wrong, told, logged in [
                (ticket, "was used already", "was used already"),
                (expired, "has expired", "has expired"),
                (unknown, "not recognize this ticket", "nor a ticket of this site"),
                (invited("c", folder="other"), "not the one on the ticket", "another study's key"),
            ]:
                assert told in refusal(joining("c", wrong))
                wait_until(lambda: logged in a.output, a)  # noqa: B023
                assert not Path("c").exists()
            assert "only a steward" in refusal("invite b c")
            done("study remove a b")
            assert b.wait() == 1
            assert "this site was removed" in b.output
        wait_until(lambda: "`b` was removed" in a.output, a)
    assert (status("b")["state"], status("a")["list_number"]) == ("removed", 3)
    assert "removed from the study" in done("logs tail b")


def test_a_killed_site_continues_and_one_that_comes_after_the_end_gets_the_result(found):
    found("a", "-i 400")
    with start("run a") as a:
        with start(joining("b", invited("b"))) as b:
            wait_until(lambda: "iterations of" in b.output, a, b)
        with start("run b") as b:
            finish(a, b)
    with start("run a") as a, start(joining("c", invited("c"))) as c:
        finish(c)
    assert len({status(name)["digest"] for name in "abc"} - {None}) == 1
    made = [one["iterations"] for one in status("c")["members"]]
    assert min(made[:2]) >= 400  # each site trains on until it hears that the other is done
    assert made[2] == 0
    for name in "ac":
        done(f"sample {name} --out {name}.npy")
    assert Path("a.npy").read_bytes() == Path("c.npy").read_bytes()


def test_a_removal_after_the_end_reaches_the_result_of_every_site_that_hears_of_it(found):
    small = "--model pixel-8-gray --set score.scorer=random --set score.samples=8"
    found("a", "-i 4 --sites 3 --set score.times=1", small)
    with (
        start("run a") as a,
        start(joining("b", invited("b"))) as b,
        start(joining("c", invited("c"))) as c,
    ):
        finish(a, b, c)

    def generator(name):
        return Run.open(Path(name)).checkpoint(name).generator

    pair = Run.open(Path("a")).model
    table = StudyFolder(Path("a")).members().size_table(pair.sites)
    done("study remove a c")
    assert status("a")["unaware"] == ["b"]
    assert len(pair.family.slots_with_images(generator("b"))) == 3
    with start("run a") as a:
        wait_until(lambda: "to tell `b` of a removal" in a.output, a)
        with start("run b") as b:
            finish(a, b)
    assert pair.family.slots_with_images(generator("b")) == {table.slot("a"), table.slot("b")}
    assert generator("a").equal(generator("b"))
    assert (status("a")["unaware"], list(Path("b").rglob("samples/*.png"))) == ([], [])

    done("withdraw b a --yes")  # nobody can remove the founder
    assert pair.family.slots_with_images(generator("b")) == {table.slot("b")}


def test_a_private_study_needs_only_an_epsilon_and_its_audit_names_the_receiver(found):
    terms = found("a", "--set privacy.epsilon=50", small="--set score.scorer=random")
    assert "ε 4" in terms or "ε 50" in terms
    with start("run a") as a, start(joining("b", invited("b"))) as b:
        assert (a.wait(), b.wait()) == (0, 0), (a.output, b.output)
    assert status("a")["digest"] == status("b")["digest"]
    assert [one["fid"] for one in status("a")["members"]] == [None, None]
    assert "private" in refusal("extend a")
    assert status("a")["guarantee"]["epsilon"] <= 50
    audited = json.loads(done("audit b --json"))
    assert audited["digest"] == status("b")["digest"]
    assert 45 < audited["privacy"]["epsilon"] <= 50
    assert {(row["to"], len(row["key"])) for row in audited["left"]} == {("a", 64)}


@contextmanager
def counting(port):
    """Forwards a port on loopback. Yields its own, and the bytes of each turn in each direction."""
    turns = {"out": [0], "in": [0]}

    def pump(source, target, way, back):
        with suppress(OSError), source:
            while data := source.recv(1 << 20):
                turns[way][-1] += len(data)
                if len(data) > 200 and turns[back][-1]:  # more than a heartbeat
                    turns[back].append(0)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def serve():
        with suppress(OSError):
            while True:
                near, _ = server.accept()
                try:
                    far = socket.create_connection(("127.0.0.1", port))
                except OSError:  # the site does not listen yet, or has ended
                    near.close()
                    continue
                for ends in ((near, far, "out", "in"), (far, near, "in", "out")):
                    threading.Thread(target=pump, args=ends, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as server:
        threading.Thread(target=serve, daemon=True).start()
        yield server.getsockname()[1], turns
        server.shutdown(socket.SHUT_RDWR)


def test_the_log_counts_what_the_sockets_carry_and_a_renamed_study_goes_on(found):
    found("a", "-i 40")
    port = int(StudyFolder(Path("a")).site.address.rpartition(":")[2])
    with start("run a") as a, counting(port) as (proxy, turns):
        site = SiteFile(name="b", data="images/b", address="none")
        ticket = Ticket.of(invited("b"))
        study.join(Path("b"), ticket, Sources({}), site, bool, str)
        done(f"study address b a 127.0.0.1:{proxy}")
        with start("run b") as b:
            finish(a, b)
    edges = json.loads(p2pgan("logs exchanges b --json").stdout)["edges"]
    records = list(records_of(RunDirectory(Path("b"))))
    counts = [one.body for one in records if one.kind == "traffic"]
    for way, field, sender in (("out", "sent", "b"), ("in", "received", "a")):
        logged = sum(tally.bytes for one in counts for tally in getattr(one, field).values())
        assert logged == pytest.approx(sum(turns[way]), rel=0.02)
        (edge,) = (one for one in edges if one["sender"] == sender)
        ids = [one.body.exchange for one in records if one.kind == f"vector_{field}"]
        assert edge["sent"] == edge["received"] == len(ids)
        # One message may carry both a site's last contribution and the result.
        messages = {one.removesuffix("r") for one in ids}
        assert len(messages) == sum(size > 10_000 for size in turns[way]) > 0
    assert "2 nodes, 1 edge" in p2pgan("logs graph b --out b.gexf").stdout
    assert "spectral gap:" not in p2pgan("logs mixing b").stdout
    assert "a study cannot be replayed" in str(p2pgan("logs replay b").exception)
    done("logs report b --out b.html")
    assert "in a study of 2 sites" in Path("b.html").read_text("utf-8")

    first = status("a")["digest"]
    Path("a").rename("moved")
    shutil.copytree("b", "backup")
    with start("extend moved -i 10") as a:
        wait_until(lambda: "listens at" in a.output, a)
        with start("run b") as b:
            wait_until(lambda: "the study goes on to" in b.output, a, b)
            finish(a, b)
    assert first != status("moved")["digest"] == status("b")["digest"]
    assert min(one["iterations"] for one in status("b")["members"]) >= 50
    assert Path("b/nodes/b/result-1.safetensors").is_file()

    # The backup has missed the whole extension, and goes from one result straight to the next.
    with start("run moved") as a:
        wait_until(lambda: "asking the other sites" in a.output, a)
        with start("run backup") as b:
            finish(b)
    assert status("backup")["digest"] == status("b")["digest"]
    for name in ("b", "backup"):
        done(f"sample {name} --count 4 --out {name}.npy")
    assert Path("b.npy").read_bytes() == Path("backup.npy").read_bytes()
    kept = [Path(name, "nodes/b/result-1.safetensors").read_bytes() for name in ("b", "backup")]
    assert kept[0] == kept[1]


def test_a_site_says_why_it_fails_if_the_result_has_collapsed(found, monkeypatch):
    found("a", "-i 10")
    StudyFolder(Path("a")).directory.write_summary(
        {"dataset": "own:images", "unusable": {"a": "collapsed"}}
    )
    report = {"state": "finished", "digest": "0" * 64}
    monkeypatch.setattr("p2pgan.study.site.run_site", lambda *_: report)
    monkeypatch.setattr("p2pgan.daemon.process.leave_process", sys.exit)
    result = p2pgan("study run a")
    assert (result.exit_code, "warning: collapsed" in result.stderr) == (1, True), result.output


def test_a_request_to_end_does_not_outlast_its_command(found):
    found("a", "-i 10")
    folder = StudyFolder(Path("a"))
    folder.write("end.json", True)
    assert "cannot find this site's images" in refusal("run a --data nowhere")
    assert not folder.read("end.json", bool, False)


def test_the_founders_folder_names_the_slot_that_it_trains(found):
    found("a", "-i 10", small="--set model=pixel-16-gray --set score.scorer=random")
    folder, plan = study.resumed(Path("a"), Sources({}), {}, str)
    stored = overlay_files.read(folder.directory.overlay_json)
    slot = folder.members().size_table(plan.model.sites).slot("a")
    assert stored.graph.nodes["a"]["slot"] == slot


# -- the commands, without processes ---------------------------------------------------------------


def invoke(words, answer=None):
    return CliRunner().invoke(commands.app, words.split(), input=answer)


@pytest.fixture
def folder(tmp_path, monkeypatch):
    """The folder `s` of a study of `a`, `b` and `c`."""
    monkeypatch.chdir(tmp_path)
    return write_study(Path("s"))


@pytest.fixture
def site(folder, monkeypatch):
    """Stands in for the training: notes the changes of each start, and ends in `states`."""
    site = SimpleNamespace(changes=[], states=["stopped"])

    def resumed(path, sources, changes, say):
        site.changes.append(changes)
        place = SimpleNamespace(lines=list)
        return folder, SimpleNamespace(model=SimpleNamespace(objective=None), _place=place)

    def run_site(*_):
        return {"state": site.states.pop(0), "digest": "d"}

    monkeypatch.setattr(study, "resumed", resumed)
    monkeypatch.setattr("p2pgan.study.site.run_site", run_site)
    monkeypatch.setattr("p2pgan.daemon.process.leave_process", sys.exit)
    monkeypatch.setattr("signal.signal", lambda *_: None)
    return site


@pytest.mark.always
def test_every_option_of_a_new_study_reaches_its_founding(monkeypatch):
    calls = []
    monkeypatch.setattr(study, "found", lambda *arguments: calls.append(arguments) or ["terms"])
    result = invoke(
        "new s --data scans --address none --name north --sites 3 --minutes 4 --wait 5 -i 6 "
        "--size 16 --keep-scores"
    )
    ((path, sources, own, wanted, _),) = calls
    assert own == SiteFile(name="north", data="scans", address="none", shares_scores=False)
    assert (path, wanted) == (Path("s"), {"sites": 3, "minutes": 4, "wait_minutes": 5})
    assert {"iterations": 6, "size": 16}.items() <= flat(sources.given()).items()
    assert result.stdout.startswith("terms\n")


@pytest.mark.always
def test_an_invitation_prints_the_ticket_and_keeps_the_role(folder, capsys):
    commands.invite(Path("s"), "north", days=2, steward=True)
    out, err = capsys.readouterr()
    assert Ticket.of(out.strip()).name == "north"
    assert [one.is_steward for one in folder.invitations().values()] == [True]
    assert "warning" not in err
    assert "your own code" not in err


@pytest.mark.always
@pytest.mark.parametrize(("option", "answer", "code"), [("--yes", "", 130), ("", "n\n", 1)])
def test_a_site_trains_only_after_it_has_accepted_the_terms(
    site, monkeypatch, option, answer, code
):
    asked = []

    def join(path, ticket, sources, own, agrees, say):
        asked.append(own)
        return agrees(["the terms"])

    monkeypatch.setattr(study, "join", join)
    ticket = str(study.invite(Path("s"), "north", 1, is_steward=False))
    result = invoke(
        f"join s - --data scans --share-scores {option}", f"{ticket[:30]}\n{ticket[30:]}\n{answer}"
    )
    assert asked == [SiteFile(name="north", data="scans", shares_scores=True)]
    assert (result.exit_code, "the terms" in result.stdout) == (code, True)
    assert site.changes == ([{"data": "scans", "shares_scores": True}] if option else [])


@pytest.mark.always
def test_a_run_applies_its_changes_once_and_goes_on_through_an_extension(folder, site):
    site.states = ["extended", "finished"]
    folder.write("end.json", True)
    folder.directory.write_summary({"unusable": {}, "warnings": []})
    result = invoke("run s --data scans --address none --keep-scores")
    assert site.changes == [{"data": "scans", "address": "none", "shares_scores": False}, {}]
    assert (result.exit_code, "p2pgan sample s " in result.stdout) == (0, True)
    assert not folder.read("end.json", bool, False)


@pytest.mark.always
@pytest.mark.parametrize("is_running", [False, True])
def test_ending_keeps_its_request_and_starts_a_site_that_does_not_run(
    folder, site, monkeypatch, is_running
):
    write_status(folder, {"a": 3})
    monkeypatch.setattr(study, "is_locked", lambda *_: is_running)
    assert invoke("end s").exit_code == (0 if is_running else 130)
    assert site.changes == ([] if is_running else [{}])
    assert folder.read("end.json", bool)


@pytest.mark.always
def test_an_extension_trains_on_the_new_images(folder, site):
    write_status(folder, {"a": 1000}, digest="d")
    assert "extended to 1,011 iterations" in invoke("extend s -i 11 --data more").stderr
    assert site.changes == [{"data": "more"}]


@pytest.mark.always
def test_the_status_has_a_row_for_each_member_and_each_ticket(folder, monkeypatch, capsys):
    rows = [
        {"name": "a", "iterations": 30, "share": 0.75, "fid": 12.5, "is_online": True},
        {"name": "b", "iterations": 10, "share": 0.25, "confirmed": True, "is_online": True},
    ]
    write_status(folder, {}, members=rows, advice=["be patient"])
    study.remove(Path("s"), "c")
    study.invite(Path("s"), "d", 1, is_steward=False)
    study.invite(Path("s"), "e", 1e-15, is_steward=False)
    commands.status(Path("s"))
    assert "site `a`: not running\ndigest: no result yet\n" in capsys.readouterr().out
    monkeypatch.setattr(study, "is_locked", lambda *_: True)
    commands.status(Path("s"))
    out = capsys.readouterr().out
    assert "site `a`: training\n  be patient\n" in out
    assert [" ".join(line.split()) for line in out.splitlines()[-5:]] == [
        "a steward 30 75% 12.5 online",
        "b member 10 25% - confirmed",
        "c member 0 0% - removed",
        "d - - - - invited",
        "e - - - - ticket expired",
    ]


@pytest.mark.always
def test_a_removal_tells_when_no_majority_is_left(folder, capsys):
    write_status(folder, {"a": 3}, voters=["a", "b", "c"])
    for name, is_told in (("b", False), ("c", True)):
        commands.remove(Path("s"), name, yes=True)
        err = capsys.readouterr().err
        assert f"removed `{name}`" in err
        assert "stays in them" in err
        assert ("no majority" in err) == is_told


@pytest.mark.always
def test_withdrawing_a_ticket_tells_when_too_few_sites_are_left_to_begin(tmp_path, capsys):
    write_study(tmp_path, "b")
    for name in "cd":
        study.invite(tmp_path, name, 1, is_steward=False)
    for name, is_told in (("c", False), ("d", True)):
        commands.remove(tmp_path, name)
        err = capsys.readouterr().err
        assert f"withdrew the ticket of `{name}`" in err
        assert ("waits for 3 sites" in err) == is_told
