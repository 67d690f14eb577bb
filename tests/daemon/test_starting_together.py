"""Real daemons of a group file wait for each other, and for no longer than they must."""

import re
import shutil
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.daemon.forked import node_start
from tests.docs.terminal import done, wait_until
from tests.ports import free_ports

pytestmark = pytest.mark.slow

BRIEF = "--set dataset=digits --set score.samples=20 --set score.final_samples=0"


@pytest.fixture
def group(tmp_path, monkeypatch):
    """Makes a group file of these sites, and returns a function that starts one of them."""
    monkeypatch.chdir(tmp_path)

    def make(names, options):
        ports = free_ports(len(names))
        sites = zip(names, ports, strict=True)
        lines = [done(f"keys new {n} --host 127.0.0.1:{port} --out {n}") for n, port in sites]
        Path("sites.txt").write_text("".join(lines))
        done(f"overlay new --sites sites.txt --out group.json {BRIEF} {options}")

        def start(name, *more):
            words = "--overlay", "group.json", "--keys", name, "--out", f"run-{name}"
            return running.enter_context(node_start(*words, *more))

        return start

    with ExitStack() as running:
        yield make


@pytest.mark.parametrize(
    ("names", "options"),
    [(["a", "b", "late"], "path"), (["a", "coordinator", "late"], "--set algorithm=fl-gan")],
)
def test_a_node_waits_for_a_late_one_that_is_not_its_neighbor(group, names, options):
    start = group(names, f"{options} -i 200")
    nodes = [start(name) for name in names[:2]]
    wait_until(lambda: "waiting for `late` to start" in nodes[0].output, *nodes)
    assert {path.name for path in Path().glob("run-*/*")} <= {".new.waiting.part"}
    assert "waiting for `late`" in done("node status --run run-a")
    nodes.append(start("late"))
    for node in nodes:
        assert node.wait() == 0, node.output
        assert "warning" not in node.output
        assert "round 11" not in node.output
    assert "iteration 200/200" in nodes[1].output


def test_a_site_with_an_old_copy_of_the_file_stops_and_is_named_by_those_who_wait(group):
    start = group(["a", "b"], "-i 20")
    done("overlay new group.json -i 40 --out next.json")
    nodes = start("a"), start("b", "--overlay", "next.json")
    assert nodes[0].wait() == 1
    assert "`b` has edition 2" in nodes[0].output
    wait_until(lambda: "`a` has edition 1; all need the same file" in nodes[1].output, nodes[1])
    assert {path.name for path in Path().glob("run-*/*")} <= {".new.waiting.part"}


def test_the_wait_ends_and_a_site_that_comes_afterwards_does_not_wait_for_a_third(group):
    start = group(["a", "b", "c"], "-i 100000000 --set membership.joins=false")
    first = start("a", "--set", "daemon.start_wait_s=1", "--set", "daemon.wait_s=0")
    wait_until(lambda: "listens at" in first.output, first)
    assert "warning: waiting no longer for `b` and `c`" in first.output
    second = start("b")
    wait_until(lambda: "node a joined" in second.output, first, second)
    second.terminate()
    assert second.wait() == 0, second.output
    again = start("b", "--resume")
    wait_until(lambda: "node a joined" in again.output, first, again)


def finish(*nodes):
    """Returns the one fingerprint that these nodes end with."""
    assert not any(node.wait() for node in nodes), [node.output for node in nodes]
    (fingerprint,) = {re.search(r"fingerprint: (\w+)", node.output)[1] for node in nodes}
    return fingerprint


