"""Runs in which something goes wrong, and what the views must then say."""

import html
import os
import re
import shlex
from datetime import UTC, datetime, timedelta

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.dashboard.cards.glance import diagnosis_of, glance
from p2pgan.dashboard.cards.nodes import node_of
from p2pgan.dashboard.run_list import Catalog, Overview
from p2pgan.dashboard.state.watched import WatchedRun
from p2pgan.errors import RecordError
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory, note_waiting, records_of
from p2pgan.record.writer import RecordWriter
from p2pgan.views.exports.series import TrackedSeries
from p2pgan.views.report.page import report, tiles
from p2pgan.views.summary import RunState, summarise
from p2pgan.views.terminal.overview import summary_text
from p2pgan.views.terminal.story import story_lines, story_of
from p2pgan.views.vectors.mixing import mixing_of
from tests.docs.terminal import done
from tests.system.dying import die_in
from tests.views.moves import figures_of

START = schema.NodeStarted()
END = schema.NodeStopped(reason="finished", iterations=20, rounds=1)
ROUND = schema.RoundFinished(round=1, iterations=20)


def watch(run):
    list((watched := WatchedRun("run", run)).look())
    return watched


def page_of(run):
    return report(run, datetime.now(UTC), {})


def words_of(run):
    """Returns the text of the summary and of the report."""
    page = html.unescape(re.sub(r"<[^>]*>", "", page_of(run)))
    return [" ".join(text.split()) for text in (summary_text(summarise(run)), page)]


# -- one site of a group ---------------------------------------------------------------------------


def write_log(run, node, bodies):
    """Writes a daemon's log, with a second between two records on both of its clocks."""
    begun = datetime(2031, 5, 6, tzinfo=UTC)
    clocks = {"wall": lambda: begun + timedelta(seconds=at_s), "time_s": lambda: float(at_s)}
    at_s = 0
    with RecordWriter(run.node_events(node), "trial", node, **clocks) as writer:
        for body in bodies:
            writer.write(body)
            at_s += 1


@pytest.fixture
def site(tmp_path):
    """Writes the log of `a`, which has sent 300 bytes to `b` and to `c`, and then these records."""

    def of(*bodies, **config):
        run = RunDirectory.create(tmp_path / "a", name="a")
        run.run_toml.write_text("nodes = 3")
        nodes = [{"id": "a"}, {"id": "b"}, {"id": "c", "address": "tcp://c.dials-out.invalid:1"}]
        edges = [{"source": one, "target": other} for one, other in ("ab", "ac", "bc")]
        run.overlay_json.write_bytes(schema.encode({"graph": {}, "nodes": nodes, "edges": edges}))
        config = {"algorithm": "gossip", "nodes": 3, **config}
        begun = [schema.RunStarted(config=config, versions={}), START]
        vector = {"round": 1, "nets": ["G", "D"], "bytes": 300}
        for number, peer in enumerate("bc"):
            begun += [
                schema.PeerJoined(peer=peer),
                schema.VectorSent(peer=peer, exchange=f"a.1.{number}", **vector),
                schema.VectorReceived(peer=peer, exchange=f"{peer}.1.0", **vector),
            ]
        write_log(run, "a", [*begun, ROUND, *bodies])
        return run

    return of


def test_a_site_knows_nothing_of_the_others_until_they_tell(site):
    run = site()
    assert [(one.state, one.source) for one in summarise(run).nodes[1:]] == [
        ("unknown", "peers")
    ] * 2
    assert watch(run).state(None)["nodes"]["status"] == ["up", "unknown", "unknown"]
    assert summarise(run).traffic == "600 B sent by `a`; the rest is unknown"


def test_the_vote_tells_a_site_that_the_others_have_finished(site):
    run = site(schema.Confirmed(holders=3, members=3, nodes=["a", "b", "c"]), END)
    assert watch(run).state(None)["nodes"]["status"] == ["finished"] * 3
    assert (glance(watch(run), None).title, glance(watch(run), None).troubles) == ("Finished", {})


