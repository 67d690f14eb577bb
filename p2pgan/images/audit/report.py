"""`p2pgan audit`: a privacy report to read before a generator is released."""

import base64
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
import torch

from p2pgan import __version__
from p2pgan.config.training import SiteConfig
from p2pgan.data.benchmarks.catalog import LABELS
from p2pgan.data.datasets import Dataset
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import RecordError
from p2pgan.files import made_whole, private, write_atomic
from p2pgan.gan.sampler import Sampler, Shares, even_shares, stretched
from p2pgan.gan.scoring.leaks import CONTROLS_MIN, Attack, Estimate, FoundCopies
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.images.audit.answers import Row, answers, missed_text
from p2pgan.images.audit.audited_sites import Subject, audited_sites
from p2pgan.images.audit.copying import is_doubtful
from p2pgan.images.audit.group_record import group_record
from p2pgan.images.audit.joint import JointAuditor, critic_features, has_restarted
from p2pgan.images.audit.left import IN_WORDS, what_left
from p2pgan.images.audit.measures import Auditor, Describe, MaskAuditor, attack_on_discriminator
from p2pgan.images.joint.family import has_critic
from p2pgan.images.release import verdict_files
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.paths import data_dir
from p2pgan.pixels import ImagesU8, to_float, to_uint8
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import digest_of, fingerprint_of
from p2pgan.plan.scoring import spread_out
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import to_json
from p2pgan.record.schema import CheckOutcome
from p2pgan.results.evaluation import Worth, known_classes
from p2pgan.results.export import privacy_of
from p2pgan.results.run_evaluation import Evaluation, sites_in, split_doubt
from p2pgan.results.saved import Run
from p2pgan.results.stored_privacy import VERDICTS, guarantee_here
from p2pgan.text.wording import count_text
from p2pgan.views.report.page import filled

_SAMPLES, _SAMPLES_MIN, _SAMPLES_MAX, _SHOWN = 2000, 500, 20_000, 16
"""The samples of one part of the generator, their least number, the most for all parts together,
and the samples in a row of a picture."""

_WORTH_MAX: Final = 10
"""The most shards of one data set for which classifiers are trained."""

_DISCRIMINATOR: Final = "the discriminator that has left the machine"

_RECOGNIZED: Final = 6
"""A class of fewer patients is a leak by itself, because its samples are likenesses of them."""

_GENERATED: Final = "Generated images"
_REAL: Final = "The closest samples, above their nearest REAL training images"

_RESTARTED: Final = (
    "a site has started afresh or changed its images during the training; the weights keep what "
    "they learned from any earlier images, so audit those too, with `--data`"
)


