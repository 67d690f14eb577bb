"""How an audit gets from its measurements to its verdict and to the sentences that explain it."""

import json
from types import SimpleNamespace

import numpy as np
import pytest
import torch

from p2pgan.config.model_kind import model_kind
from p2pgan.config.training import SiteConfig
from p2pgan.gan.scoring.leaks import Attack, Estimate, FoundCopies
from p2pgan.gan.scoring.power import CopyPower, MembershipPower
from p2pgan.images.audit import answers as audit_answers
from p2pgan.images.audit import left
from p2pgan.images.audit import report as audit
from p2pgan.images.audit.audited_sites import Site, Subject
from p2pgan.record import schema
from p2pgan.types import COORDINATOR

IMAGES = np.zeros((32, 1, 4, 4), np.uint8)
DATA = SimpleNamespace(name="own", images=IMAGES, test_images=IMAGES[:5], patients=None)
CLEAR, UNSURE, LEAK = "no leak found", "inconclusive", "leak"


def attack(*, succeeds, controls=20):
    return Attack(Estimate(0.5, 0, 1), Estimate(0, 0, 1), controls, 0.0 if succeeds else 0.5)


def findings(
    *, near="", exact=0, is_far=False, prefers=True, recognizes="", controls=20, finds=True, **more
):
    """Returns one site's findings. `near` and `recognizes` name the space that shows a leak."""
    spaces, counts = ("pixels", "features"), {"images": 99, "training": 32, "tests": 37}
    copies = {
        space: FoundCopies(
            **counts,
            near=4 if space == near else 3,
            limit=3,
            threshold=0.8,
            exact=exact if space == "pixels" else 0,
        )
        for space in spaces
    }
    planted = attack(succeeds=more.get("has_strong_attacks", True))
    auditor = SimpleNamespace(
        copies=lambda: copies,
        attacks_on_samples=lambda: [
            (space, attack(succeeds=space == recognizes, controls=controls), planted)
            for space in spaces
        ],
        _search=SimpleNamespace(are_blank_M=np.arange(32) < more.get("blank", 0)),
        _has_clear_copies=lambda threshold: more.get("is_clear", True),
        _are_barely_near=lambda threshold: is_far,
        _prefers_training=lambda space, threshold: prefers and (space, threshold) == (near, 0.8),
        copy_power=lambda: CopyPower(
            {"blur": float(finds)}, {"blur": 0.012 if finds else 1}, more.get("lacking")
        ),
        membership_power=lambda: MembershipPower.of(100, controls, 0.002),
        quality=lambda names: [],
    )
    return {"name": more.get("name", "a"), **audit._findings(auditor, DATA, ())}


@pytest.mark.parametrize(
    ("measured", "outcome", "reason"),
    [
        ({}, CLEAR, None),
        ({"has_strong_attacks": False}, CLEAR, None),
        ({"exact": 1, "is_far": True, "prefers": False}, LEAK, None),
        ({"exact": 1, "is_clear": False}, UNSURE, "look at the closest pairs"),
        ({"near": "pixels"}, LEAK, None),
        ({"near": "features", "is_far": True}, LEAK, None),
        ({"recognizes": "pixels", "finds": False}, LEAK, None),
        ({"recognizes": "features", "controls": 3}, LEAK, None),
        ({"near": "pixels", "is_far": True}, UNSURE, "by chance"),
        ({"near": "pixels", "prefers": False}, UNSURE, "by chance"),
        ({"near": "features", "prefers": False}, UNSURE, "by chance"),
        ({"controls": 19}, UNSURE, "only 19 held-out images"),
        ({"finds": False}, UNSURE, "site.together"),
        (
            {"finds": False, "lacking": 80},
            UNSURE,
            "(blur); it takes at least 80 more images to decide",
        ),
    ],
    ids=str,
)
def test_a_site_is_clear_only_if_no_check_finds_a_leak_and_the_search_is_strong(
    measured, outcome, reason
):
    found = findings(**measured)
    assert found["outcome"] == outcome
    assert reason in found["reason"] if reason else found["reason"] is None