def test_the_traffic_that_others_tell_of_is_not_called_images(site):
    told = {"valid_s": 9, "round": 1, "iterations": 20, "states": [(1, "up")], "lost": []}
    run = site(schema.Account(site="b", links={"c": (1, 900, 0, 0)}, other_bytes=0, **told))
    (traffic,) = (one for one in tiles(summarise(run), {}) if one.name == "Traffic")
    assert (traffic.value, traffic.notes[1:]) == (
        "1.5 kB",
        ["2 vectors sent, 0 dropped by this log"],
    )


def test_a_sites_figures_say_whose_they_are(site):
    sums = schema.Traffic(
        round=1, sent={"sums": schema.Tally(messages=1, payload_bytes=700)}, received={}
    )
    scores = [schema.Scores(round=n, iterations=20 * n, fid=90 / n, samples=9) for n in (1, 2, 3)]
    run = site(sums, *scores, *ACCOUNTS, VOTE, END)
    page = words_of(run)[1]
    assert "sums: 700 B by this log" in page
    assert "<td>0 B</td>" not in page_of(run)
    assert "`" not in page
    assert glance(watch(run), None).basis == "on 9 samples of node a"


def account(site, iterations=20, **links):
    told = {"valid_s": 9, "round": iterations // 20, "states": [(1, "up")], "lost": []}
    return schema.Account(site=site, iterations=iterations, links=links, other_bytes=0, **told)


ACCOUNTS = (
    account("b", 60, a=(1, 300, 1, 300), c=(2, 600, 3, 900)),
    account("c", 40, a=(1, 300, 1, 300), b=(3, 900, 2, 600)),
)
VOTE = schema.Confirmed(holders=3, members=3, nodes=["a", "b", "c"])


def test_a_sites_outcome_has_the_iterations_of_the_group(site):
    summary = summarise(site(*ACCOUNTS, VOTE, END, minutes=1))
    assert summary.outcome.iterations == summary.iterations == 60


def test_a_sites_dashboard_has_the_groups_traffic_at_an_earlier_moment_too(site):
    watched = watch(site(*ACCOUNTS, VOTE, END))
    earlier = glance(watched, watched.timeline.end_s - 0.5)
    assert earlier.traffic == glance(watched, None).traffic == "2.7 kB sent, 900 B per node"


def test_a_sites_dashboard_has_the_exchanges_of_the_others(site):
    watched = watch(site(*ACCOUNTS))
    assert watched.state(None)["nodes"]["told"][1:] == [4, 3]
    assert node_of(watched, "b", None)["peers"] == [
        {"id": "a", "sent": 1, "received": 1},
        {"id": "c", "sent": 2, "received": 3},
    ]


def test_the_slowest_site_gives_the_time_left_in_a_group(site):
    later = account("b", 10), account("b", 20), replace(ROUND, round=2, iterations=90)
    assert glance(watch(site(*later, iterations=100)), None).time == "About 8 s left"


def test_a_site_has_a_time_left_before_it_knows_its_own_pace(site):
    run = site(account("b", 10), account("b", 20), iterations=100)
    assert glance(watch(run), None).time == "About 8 s left"


def test_the_dashboard_shades_a_cut_as_the_report_does(site):
    rounds = [replace(ROUND, round=n, iterations=20 * n, train_s=1) for n in range(2, 9)]
    lost, met = schema.PeerLost(peer="b", reason="disconnected"), schema.PeerJoined(peer="b")
    run = site(*ACCOUNTS, rounds[0], lost, *rounds[1:4], met, *rounds[4:])
    assert diagnosis_of(watch(run))["shaded"] == summarise(run).shaded == [(12, 16)]


def test_a_site_that_only_an_account_names_leaves_the_groups_traffic_unknown(site):
    run = site(account("b", far=(1, 300, 0, 0)), account("c"))
    assert summarise(run).traffic.endswith("the rest is unknown")


def test_a_sites_score_is_not_that_of_each_node(site):
    run = site(schema.Scores(round=1, iterations=20, fid=30, samples=500), END)
    assert "30.0 of `a` (lower" in summary_text(summarise(run))


def test_what_has_arrived_at_a_site_without_a_log_is_not_0(site):
    run = site(ACCOUNTS[0])
    rows = {row[0]: row[1:4] for row in figures_of(run).links()}
    assert (rows["a → b"], rows["a → c"]) == (["1", "1", "0"], ["1", "–", "0"])
    assert (rows["b → c"], rows["c → a"]) == (["2", "–", "–"], ["–", "1", "0"])
    lines = [line.split()[:3] for line, _ in story_lines(story_of(run, "a"))]
    assert lines[-2:] == [["b", "1", "1"], ["c", "1", "–"]]
    noted = CliRunner().invoke(app, ["logs", "exchanges", str(run)]).stderr
    assert "no log of `b` and `c`" in noted


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_copy_that_lacks_the_end_of_a_log_shows_no_death_after_the_vote(site, is_killed):
    rounds = [replace(ROUND, round=n, iterations=20 * n, train_s=1) for n in range(2, 30)]
    run = site(*rounds, VOTE, END)
    write_log(run, "b", [START, ROUND])
    for log in run.event_files():
        os.utime(log, (0, 0))
    if is_killed:
        die_in(run.node_events("b").parent)
    summary = summarise(run)
    assert (summary.nodes[1].ending, summary.outcome.missing) == (
        ("died", ["b"]) if is_killed else ("finished", [])
    )
    if not is_killed:
        assert [str(one) for one in summary.advice if "b" in one.nodes] == [
            "only a part of their logs is here: `b`"
        ]


def rounds_from(first, last):
    return [replace(ROUND, round=n, iterations=20 * n, train_s=1) for n in range(first, last + 1)]


def test_a_copy_that_lacks_the_end_of_a_log_shows_no_death_without_a_vote_either(site):
    run = site(*rounds_from(2, 90), END)
    write_log(run, "b", [START, ROUND, schema.Scores(round=1, iterations=20, fid=99, samples=9)])
    for log in run.event_files():
        os.utime(log, (0, 0))
    summary = summarise(run)
    assert (summary.nodes[1].ending, summary.outcome.missing) == ("unknown", [])
    assert [one.kind for one in summary.advice if "b" in one.nodes] == ["outrun"]
    assert summary.verdict.fid is None


@pytest.mark.parametrize("is_proven", [False, True])
def test_a_lost_node_whose_log_breaks_off_has_died_only_if_its_process_is_gone(site, is_proven):
    run = site(ROUND, schema.PeerLost(peer="b", reason="disconnected"), *rounds_from(2, 90), END)
    write_log(run, "b", [START, ROUND])
    if is_proven:
        die_in(run.node_events("b").parent)
    told = words_of(run)
    assert [" died" in text for text in told] == [is_proven] * 2
    assert ("was cut off or absent for" in told[0]) != is_proven


def test_a_site_that_has_lost_its_disk_was_absent_only_since_it_was_lost(site):
    lost, met = schema.PeerLost(peer="b", reason="disconnected"), schema.PeerJoined(peer="b")
    anew = replace(account("b", 0), states=[(0, "up")])
    run = site(*ACCOUNTS, *rounds_from(2, 9), lost, *rounds_from(10, 19), anew, met, ROUND)
    (absence,) = (one for one in summarise(run).advice if one.kind == "absent_node")
    assert "`b` was out of reach from 19.0 s to 30.0 s" in absence.what


def test_a_site_says_that_the_others_ran_before_its_log_began(site):
    run = site(replace(account("b"), states=[(39, "up")]))
    assert "other sites had run for 30.0 s when" in summarise(run).diagnosis.note


def test_a_pause_of_all_nodes_is_no_absence_and_a_shorter_runs_last_step_no_fault(tmp_path):
    run = RunDirectory.create(tmp_path / "run", name="run")
    run.run_toml.write_text("nodes = 2")
    stepped = schema.Scores(round=2, iterations=20, fid=9, samples=9, after="average")
    paused, going = (schema.StateChanged(state=state) for state in ("paused", "up"))
    until_pause = [START, ROUND, stepped, END, START, *rounds_from(2, 9), paused]
    for node in "ab":
        write_log(run, node, until_pause)
    assert summarise(run).warnings == []
    assert " paused " in CliRunner().invoke(app, ["runs", str(tmp_path)]).stdout
    for node in "ab":
        run.node_events(node).unlink()
        write_log(run, node, [*until_pause, *[paused] * 20, going, *rounds_from(10, 19)])
    assert summarise(run).diagnosis.findings == []


@pytest.mark.parametrize(("reason", "is_advised"), [("finished", True), ("failed", False)])
def test_only_a_run_that_has_made_its_training_is_advised_more(site, reason, is_advised):
    scores = [schema.Scores(round=n, iterations=20 * n, fid=900 / n, samples=9) for n in (1, 2, 3)]
    begun = schema.RunStarted(config={}, versions={}, real_fid=5)
    verdict = summarise(site(begun, *scores, replace(END, reason=reason))).verdict
    assert ("train longer" in verdict.remedy) == is_advised


def test_a_generator_that_ends_as_it_began_has_not_learned(site):
    told = {"samples": 9, "initial_fid": 10}
    fids = enumerate([50, 15, 11, 10.5], 1)
    scores = [schema.Scores(round=n, iterations=200 * n, fid=fid, **told) for n, fid in fids]
    run = site(schema.RunStarted(config={}, versions={}, real_fid=7), *scores, END)
    assert "About as good as at its start, by the scores of `a`" in summary_text(summarise(run))


def test_one_log_gives_no_mixing_of_the_group(site):
    run = site(END)
    with pytest.raises(RecordError, match="without the logs of `b` and `c`"):
        mixing_of(RunState.read(run))
    assert figures_of(run).mixing() == []


def test_a_paused_site_is_called_paused(site):
    run = site(schema.StateChanged(state="paused"))
    assert glance(watch(run), None).troubles == {"paused": ["a"]}
    assert summarise(run).nodes[0].ending == "paused"


def test_reconnecting_after_a_sleep_is_no_cut(site):
    woken = schema.StateChanged(state="up", slept_s=5)
    rounds = [replace(ROUND, round=n, iterations=20 * n, train_s=1) for n in range(2, 9)]
    lost, met = schema.PeerLost(peer="b", reason="disconnected"), schema.PeerJoined(peer="b")
    state = RunState.read(site(rounds[0], woken, lost, *rounds[1:4], met, *rounds[4:]))
    assert "healed_cut" not in [one.kind for one in state.diagnosis().findings]


def test_a_site_that_dials_out_by_plan_holds_nothing_back(site):
    ways = {"outward": "reverse", "inward": "direct"}
    run = site(*(schema.LinkChanged(peer=peer, **ways) for peer in "bc"))
    assert [one.links for one in summarise(run).diagnosis.findings] == [[("a", "b")]]


@pytest.mark.slow
def test_the_last_living_node_is_dead_once_it_is_killed(site):
    run = site()
    die_in(run.node_events("a").parent)
    seen = glance(watch(run), None)
    assert (seen.title, seen.troubles) == ("Ended unexpectedly", {"dead": ["a"]})


@pytest.mark.slow
def test_a_second_edition_has_its_number_and_a_way_to_the_first(site):
    run = site(edition="2-ab12")
    (first := run.path / "earlier" / "edition-1").mkdir(parents=True)
    (first / "run.toml").write_text("nodes = 3")
    assert all("2, after earlier/edition-1" in text for text in words_of(run))
    assert watch(run).state(None)["settings"]["edition"] == "2, after earlier/edition-1"
    assert [*Catalog([run.path])] == ["a", "a:edition-1"]


def test_a_site_that_waits_for_the_others_says_so(tmp_path):
    note_waiting(tmp_path, "`a` waits for `b`")
    assert Overview(Catalog([tmp_path])).everything()["waiting"] == ["`a` waits for `b`"]
    assert "`a` waits for `b`" in CliRunner().invoke(app, ["runs", str(tmp_path)]).stderr
    with pytest.raises(RecordError, match="no run has begun: `a` waits for `b`"):
        RunDirectory.open(tmp_path)


def test_an_open_dashboard_takes_the_outcome_of_a_summary_that_comes_late(site):
    watched = watch(run := site(END))
    assert glance(watched, None).title == "Finished"
    failed = replace(glance(watched, None).outcome, state="failed", status=1)
    run.write_summary({"outcome": failed})
    assert glance(watched, None).title == "Failed"


@pytest.mark.slow
def test_a_useless_generator_gets_no_plain_finished(site):
    scores = [schema.Scores(round=n, iterations=400 * n, fid=500, samples=9) for n in (1, 2)]
    run = site(schema.RunStarted(config={}, versions={}, real_fid=5), *scores, END)
    title = "Finished, but its generator has failed"
    assert glance(watch(run), None).title == title
    assert f'class="standing finished failed">{title}<' in page_of(run)


def test_a_score_says_on_how_many_samples_it_rests(site):
    run = site(schema.Scores(round=1, iterations=20, fid=30, samples=500), END)
    run.write_summary({"quality": {"samples": 2000, "fid": {"mean": 12}}})
    basis = glance(watch(run), None).basis
    assert basis == "on 500 samples of node a · final score 12.0 on 2,000 samples"


def test_a_restarted_workers_loss_stands_at_the_iterations_of_the_run(tmp_path, write):
    def trained(node, round_, made, loss):
        return node, schema.RoundFinished(round=round_, iterations=made, loss_g=loss)

    config = {"algorithm": "fl-gan", "exchange_every": 20, "iterations": 60}
    lines = [("", schema.RunStarted(config=config, versions={})), ("a", START)]
    lines += [trained("a", 1, 20, 0.5), trained("a", 2, 40, 0.6), ("a", START)]
    write(tmp_path / "log", [*lines, trained("a", 3, 20, 1.3)])
    generators = figures_of(tmp_path / "log").charts()[-1].drawing.series[0]
    assert [point[:2] for point in generators.points] == [(20, 0.5), (40, 0.6), (60, 1.3)]
    tracked = TrackedSeries(tmp_path / "log").points(records_of(tmp_path / "log"))
    assert [(point.step, point.value) for point in tracked] == [(20, 0.5), (40, 0.6), (60, 1.3)]


# -- virtual time ----------------------------------------------------------------------------------

SLOWLY = "-i 400 --exchange-every 20 --set virtual.iteration_s=1"


@pytest.fixture
def played(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def of(options, *scenario, out="run", train="none"):
        steps = shlex.quote(f"virtual.scenario={[*scenario]}")
        command = f"simulate --clock virtual --no-pictures --set virtual.train={train}"
        done(f"{command} {options} --set {steps} --out {out}")
        return RunDirectory(tmp_path / out)

    return of


@pytest.mark.slow
def test_a_partition_is_shaded_at_the_iterations_of_its_time(played):
    run = played(f"-n 4 {SLOWLY} --exchange-every 100", "130 split 0", "190 heal")
    [shade] = figures_of(run).charts()[0].drawing.faults
    assert shade == pytest.approx((130, 190), abs=3)


@pytest.mark.slow
def test_a_healed_cut_is_told_with_its_times_and_the_gap_with_its_rounds(played):
    run = played(f"-n 3 --overlay complete {SLOWLY}", "100 split 0", "206 heal")
    [finding] = summarise(run).diagnosis.findings
    assert (finding.kind, finding.nodes) == ("healed_cut", ["0"])
    assert finding.spans[0] == pytest.approx((100, 206), abs=20)
    assert not any("add a link" in text for text in words_of(run))
    assert re.search(r"by (the first|all) \d* ?rounds?", words_of(run)[1])


@pytest.mark.slow
def test_a_sleep_is_no_training_and_no_fault_of_a_link(played):
    run = played(f"-n 3 {SLOWLY}", "50 sleep 1", "190 return 1")
    diagnosis = summarise(run).diagnosis
    assert [site.iteration_s for site in diagnosis.sites] == pytest.approx([1] * 3, rel=0.05)
    assert diagnosis.sites[1].training_s == pytest.approx(400, abs=25)
    assert [(one.kind, one.nodes) for one in diagnosis.findings] == [("absent_node", ["1"])]


@pytest.mark.slow
def test_a_node_that_meets_nobody_is_the_only_one_that_is_missing(tmp_path):
    command = f"simulate --clock virtual --no-pictures -n 3 {SLOWLY} --final none --out {tmp_path}"
    settings = "virtual.train=none", "exchange.draw=permutation", "virtual.scenario=['0 split 2']"
    CliRunner().invoke(app, [*command.split(), *(f"--set={one}" for one in settings)])
    outcome = summarise(RunDirectory(tmp_path)).outcome
    assert (outcome.state, outcome.missing) == ("incomplete", ["2"])


@pytest.mark.slow
def test_of_many_nodes_only_the_one_that_was_down_is_absent(played):
    half = " ".join(map(str, range(50, 100)))
    options = "-n 100 --overlay random-regular:4 -i 240 --set virtual.iteration_s=1"
    run = played(options, f"60 split {half}", "140 heal", "70 stop 7", "150 return 7")
    summary = summarise(run)
    assert [one.nodes for one in summary.advice if "absent" in one.what] == [["7"]]
    assert "FID" not in words_of(run)[1].partition("What holds")[0]
    listed = half.replace(" ", ", ")
    assert listed in " ".join(summary_text(summary, every_node=True).split())
    assert listed in page_of(run)


@pytest.mark.slow
def test_the_last_step_is_no_part_of_the_training(played):
    options = "-n 4 --overlay ring -i 12 --exchange-every 2 --set virtual.iteration_s=1"
    small = "--model mlp-digits --set score.samples=32 --set virtual.score_every_s=4"
    figures = figures_of(played(f"{options} {small}", train="networks"))
    scores, *_ = figures.charts()
    assert "last step" in scores.drawing.moments
    distances = [one.drawing for section in figures.mixing() for one in section.figures[1:]]
    assert distances
    assert all(line.points[-1][1] > 0 for chart in distances for line in chart.series)


@pytest.mark.slow
def test_md_gan_with_faults_has_one_figure_of_traffic_and_of_moves(played):
    options = "-n 3 --algorithm md-gan -i 24 --exchange-every 2 --set virtual.iteration_s=1"
    small = "--model mlp-digits --set score.samples=32"
    run = played(f"{options} {small}", "3 stop 1", "6 return 1", train="networks")
    summary, kinds = summarise(run), RunState.read(run).kinds()
    assert sum(one.payload_bytes for one in kinds.values()) == summary.payload_bytes
    assert glance(watch(run), None).traffic == summary.traffic
    assert kinds["move"].messages == summary.sent == watch(run).state(None)["totals"]["sent"]
    assert run.read_summary()["traffic"]["bytes_total"] == summary.payload_bytes


@pytest.mark.slow
def test_the_command_that_reproduces_a_run_of_a_comparison_runs(played, tmp_path):
    run = played("-n 2 -i 40", out="runs/trial/runs/gossip")
    (tmp_path / "runs/trial/compare.toml").touch()
    (command,) = re.findall("<pre>p2pgan (.*)</pre>", page_of(run))
    done(html.unescape(command))