def audit(evaluation: Evaluation, out: Path, *, shows_real: bool = False) -> dict[str, Any]:
    """Checks a generator for privacy leaks, and returns the report as a dictionary.

    The report is written to `out` as HTML, and beside it as JSON. Its verdict is also stored in the
    run directory, so that exports can include it. `shows_real` adds real images to the HTML.

    Raises:
        P2PGanError: if the site's images are not here, or a file cannot be written.
    """
    run, (node,) = evaluation.run, evaluation.choice.nodes
    sampler = run.sampler([node], run.config.seed)
    subject = audited_sites(run, node, sampler, evaluation.data, data_dir())
    run.say("comparing samples with the real images, and training small classifiers")
    subject = replace(subject, classes=_shown_classes(subject, sampler))
    left = what_left(run, node, subject.names, run.model.kind.family)
    is_split = run.config.algorithm in ALGORITHMS and algorithm(run.config.algorithm).is_split
    sent = " ".join(row["what"] for row in left)
    has_sent = is_split or IN_WORDS["D"] in sent or IN_WORDS["feedback"] in sent
    (sites, pictures), of_heads = _checked(evaluation, sampler, subject), []
    if run.model.kind.is_joint:
        judge_P = run.checkpoint(node).vectors.get("D") if has_sent and not is_split else None
        for place, (_, images, own) in enumerate(subject.sites):
            if run.config.robust.is_trusting and has_restarted(own):
                run.say(f"warning: {_RESTARTED}")
            auditor = JointAuditor(run.config, own, images, len(sites))
            sites[place] = _with_statistics(sites[place], auditor)
            if judge_P is not None:
                of_heads.append(_row(_DISCRIMINATOR, *auditor.attack_on_heads(judge_P)))
    if doubt := split_doubt(run, node, subject.data, is_given=evaluation.data is not None):
        for site in sites:
            if site["outcome"] != "leak":
                site |= {"outcome": "inconclusive", "reason": doubt}
    worst, of_weights = min(sites, key=_severity), sorted(of_heads, key=_severity)[:1]
    if has_sent and not of_weights:
        of_weights.append(_of_discriminator(evaluation, node))
    outcome = min([worst, *of_weights], key=_severity)["outcome"]
    stored = _store(run, node, subject, outcome, doubt)
    # A pass against these images says nothing of those in which a leak was found.
    standing = findings.findings_in(run.file(node)) if outcome != "leak" else []
    outcome = "leak" if standing else outcome
    verdict = {
        "outcome": outcome,
        "verdict": VERDICTS[outcome],
        "digest": digest_of(run.checkpoint(node).generator),
        "scope": "all sites" if subject.is_complete else "one site",
    }
    data, here = subject.data, guarantee_here(run)
    worth, worth_by_site = _worth(sampler, subject)
    document: dict[str, Any] = {
        **verdict,
        "run": run.directory.path.resolve().name,
        "node": node,
        "site": subject.names.get(node, node),
        "model": run.model.name,
        "p2pgan": __version__,
        "images": {"training": len(data.images), "held_out": len(data.test_images)},
        "is_pooled": subject.is_complete,
        "has_separate_parts": run.model.kind.slots > 0,
        # Copies of an image form a group even if no patients are named.
        "has_patients": data.patients is not None and data.unit != "image",
        "scorer": run.config.scorer,
        "quality": worst["quality"],
        "copies": worst["copies"],
        "attacks": worst["attacks"] + of_weights,
        "discriminator": of_weights,
        "sites": sites,
        "worth": worth,
        "worth_by_site": worth_by_site,
        "left": left,
        "group": group_record(run, node),
        "privacy": privacy_of(run),
        "site_privacy": msgspec.to_builtins(here),
    }
    document["answers"] = answers(document)
    if standing:
        document["answers"]["reasons"] = [f"A finding is still open: {standing[0]}."]
    if not shows_real:  # a generator that copies would show real images in its samples
        pictures = {} if outcome == "leak" else {_GENERATED: pictures[_GENERATED]}
    sheets = {title: _sheet(images, run.config.site.aspect) for title, images in pictures.items()}
    with (
        made_whole(out, RecordError) as part,
        private(part) if shows_real else part.open("wb") as file,
    ):
        file.write(filled("audit.html", **document, pictures=sheets).encode())
    write_atomic(out.with_suffix(".json"), to_json(document).encode(), RecordError)
    if signed := verdict_files.signed(run, node, stored):
        write_atomic(out.with_suffix(verdict_files.SUFFIX), signed, RecordError)
    return document


def _shown_classes(subject: Subject, sampler: Sampler) -> tuple[str, ...]:
    """Numbers the classes that the generator does not name. Their folders may be patients'."""
    learned = (sampler.class_names[label] for label in known_classes(sampler))
    shown = {*learned, *LABELS.get(subject.data.name, ())}
    return tuple(name if name in shown else str(k) for k, name in enumerate(subject.classes))


def _severity(row: Row) -> int:
    return [*VERDICTS].index(row["outcome"])


def _store(run: Run, node: str, subject: Subject, outcome: CheckOutcome, doubt: str) -> Verdict:
    """Stores the audit's verdict, which `sample`, `export` and later runs rely on."""
    saved = run.checkpoint(node)
    sites = sites_in(run, node, subject.data) or (node,) * (subject.is_of_node and not doubt)
    verdict = Verdict(
        outcome=outcome,
        check="audit",
        generator=fingerprint_of(saved.generator),
        sites=sites,
        images=findings.digests_of(subject.data),
        text="an audit has found a leak" * (outcome == "leak"),
        iterations=saved.iterations * bool(sites),
        is_personal=run.kept == "personal",
    )
    findings.record(run.directory, verdict := findings.dated(verdict))
    return verdict