def answers(*sites, discriminator=None, **more):
    document = {
        "sites": [findings(name=name, **one) for name, one in zip("ab", sites, strict=False)],
        "discriminator": [{"outcome": discriminator}] if discriminator else [],
        "worth_by_site": [],
        "left": [],
        "site": "a",
        "site_privacy": None,
    }
    return audit_answers.answers(document | more)


@pytest.mark.parametrize(
    ("second", "discriminator", "section", "answer"),
    [
        ({}, None, "copies", "No copies were found"),
        ({"exact": 2}, None, "copies", "images of `b`, with 2 near-exact samples."),
        ({"near": "features"}, None, "copies", "Yes, the generator copies training images of `b`."),
        ({"near": "pixels", "is_far": True}, None, "copies", "for `b`: samples may be near"),
        ({"finds": False}, None, "copies", "for `b`: the search has missed"),
        ({}, None, "power", "altered copies in under 1.2 % of the samples"),
        ({"finds": False}, None, "power", "any number of altered copies"),
        ({"controls": 10}, None, "power", "`b` needs 10 more held-out"),
        ({}, CLEAR, "membership", "each finds a planted leak"),
        ({"recognizes": "features"}, None, "membership", "recognizes training images of `b`"),
        ({"has_strong_attacks": False}, LEAK, "membership", "Yes, an attack on the discriminator"),
        ({"has_strong_attacks": False}, None, "membership", "for `b` some were too weak"),
        ({}, UNSURE, "membership", "on the discriminator was too weak"),
    ],
)
def test_each_answer_names_the_site_and_the_check_that_decide_it(
    second, discriminator, section, answer
):
    assert answer in answers({}, second, discriminator=discriminator)[section]


def test_the_reasons_are_the_leaks_if_there_are_any_and_otherwise_the_doubts():
    leaking = answers({"finds": False}, {"exact": 1, "recognizes": "pixels"}, discriminator=UNSURE)
    assert leaking["reasons"] == [leaking["copies"], leaking["membership"]]
    site, weights = answers({}, {"controls": 3}, discriminator=UNSURE)["reasons"]
    assert site.startswith("For `b`, only 3")
    assert "discriminator" in weights
    assert answers({}, discriminator=CLEAR)["reasons"] == []


def test_samples_help_or_harm_only_if_the_intervals_of_the_accuracies_are_apart():
    def accuracies(low):
        return {"own images": {"low": 0.5, "high": 0.6}, "both": {"low": low, "high": low + 0.1}}

    lows = {"a": (0.61, 0.61), "b": (0.59, 0.41), "c": (0.39, 0.61)}
    sites = [{"name": n, "own": accuracies(x), "all": accuracies(y)} for n, (x, y) in lows.items()]
    assert answers({}, worth_by_site=sites)["worth"].endswith(
        "for `a`, it was better; for `b`, it was the same within chance; "
        "for `c`, it was worse on its own images and better on those of all sites."
    )


def test_the_answer_on_quality_averages_the_classes_that_could_be_compared():
    pairs = [((0.1, 0.3), (0.5, 0.7)), ((0.3, 0.5), (0.7, 0.9)), (None, None)]
    sites = [{"quality": [{"samples": samples, "real": real}]} for samples, real in pairs]
    figures = [word for word in audit_answers._quality(sites).split() if word.isdigit()]
    assert figures == ["20", "40", "60", "80"]


@pytest.mark.parametrize(("privacy", "word"), [(None, "without"), ({"epsilon": 1}, "with")])
def test_the_answer_claims_differential_privacy_only_if_this_site_has_it(privacy, word):
    rows = [{"to": "b"}, {"to": "c"}, {"to": "b"}]
    said = answers({}, left=rows, site_privacy=privacy)["left"]
    assert said.endswith(f" {word} differential privacy went to `b` and `c`.")


