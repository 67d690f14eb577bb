"""When a site trains, scores and stops, what it averages, and what it reports."""

import threading
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import msgspec
import pytest
import torch

from p2pgan.compression.codec import Codec
from p2pgan.compression.formats import words
from p2pgan.config._model_kind import model_kind
from p2pgan.errors import ConfigError, RemoteProtocolError
from p2pgan.gan.models import model
from p2pgan.gan.sites._family import Family
from p2pgan.record import schema
from p2pgan.record._outcome import Facts, assess
from p2pgan.record.rundir import RunDirectory
from p2pgan.run._fingerprint import fingerprint_of
from p2pgan.run._guarantee import Guarantee
from p2pgan.study import site as site_module
from p2pgan.study._warnings import status_warnings
from p2pgan.study.agreement import Vote
from p2pgan.study.folder import StudyFolder
from p2pgan.study.replica import PRESENT_S, Replica, Result, Status
from p2pgan.study.report import site_report
from p2pgan.study.signing import digest_of
from p2pgan.study.training import Means, SiteTrainer
from tests.study.world import VALUES, Site, founded, signer

ONES = torch.ones(VALUES)


@pytest.fixture
def replicas():
    return [Site(name, founded()).replica for name in "abc"]


def trains(own, other, iterations, change=ONES):
    """Lets the site `other` contribute a round, of which `own` hears at once."""
    other.contribute(change, iterations)
    own.take_parcel(other.contributions[other.name].parcel())
    own.take_status(other.signed[other.name], 0)


def plan_of(*, sites=(), is_private=False):
    generator = SimpleNamespace(size=VALUES, parameters=VALUES - 2)
    config = SimpleNamespace(
        iterations=10,
        classes=(),
        train=SimpleNamespace(ema=0.9),
        privacy=SimpleNamespace(is_on=is_private),
        score=SimpleNamespace(every=None, times=3),
    )
    pair = SimpleNamespace(name="plain", kind=model_kind("plain"), generator=generator, sites=sites)
    pair.family = Family(pair)
    return SimpleNamespace(model=pair, config=config, size_table=None, exchange_every=4)


def test_the_running_mean_forgets_at_the_pace_of_the_sites_that_train_and_survives_a_restart(
    replicas,
):
    a, b, c = replicas
    means = Means(plan_of(), {})
    means.follow(a)
    trains(a, b, 3)
    means.follow(a)
    first = 2 - (3 / 12) ** (3 / 2)
    assert means.generator(a).tolist() == pytest.approx([first] * 6 + [2] * 2, abs=1e-5)
    means = Means(plan_of(), means.saved())
    c.declare(is_done=True)
    a.take_status(c.signed["c"], 0)
    trains(a, b, 100)
    for _ in range(2):
        means.follow(a)
        second = 3 - (3 - first) * 0.9 ** (100 / 2)
        assert means.generator(a).tolist() == pytest.approx([second] * 6 + [3] * 2, abs=1e-5)


def test_the_teachers_are_the_last_means_of_members_that_do_not_train_now():
    pair, members = model("pixel-16-gray"), founded("abcd")
    table, size = members.size_table(pair.sites), pair.generator.size
    a = Replica(members, signer("a"), Codec.of("int8", size, size), lambda: None, print)
    a.contribute(torch.ones(size), 1, is_exact=True)
    members.change(signer("a"), "d", None)
    means = Means(SimpleNamespace(model=pair), {})
    means.at_last = {site: (1, torch.full((size,), n)) for n, site in enumerate(["", *"abcd"], 1)}
    start, (teacher,) = means._start(a, {"a", "b"})
    assert start.equal(a.networks())
    assert teacher.equal(table.only(means.at_last["c"][1], "c"))


@pytest.mark.parametrize("name", ["parts-8-gray-x3", "mixture-4-gray-x3"])
def test_a_site_with_a_part_of_its_own_goes_on_from_that_part_alone(replicas, name):
    a, b, _ = replicas
    means = Means(SimpleNamespace(model=model(name)), {})
    b.take_parcel(a.contributions["a"].parcel())
    assert not means._start(b, {"b"})[0].any()
    b.contribute(3 * ONES, 1, is_exact=True)
    start, teachers = means._start(b, {"b"})
    assert (start.tolist(), teachers) == ([3] * VALUES, [])


def trainer_of(plan):
    trainer = object.__new__(SiteTrainer)
    trainer._plan, trainer._node, trainer._news = plan, "a", {}
    return trainer