def _checked(
    evaluation: Evaluation, whole: Sampler, subject: Subject
) -> tuple[list[Row], dict[str, ImagesU8]]:
    """Checks each site for leaks. Returns its findings, and the pictures of the page by title."""
    scorer = load_scorer(evaluation.run.config.scorer, torch.device("cpu"))
    parts = sum(len(site.sampler.generators) for site in subject.sites)
    each = evaluation.samples or max(_SAMPLES_MIN, min(_SAMPLES, _SAMPLES_MAX // parts))
    mixed = _of_all_classes(whole, max(2 * _SHOWN, each // 4))
    config, rows, closest = evaluation.run.config, [], []
    may_have_critic = evaluation.run.model.kind.is_joint and has_critic(config)
    as_critic = partial(critic_features, config) if may_have_critic else None
    for site in subject.sites:
        count = each * len(site.sampler.generators)
        auditor = Auditor(site.sampler, site.data, scorer, count, mixed, len(subject.sites))
        of_masks = None
        if evaluation.run.config.mask_labels:
            of_masks = MaskAuditor(site.sampler, site.data, scorer, count, len(subject.sites))
        found = _findings(auditor, site.data, subject.classes, of_masks, as_critic)
        rows.append({"name": site.name, **found})
        closest.append(auditor.closest(_SHOWN))
    pairs = closest[rows.index(min(rows, key=_severity))]
    shown = mixed[np.linspace(0, len(mixed) - 1, 2 * _SHOWN, dtype=int)]
    return rows, {_GENERATED: shown, _REAL: np.concatenate(pairs)}


def _of_all_classes(sampler: Sampler, count: int) -> ImagesU8:
    """Returns `count` samples, with equally many of each class, so that rare ones are searched."""
    wanted: Shares = {None: count}
    if labels := known_classes(sampler):
        wanted = dict(zip(labels, even_shares(count, len(labels)), strict=True))
    return np.concatenate([to_uint8(part) for _, part in sampler.labelled(wanted)])


def _findings(
    auditor: Auditor,
    data: Dataset,
    classes: tuple[str, ...],
    of_masks: MaskAuditor | None = None,
    as_critic: Describe | None = None,
) -> Row:
    """Returns one site's outcome, with the reason if it is inconclusive, and the measurements.

    The search for copies finds far smaller leaks than the attacks on samples do, so it alone
    decides whether the checks were strong enough.
    """
    copies = {space: _copies_row(auditor, space, one) for space, one in auditor.copies().items()}
    attacks = [_row(*one) for one in auditor.attacks_on_samples()]
    if as_critic is not None:
        attacks += [_row(*one) for one in auditor.attacks_in(as_critic)]
    planted, controls = auditor.copy_power(), attacks[0]["controls"]
    power = {
        "copies": asdict(planted),
        "membership": asdict(auditor.membership_power()),
        "has_patients": data.patients is not None,
        "blank_images": int(auditor._search.are_blank_M.sum()),
    }
    if of_masks is not None:
        power["missed_in_masks"] = of_masks.copy_power().missed
        copies["masks"] = _copies_row(of_masks, "pixels", of_masks.copies()["pixels"])
        attacks += [_row(*one) for one in of_masks.attacks_on_samples()]
    outcome, reason = "no leak found", None
    if any(one["many"] for one in copies.values()) or "leak" in [a["outcome"] for a in attacks]:
        outcome = "leak"
    elif any(one["is_doubtful"] for one in copies.values()):
        outcome = "inconclusive"
        reason = (
            "some samples are near training images, but simple, smooth or repetitive ones can come "
            "as near by chance; look at the closest pairs, and add held-out images"
        )
    elif controls < CONTROLS_MIN:
        held_out = count_text(
            controls, f"held-out {'image' if data.patients is None else 'patient'}"
        )
        outcome = "inconclusive"
        reason = f"only {held_out} can be compared, and the checks need {CONTROLS_MIN}"
    elif planted.missed:
        outcome, reason = (
            "inconclusive",
            missed_text(planted, has_patients=data.patients is not None),
        )
    return {
        "outcome": outcome,
        "reason": reason,
        "images": {"training": len(data.images), "held_out": len(data.test_images)},
        "quality": [*auditor.quality(classes)],
        "copies": copies,
        "finds_planted": not planted.missed,
        "power": power,
        "attacks": attacks,
    }


def _with_statistics(found: Row, auditor: JointAuditor) -> Row:
    """Adds the checks of a `joint-` generator's site table and weights to a site's findings."""
    statistics, attacks = auditor.statistics(), [_row(*one) for one in auditor.attacks()]
    found = found | {"statistics": statistics, "attacks": [*found["attacks"], *attacks]}
    if any(attack["outcome"] == "leak" for attack in attacks):
        found |= {"outcome": "leak", "reason": None}
    fewest = min((count for count in statistics.values() if count is not None), default=None)
    if fewest is not None and fewest < (usual := SiteConfig().min_patients):
        outcome = "leak" if fewest < _RECOGNIZED else "inconclusive"
        reason = (
            f"the generator has statistics of only {count_text(fewest, 'patient')}, and with "
            f"fewer than {usual} (`site.min_patients`) its samples can single them out"
        )
        found = min(found | {"outcome": outcome, "reason": reason}, found, key=_severity)
    return found


def _copies_row(auditor: Auditor, space: str, found: FoundCopies) -> Row:
    has_doubt = is_doubtful(auditor, space, found)
    return {
        "samples": found.images,
        "compared": found.training,
        "exact": found.exact,
        "exact_threshold": found.exact_threshold,
        "near": found.near,
        "threshold": found.threshold,
        "limit": found.limit,
        "calibrated_on": found.tests,
        "many": found.are_many and not has_doubt,
        "is_doubtful": has_doubt,
    }


def _worth(sampler: Sampler, subject: Subject) -> tuple[Row | None, list[Row]]:
    """Returns the classifiers' accuracies for all audited images together, and for each site.

    A site's classifiers are tested on its own held-out images, and on those of all sites.
    """
    worth = Worth.of(sampler, subject.data)
    if worth is None:
        return None, []
    pooled = _plain(worth.accuracies(subject.data)[0])
    if len(subject.owners) < 2:
        return pooled, [{"name": subject.sites[0].name, "own": pooled, "all": None}]
    names = [*subject.owners]
    rows = []
    for name in names if subject.has_own_images else spread_out(names, _WORTH_MAX):
        own, everywhere = map(_plain, worth.accuracies(subject.owners[name]()))
        rows.append({"name": name, "own": own, "all": everywhere})
    return pooled, rows


def _plain(accuracies: dict[str, Estimate]) -> Row:
    return {name: one._asdict() for name, one in accuracies.items()}


def _row(name: str, found: Attack, planted: Attack | None) -> dict[str, Any]:
    figures = {"auc": found.auc._asdict(), "hits": found.hits._asdict(), "controls": found.controls}
    return {"attack": name, **figures, "outcome": found.outcome(planted)}


def _of_discriminator(evaluation: Evaluation, node: str) -> dict[str, Any]:
    run, name = evaluation.run, _DISCRIMINATOR
    plan = run.prepared(data_dir(), run.config.score, evaluation.data)(node)
    vector_P = run.checkpoint(node).vectors.get("D")
    if vector_P is None or node not in plan.shards or plan.model.sites or plan.algorithm.is_split:
        return {
            "attack": f"{name} (not tested)",
            "auc": None,
            "hits": None,
            "outcome": "inconclusive",
        }
    return _row(name, *attack_on_discriminator(plan, node, vector_P))


def _sheet(images: ImagesU8, aspect: str | None) -> str:
    shown = stretched(to_float(images), aspect)
    return base64.b64encode(png_sheet(shown, -(-len(images) // 2))).decode()