@pytest.fixture
def run(tmp_path):
    return SimpleNamespace(
        config=SimpleNamespace(
            mask_labels=(),
            seed=0,
            algorithm="gossip",
            scorer="random",
            score=None,
            site=SiteConfig(),
        ),
        directory=SimpleNamespace(path=tmp_path),
        model=SimpleNamespace(kind=model_kind("mlp-digits"), name="mlp-digits"),
        overlay=SimpleNamespace(nodes=["0", "1", COORDINATOR]),
        sampler=lambda *_: SimpleNamespace(class_names=()),
        checkpoint=lambda _: SimpleNamespace(generator=torch.ones(2), vectors={"D": torch.ones(2)}),
        file=lambda _: tmp_path / "checkpoint.safetensors",
        say=print,
    )


@pytest.fixture
def audited(run, monkeypatch, tmp_path):
    """Returns a function that audits a run whose measurements are given."""

    def audit_of(sites, *, sent="G", weights=CLEAR, have_changed=False, is_complete=True):
        pictures = {audit._GENERATED: IMAGES, audit._REAL: IMAGES}
        rows = [findings(**one) for one in sites]
        given = {
            "audited_sites": Subject(data=DATA, sites=[], classes=(), is_complete=is_complete),
            "_checked": (rows, pictures),
            "split_doubt": "changed" * have_changed,
            "what_left": [{"to": "1", "what": audit.IN_WORDS[sent]}],
            "group_record": {},
            "_of_discriminator": {"outcome": weights},
            "_worth": (None, []),
            "guarantee_here": None,
            "privacy_of": None,
        }
        for name, value in given.items():
            monkeypatch.setattr(audit, name, lambda *_, value=value, **__: value)
        monkeypatch.setattr(audit, "_store", lambda *given: setattr(run, "stored", given[3]))
        monkeypatch.setattr(audit.verdict_files, "signed", lambda *_: b"")
        monkeypatch.setattr(audit, "filled", lambda _, **page: json.dumps([*page["pictures"]]))
        evaluation = SimpleNamespace(run=run, choice=SimpleNamespace(nodes=["0"]), data=None)
        return audit.audit(evaluation, tmp_path / "page.html")

    return audit_of


@pytest.mark.parametrize(
    ("sites", "more", "outcome"),
    [
        ([{}, {}], {}, CLEAR),
        ([{}, {"finds": False}, {}], {}, UNSURE),
        ([{"finds": False}, {"exact": 1}, {}], {}, LEAK),
        ([{}], {"have_changed": True}, UNSURE),
        ([{}, {"exact": 1}], {"have_changed": True}, LEAK),
        ([{}], {"sent": "G", "weights": LEAK}, CLEAR),
        ([{}], {"sent": "D", "weights": LEAK}, LEAK),
        ([{}], {"sent": "feedback", "weights": UNSURE}, UNSURE),
        ([{"exact": 1}], {"sent": "D"}, LEAK),
    ],
    ids=str,
)
def test_the_worst_site_or_sent_discriminator_decides_the_verdict_and_the_pictures(
    audited, run, tmp_path, sites, more, outcome
):
    found = audited(sites, **more)
    assert (found["outcome"], "Do not release" in found["verdict"]) == (outcome, outcome == LEAK)
    assert found["copies"]["pixels"]["exact"] == ({"exact": 1} in sites)
    assert run.stored == outcome
    shown = json.loads((tmp_path / "page.html").read_text())
    assert shown == ([] if outcome == LEAK else [audit._GENERATED])


def test_split_training_is_not_cleared_by_a_log_without_its_feedback(audited, run):
    run.config.algorithm = "md-gan"
    assert audited([{}], weights=UNSURE)["outcome"] == UNSURE


def test_a_verdict_says_whether_it_covers_all_sites(audited):
    scopes = [audited([{}], is_complete=one)["scope"] for one in (True, False)]
    assert scopes == ["all sites", "one site"]