def test_further_training_waits_for_all_and_its_failure_leaves_the_result(group):
    start = group(["a", "b"], "-i 20")
    first = finish(start("a"), start("b"))
    alone = start("a", "--resume", "-i", "40", "--set", "daemon.start_wait_s=0.1")
    assert alone.wait() == 1
    assert "no other site has come" in alone.output
    assert first in done("logs summary run-a")
    early = start("a", "--resume", "-i", "40")
    wait_until(lambda: "waiting for `b` to start" in early.output, early)
    assert finish(early, start("b", "--resume", "-i", "40")) != first
    done("sample run-a --out before.npy")
    hasty = "--set", "daemon.wait_s=0", "--set", "daemon.final_wait_s=0"
    failing = start("a", "--resume", "-i", "60", *hasty)
    assert failing.wait() != 0
    assert "takes the last finished result, run-a/earlier/edition-1-until-40" in failing.output
    done("sample run-a --out after.npy")
    assert Path("after.npy").read_bytes() == Path("before.npy").read_bytes()


def test_a_late_site_without_its_disk_gets_the_start_from_a_running_one(group):
    start = group(["a", "b"], "-i 20")
    first = finish(start("a"), start("b"))
    done("overlay new group.json -i 100000000 --out group.json")
    shutil.rmtree("run-b")
    alone = start("b", "--set", "daemon.wait_s=0")
    assert alone.wait() == 1
    assert "no site that has come has the group's generator" in alone.output
    running = start("a", "--resume", "--set", "daemon.wait_s=0")  # as a service starts it
    wait_until(lambda: "listens at" in running.output, running)
    late = start("b")
    wait_until(lambda: "node a joined" in late.output, running, late)
    assert f"start: the generator {first}, from a neighbor" in late.output


@pytest.mark.parametrize(
    ("names", "options"),
    [(["a", "b"], ""), (["a", "b", "coordinator"], "--set algorithm=fl-gan")],
)
def test_nodes_that_share_a_folder_go_on_together(group, names, options):
    start = group(names, f"{options} -i 20")
    nodes = [start(name, "--out", "shared") for name in names]
    first = finish(nodes[-1])
    assert not any(node.wait() for node in nodes)
    done("overlay new group.json --out group.json")
    for node in [start(name, "--out", "shared") for name in names]:
        assert node.wait() == 0, node.output
        assert f"start: the generator {first}" in node.output
    assert first in done("logs summary shared/earlier/edition-1")


def test_one_sites_from_holds_for_all_but_only_in_the_first_edition_that_has_it(group):
    start = group(["a", "b"], "-i 20")
    results, starts = [finish(start("a"), start("b"))], []
    shutil.copy("run-a/nodes/a/checkpoint.safetensors", "first")
    for chosen in ([], ["--from", "first"], ["--from", "first"]):
        done("overlay new group.json --out group.json")
        a, b = start("a", *chosen), start("b")
        results.append(finish(a, b))
        starts.append(re.search(r"start: the generator (\w+)", b.output)[1])
        assert ("the group does not go on from the result" in b.output) == (len(starts) == 2)
    assert starts == [results[0], results[0], results[2]]
    assert "an earlier edition has begun with this `--from`" in a.output


def test_a_site_with_key_files_joins_a_later_edition_while_it_runs(group):
    start = group(["a", "b"], "-i 20")
    finish(start("a"), start("b"))
    done("overlay new group.json -i 100000000 --out group.json")
    a, b = start("a"), start("b")
    wait_until(lambda: "node b joined" in a.output, a, b)
    done("keys new c --out c")
    for owner, other in ("ca", "cb", "ac", "bc"):
        shutil.copy(f"{owner}/authorized_keys/{owner}.key", f"{other}/authorized_keys")
    address = re.search(r"listens at (\S+)", a.output)[1]
    with node_start("--join", address, "--id", "c", "--keys", "c", "--out", "run-c") as c:
        wait_until(lambda: "node c joined" in a.output, a, b, c)


def test_a_workers_networks_do_not_pass_for_the_result_that_its_coordinator_has_lost(group):
    names = ["a", "b", "coordinator"]
    start = group(names, "--set algorithm=fl-gan -i 20")
    assert not any(node.wait() for node in [*map(start, names)])
    shutil.rmtree("run-coordinator")
    done("overlay new group.json --out group.json")
    for node in [*map(start, names)]:
        assert node.wait() == 0, node.output
        assert "no site has found a result" in node.output
        assert "the result of edition 1" not in node.output