@pytest.mark.parametrize(("sites", "rounds"), [((), 1), ((1, 3, 1), 6)])
def test_a_site_counts_as_training_until_its_next_change_is_overdue(replicas, sites, rounds):
    """With a site model, a site that is four times as slow gets four times as long."""
    (a, b, _), trainer = replicas, trainer_of(plan_of(sites=sites))
    for site in (a, a, a, a, b, b):
        trains(a, site, 1)
    counts = []
    for _ in range(rounds + 2):
        counts.append(len(trainer.active(a, ["a", "b"])))
        trains(a, a, 1)
    assert counts == [2] * (rounds + 1) + [1]
    trains(a, b, 1)
    assert (trainer.active(a, ["a", "b"]), trainer.active(a, ["a"])) == ({"a", "b"}, {"a"})
    a.statuses["b"] = Status(is_done=True)
    assert ("b" in trainer.active(a, ["a", "b"])) == (not sites)


@pytest.fixture
def site(replicas, monkeypatch):
    """The founder's process at the time 0, which only notes what it would train and score."""
    monkeypatch.setattr(site_module, "time", SimpleNamespace(monotonic=lambda: 0.0))
    a, b, c = replicas
    for other in (b, c):
        trains(a, other, 1)
    site, done = object.__new__(site_module._Site), []

    def train(iterations):
        done.append(iterations)
        a.contribute(ONES, iterations)

    def score(number, generator):
        done.append(f"score {number}")
        site._scored = number
        return None, None

    vars(site).update(
        done=done,
        _replica=a,
        _name="a",
        _plan=plan_of(sites=(1, 3, 1)),
        _lock=threading.RLock(),
        _links=SimpleNamespace(failure=None),
        _folder=SimpleNamespace(directory=SimpleNamespace(path="a"), signer=signer("a")),
        _place=SimpleNamespace(checkpoint=None),
        _means=SimpleNamespace(at_last={"": None}, generator=lambda _: None),
        _patience=SimpleNamespace(is_over=False, note=done.append),
        _present={*"abc"},
        _state="",
        _scored=0,
        _iteration_s=1.0,
        _candidate=None,
        _fids={},
        _say=lambda line: None,
        _publish=lambda: None,
        _withdrawn=set(),
        _save=lambda: done.append("save"),
        _train=train,
        _score=score,
    )
    return site


def test_a_site_trains_exactly_its_iterations_and_scores_as_the_whole_study_advances(
    site, replicas
):
    while site._step():
        assert len(site.done) < 9
    assert (site.done, site._replica.status.is_done) == ([4, 4, "score 1", 2, "save"], True)
    for other in replicas[1:]:
        trains(site._replica, other, 9)
    for _ in range(2):
        site._step()
    assert site.done[5:] == ["score 2"]


@pytest.mark.parametrize("reason", ["patience", "time"])
def test_a_site_stops_early_when_its_patience_or_its_time_is_over(site, reason):
    site._patience.is_over = reason == "patience"
    terms = site._replica.members.terms
    site._replica.members.terms = msgspec.structs.replace(terms, limit_s=60)
    site._replica.declare(trained_s=60 if reason == "time" else 59)
    assert (site._step(), site.done, site._replica.status.is_done) == (False, ["save"], True)


@pytest.mark.parametrize("is_private", [False, True])
def test_a_private_site_never_trains_beyond_its_budget(site, is_private):
    site._plan = plan_of(is_private=is_private)
    site._trainer = trainer_of(site._plan)
    site._replica.contribute(ONES, 10)
    site._scored = 9
    assert (site._step(), site.done) == ((False, ["save"]) if is_private else (True, ["save", 4]))
    site._replica.members.order(signer("a"), "extend", 1, iterations=5, earlier={"a": 10})
    assert (site._schedule.goal("a"), site._needs_new_plan) == (
        (10, False) if is_private else (15, True)
    )


def test_without_a_site_model_a_fast_site_waits_for_a_slow_one(site, replicas):
    site._plan, site._scored = plan_of(), 9
    site._trainer = trainer_of(site._plan)
    assert [site._step() for _ in range(2)] == [True, True]
    site._advise = lambda: None
    assert not site._step()
    for other in replicas[1:]:
        trains(site._replica, other, 1)
    assert (site._step(), site.done) == (True, [4, 4, 2])


