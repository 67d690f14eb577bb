"""Real daemons of a group file wait for each other, and for no longer than they must."""

from contextlib import ExitStack
from pathlib import Path

import pytest

from p2pgan.daemon.up.supervisor import reserve_ports
from tests.daemon.forked import node_start
from tests.docs.terminal import done, p2pgan, wait_until

pytestmark = pytest.mark.slow

BRIEF = "--set dataset=digits --set score.samples=20 --set score.final_samples=0"


@pytest.fixture
def group(tmp_path, monkeypatch):
    """Makes a group file of these sites, and returns a function that starts one of them."""
    monkeypatch.chdir(tmp_path)

    def make(names, options):
        held, ports = reserve_ports(len(names))
        for reserved in held:
            running.enter_context(reserved)
        sites = zip(names, ports, strict=True)
        lines = [done(f"keys new {n} --host 127.0.0.1:{port} --out {n}") for n, port in sites]
        Path("sites.txt").write_text("".join(lines))
        done(f"overlay new --sites sites.txt --out group.json {BRIEF} {options}")

        def start(name, *more):
            held[names.index(name)].close()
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
    assert not list(Path().glob("run-*/*"))
    assert "no node has begun" in str(p2pgan("node status --run run-a").exception)
    nodes.append(start("late"))
    for node in nodes:
        assert node.wait() == 0, node.output
        assert "warning" not in node.output
        assert "round 11" not in node.output
    assert "iteration 200/200" in nodes[1].output


def test_a_site_with_an_old_copy_of_the_file_is_named_while_all_still_wait(group):
    start = group(["a", "b"], "-i 20")
    done("overlay new group.json -i 40 --out next.json")
    nodes = start("a"), start("b", "--overlay", "next.json")
    wait_until(lambda: "all need the same file" in nodes[0].output, *nodes)
    assert not list(Path().glob("run-*/*"))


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