@pytest.mark.parametrize("obstacle", ["", "no weights", "no images", "site model", "split"])
def test_a_discriminator_that_cannot_be_attacked_is_never_cleared(run, monkeypatch, obstacle):
    plan = SimpleNamespace(
        shards=[] if obstacle == "no images" else ["0"],
        model=SimpleNamespace(sites=(1, 2, 1) if obstacle == "site model" else ()),
        algorithm=SimpleNamespace(is_split=obstacle == "split"),
    )
    run.prepared = lambda *_: lambda node: plan
    if obstacle == "no weights":
        run.checkpoint = lambda _: SimpleNamespace(vectors={})
    attacks = attack(succeeds=False), attack(succeeds=True)
    monkeypatch.setattr(audit, "attack_on_discriminator", lambda *_: attacks)
    row = audit._of_discriminator(SimpleNamespace(run=run, data=None), "0")
    assert row["outcome"] == (UNSURE if obstacle else CLEAR)


@pytest.mark.parametrize(
    ("parts", "asked", "each"), [(1, None, 2000), (10, None, 1000), (50, None, 500), (3, 80, 80)]
)
def test_each_part_gets_its_samples_and_the_pictures_are_of_the_worst_site(
    run, monkeypatch, parts, asked, each
):
    made = []

    def auditor(sampler, data, scorer, count, others, sites):
        made.append((count, len(others), sites))
        return SimpleNamespace(closest=lambda count: (IMAGES + data, IMAGES + data))

    monkeypatch.setattr(audit, "Auditor", auditor)
    monkeypatch.setattr(audit, "load_scorer", lambda *_: None)
    monkeypatch.setattr(audit, "_of_all_classes", lambda _, count: IMAGES[[0] * count])
    monkeypatch.setattr(audit, "_findings", lambda _, data, *__: {"outcome": (CLEAR, LEAK)[data]})
    sites = [Site(str(n), n, SimpleNamespace(generators=range(parts))) for n in (0, 1)]
    subject = Subject(data=DATA, sites=sites, classes=())
    _, pictures = audit._checked(SimpleNamespace(run=run, samples=asked), None, subject)
    assert made == [(each * parts, max(32, each // 4), 2)] * 2
    assert (pictures[audit._REAL].min(), pictures[audit._GENERATED].max()) == (1, 0)


def test_rare_classes_are_searched_as_well_as_common_ones(monkeypatch):
    def labelled(shares):
        return [(n, np.full((count, 1), n / 127.5 - 1)) for n, count in shares.items()]

    monkeypatch.setattr(audit, "known_classes", lambda _: [0, 2, 3])
    samples = audit._of_all_classes(SimpleNamespace(labelled=labelled), 9)
    assert np.bincount(samples.ravel()).tolist() == [3, 0, 3, 3]


def test_the_list_of_what_has_left_counts_each_byte_of_this_site_once(run, monkeypatch):
    def sent(peer, nets, size):
        return schema.VectorSent(peer=peer, round=1, nets=nets, exchange="x", bytes=size)

    def traffic(sizes):
        tallies = {
            kind: schema.Tally(messages=1, payload_bytes=payload, bytes=payload + 7)
            for kind, payload in sizes.items()
        }
        return schema.Traffic(round=1, sent=tallies, received={})

    log = [
        ("0", sent("1", ["G"], 100)),
        ("0", sent("1", ["G"], 20)),
        ("0", traffic({"mix": 150, "adopt": 120, "confirm": 0})),
        ("1", sent("0", ["D"], 1000)),
        ("1", traffic({"mix": 1000, "sums": 500})),
    ]
    records = [SimpleNamespace(node=node, body=body) for node, body in log]
    monkeypatch.setattr(left, "records_of", lambda _: records)
    monkeypatch.setattr(left, "public_keys", lambda *_: {"1": "key"})

    def rows(node):
        return [
            tuple(row.values())
            for row in left.what_left(run, node, {"1": "south"}, run.model.kind.family)
        ]

    words = left.IN_WORDS
    assert rows("0") == [("south", "key", words["progress"], 7), ("south", "key", words["G"], 120)]
    assert sum(row[-1] for row in rows(COORDINATOR)) == 127 + 1500
    run.model.kind = model_kind("parts-8-gray-x3")
    assert ["sketches" in row[2] and "backgrounds" in row[2] for row in rows("0")] == [False, True]
    assert any("part in training" in row[2] for row in rows("1"))