@pytest.mark.parametrize("sites", [(), (1, 3, 1)])
def test_an_online_site_without_progress_is_awaited_only_for_a_while(site, replicas, sites):
    def rounds_at(now_s):
        site_module.time.monotonic = lambda: now_s
        return sum(site._step() for _ in range(10))

    a, b, _ = replicas
    a.members.terms = msgspec.structs.replace(a.members.terms, ends_together=True)
    a.present, a.obstacle, said = lambda *_: ["a", "b"], lambda _: "", []
    site._plan, site._scored, site._say = plan_of(sites=sites), 9, said.append
    site._plan.config.iterations, site._trainer = 400, trainer_of(site._plan)
    assert [rounds_at(0), rounds_at(59), said] == [2, 0, ["training"]]
    assert rounds_at(60) == 10
    assert "`b` is online but has made no progress" in said[-1]
    trains(a, b, 4)
    assert rounds_at(61) == 2


def test_a_removed_or_doubled_site_stops_before_it_trains(site, replicas):
    site._replica.is_twin = True
    with pytest.raises(ConfigError, match="runs twice"):
        site._step()
    site._replica, site._name, site._folder.signer = replicas[1], "b", signer("b")
    site._replica.members.change(signer("a"), "b", None)
    with pytest.raises(RemoteProtocolError, match="this site was removed"):
        site._step()
    assert site.done == []


def test_a_generator_is_judged_by_the_mean_score_once_all_sharing_sites_have_scored_it(
    site, monkeypatch
):
    monkeypatch.setattr(site_module, "keep_if_best", lambda *given: site.done.append(given[2:]))
    site._candidate = 2, 10.0, "networks"
    for number, fid in ((1, 99.0), (2, 30.0)):
        site._replica.statuses["b"] = Status(shares_scores=True, round=1, score=(number, fid))
        site._judge_candidate()
        assert site.done == []
        site._fids["b", number] = fid
        site._judge_candidate()
    assert (site.done, site._candidate) == ([("networks", 20), 20], None)


@pytest.mark.parametrize("shares", [False, True])
def test_a_score_leaves_the_site_only_if_it_shares_scores(site, monkeypatch, shares):
    for name in ("scores_record", "as_logged", "replace"):
        monkeypatch.setattr(site_module, name, lambda *_, **__: None)
    site._record = site._networks = site._place.save_samples = site._plan.epsilon = lambda *_: None
    site._plan.scoring, site._plan.model.objective = SimpleNamespace(can_score=True), None
    site._plan.score = lambda *_: SimpleNamespace(fid=7.0)
    site._replica.contribute(ONES, 1)
    site._replica.declare(shares_scores=shares)
    assert site_module._Site._score(site, 2, ONES)[0] == 7
    assert site._replica.status.score == ((2, 7) if shares else None)


def test_the_result_warns_of_each_site_that_was_cut_short_except_by_early_stopping(site):
    result = Result(b"", {"a": 10, "b": 9, "c": 3})
    site._replica.statuses["c"] = Status(is_done=True, round=1)
    assert site._schedule.shortfalls(result) == ["`b` has contributed only 9 of 10 iterations"]
    site._replica.members.order(signer("a"), "end")
    assert len(site._schedule.shortfalls(result)) == 2


def test_a_saved_result_is_outdated_once_the_study_has_a_later_one(site):
    site._finished, held = 1, []
    for vote in (Vote(), Vote(confirmed="1" * 64), Vote(confirmed="1" * 64, epoch=(1, 0))):
        site._replica.declare(vote=vote)
        held.append(site._holds_result)
    assert held == [False, True, False]


def test_a_finished_site_reports_the_result_its_weakest_privacy_and_who_has_not_confirmed_it():
    a = Site("a", founded("abcde")).replica
    guarantees = [Guarantee(epsilon=epsilon, delta=1e-5, unit="image") for epsilon in (1, 8, 3)]
    data = msgspec.msgpack.encode(Result(words(ONES), {"a": 30, "b": 10}, guarantees))
    a.results[digest_of(data)] = data
    a.declare(vote=Vote(confirmed=digest_of(data)))
    a.statuses |= {"b": a.status, "c": Status(vote=Vote(confirmed="1" * 64))}
    a.members.change(signer("a"), "e", None)
    report = site_report(a, 30, "finished", ["a", "c"])
    assert (report["digest"], report["results"]) == (digest_of(words(ONES)), 1)
    assert (report["guarantee"]["epsilon"], report["is_forced"]) == (8, False)
    assert [row["share"] for row in report["members"]] == [0.75, 0.25, 0, 0, 0]
    flags = {"confirmed": "ab", "is_online": "ac", "is_steward": "a", "is_removed": "e"}
    for flag, names in flags.items():
        assert [row["name"] for row in report["members"] if row[flag]] == [*names]
    different, silent = status_warnings(report)
    assert different.startswith("`c` ended the study with a different")
    assert silent.startswith("`d` did not confirm")
    a.decisions.forced_by = (signer("a").key,)
    forced, _ = status_warnings(site_report(a, 30, "finished", []))
    assert "only `a` decided" in forced


def test_a_study_with_one_open_site_reports_no_privacy_and_no_confirmation_before_its_end(replicas):
    a, b, c = replicas
    b.guarantee = Guarantee(epsilon=1, delta=1e-5, unit="image")
    for other in (b, c):
        trains(a, other, 1)
    report = site_report(a, 30, "training", [])
    assert (report["guarantee"], report["results"], status_warnings(report)) == (None, 0, [])
    assert not any(row["confirmed"] for row in report["members"])


@pytest.fixture
def alone(tmp_path, monkeypatch):
    """A founder's process with a folder, whose clock advances by a second at each wait."""
    site, clock = object.__new__(site_module._Site), SimpleNamespace(now_s=0.0)
    monkeypatch.setattr(site_module, "time", SimpleNamespace(monotonic=lambda: clock.now_s))

    def wait(_):
        clock.now_s += 1
        assert clock.now_s < 100, "the site never leaves"

    said, logged = [], []
    vars(site).update(
        clock=clock,
        _watch=SimpleNamespace(look=lambda contributions: ()),
        stop=SimpleNamespace(wait=wait, is_set=lambda: False),
        said=said,
        logged=logged,
        _replica=Site("a", founded()).replica,
        _name="a",
        _plan=plan_of(),
        _lock=threading.RLock(),
        _links=Mock(failure=None, relay_of=lambda _: None),
        _folder=StudyFolder(tmp_path),
        _place=SimpleNamespace(checkpoint=tmp_path / "checkpoint.safetensors"),
        _present={"a"},
        _state="",
        _report={},
        _advice=[],
        _heard={},
        _relays={},
        _start_s=0.0,
        _finished=1,
        _candidate=None,
        _warned=set(),
        _tell=said.append,
        _record=logged.append,
    )
    site._plan.model.objective = None
    return site


def confirm(replica, stage=0):
    data = msgspec.msgpack.encode(Result(words(ONES), {}))
    replica.results[digest_of(data)] = data
    replica.statuses["a"] = Status(vote=Vote(confirmed=digest_of(data), epoch=(stage, 0)))


@pytest.mark.parametrize(
    ("confirmed", "is_forced", "stays_s"), [("bc", False, 4), ("b", False, 11), ("b", True, 4)]
)
def test_a_finished_site_stays_for_the_others_until_they_confirm_or_the_wait_is_over(
    alone, confirmed, is_forced, stays_s
):
    replica = alone._replica
    confirm(replica)
    replica.statuses |= dict.fromkeys(confirmed, replica.status)
    replica.decisions.forced_by = (signer("a").key,) * is_forced
    alone._stay(alone.stop, 10)
    assert alone.clock.now_s == stays_s
    assert any("offering the result to `c`" in line for line in alone.said) == (stays_s > 10)


def test_an_earlier_result_is_kept_aside_when_the_study_goes_on(alone, tmp_path):
    summary = RunDirectory(tmp_path).summary
    confirm(alone._replica)
    assert not alone._is_over()
    summary.touch()
    alone._place.checkpoint.write_bytes(b"first result")
    assert (alone._is_over(), summary.exists()) == (True, True)
    confirm(alone._replica, stage=1)
    assert (alone._is_over(), summary.exists()) == (False, False)
    assert (tmp_path / "result-1.safetensors").read_bytes() == b"first result"


def test_an_end_is_ordered_only_once_the_site_knows_who_is_online(alone):
    alone._folder.signer, ordered = signer("a"), []
    alone._order_end(2 * PRESENT_S)
    alone._folder.write("end.json", True)
    for now_s in (PRESENT_S, PRESENT_S + 1):
        alone._order_end(now_s)
        ordered.append((alone._replica.is_ending, alone._folder.read("end.json", bool, False)))
    assert ordered == [(False, True), (True, False)]


def test_a_site_that_goes_is_logged_as_silent_unless_it_has_the_result(alone):
    alone._replica.statuses |= {"b": Status(), "c": Status(vote=Vote(confirmed="1" * 64))}
    for present in ("abc", "abc", "a"):
        alone._note_presence({*present})
    assert alone.logged == [
        *(schema.PeerJoined(peer=peer) for peer in "bc"),
        schema.PeerLost(peer="b", reason="silent"),
        schema.PeerLost(peer="c", reason="left"),
    ]
    assert alone._folder.read("heard.json", dict).keys() == {*"abc"}


def test_a_warning_is_printed_once_and_other_lines_every_time(alone):
    for line in ["warning: slow", "training"] * 2:
        alone._say(line)
    assert alone.said == ["warning: slow", "training", "training"]


def test_the_failure_of_a_link_s_thread_ends_the_site(alone):
    alone._links.failure = OSError("broken")
    with pytest.raises(OSError, match="broken"):
        alone._step()


@pytest.mark.parametrize(
    ("outcome", "state", "steps"),
    [
        ("result", "finished", ["finish 1", "sum up", "others"]),
        ("stop", "interrupted", ["save", "interrupted", "others"]),
        ("extension", "extended", ["save", "interrupted", "others"]),
        ("later result", "extended", ["finish 1", "sum up", "others", "put aside"]),
        ("error", None, ["failed"]),
    ],
)
def test_a_site_saves_closes_and_reports_according_to_how_its_work_ends(
    alone, outcome, state, steps
):
    replica, done = alone._replica, []

    def step():
        if outcome == "error":
            raise OSError("broken")
        if outcome == "extension":
            replica.members.order(signer("a"), "extend", 1, iterations=20)
        elif outcome == "stop":
            alone.stop.is_set = lambda: True
        else:
            confirm(replica)

    alone._folder.site = Mock(tells_scores=lambda _: False)
    alone._links.listen = str
    vars(alone).update(
        dict.fromkeys(("_advance", "_begin", "_record_traffic"), Mock()),
        _step=step,
        _stay=lambda *_: outcome == "later result" and confirm(replica, stage=1),
        _finish=lambda result, number: done.append(f"finish {number}"),
        _stopped=done.append,
        _sum_up=lambda _: done.append("sum up"),
        _save=partial(done.append, "save"),
        _save_others=partial(done.append, "others"),
        _put_result_aside=partial(done.append, "put aside"),
    )
    if state is None:
        with pytest.raises(OSError, match="broken"):
            alone.run(alone.stop)
    else:
        assert alone.run(alone.stop)["state"] == state
        assert alone._folder.read("status.json", dict)["state"] == state
    assert (done, alone._links.close.call_count) == (steps, 1)


def test_a_result_is_saved_before_it_is_noted_and_its_shortfalls_are_logged(alone):
    def save(generator_P):
        assert (generator_P.equal(ONES), alone._finished) == (True, 1)
        alone.logged.append("saved")

    alone._replica.contribute(ONES, 9)
    outcome = assess(Facts({}))
    vars(alone).update(
        _record_traffic=Mock(),
        _sum_up=lambda _: {"outcome": msgspec.to_builtins(outcome)},
        _withdrawn=set(),
        _score=lambda *_: (None, None),
        _save=save,
        _gaps=lambda _: [],
    )
    alone._finish(Result(words(ONES), {"a": 10, "b": 10, "c": 4}), 2)
    assert alone._finished == alone._folder.read("finished.json", int) == 2
    warnings = ["`c` has contributed only 4 of 10 iterations"]
    saved, confirmed, stopped, last = alone.logged
    assert (saved, last, confirmed.fingerprint) == ("saved", outcome, fingerprint_of(ONES))
    assert (stopped.reason, stopped.iterations, stopped.rounds) == ("finished", 9, 3)
    assert (stopped.warnings, stopped.problems[0].code) == (warnings, "counts_little")


def test_a_round_is_contributed_with_its_time_and_logged_and_saved_when_due(alone):
    def train(*_):
        alone.clock.now_s += 6
        return ONES, (1.0, 2.0)

    replica = alone._replica
    vars(alone).update(
        _trainer=Mock(train=train, active=lambda *_: {"a"}, work=Mock(step_metrics=lambda: None)),
        _means=Mock(_start=lambda *_: (ONES, [])),
        _saves=Mock(is_due=lambda now_s: now_s > 6),
        _save=partial(alone.logged.append, "saved"),
        _told_s=0.0,
    )
    alone._schedule.keep_time(0, is_held_up=False)
    for iterations in (4, 2):
        alone._train(iterations)
    assert (replica.iterations(), replica.status.trained_s) == ({"a": 6}, 12)
    assert replica.networks().tolist() == pytest.approx([3] * VALUES)
    figures = {"loss_g": 1.0, "loss_d": 2.0, "train_s": 6}
    rounds = [schema.RoundFinished(round=n, iterations=2 + 2 * n, **figures) for n in (1, 2)]
    assert alone.logged == [*rounds, "saved"]


def test_a_removed_site_that_others_have_not_erased_is_warned_of_after_the_end():
    report = {"digest": "1", "members": [], "unaware": ["b"]}
    (line,) = status_warnings(report)
    assert "`b` may still make the images of a removed site" in line
    assert status_warnings(report | {"digest": None}) == []
