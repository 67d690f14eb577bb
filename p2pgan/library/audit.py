"""`p2pgan audit`: a privacy report to read before a generator is released."""

import base64
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
import numpy as np
import torch

from p2pgan import __version__
from p2pgan.daemon.network.keys import Keyring, folder_of
from p2pgan.data.datasets import OWN, Dataset
from p2pgan.data.images.cache import private
from p2pgan.data.sheets import png_sheet
from p2pgan.errors import P2PGanError, RecordError
from p2pgan.files import made_whole, write_atomic
from p2pgan.gan.scoring.leaks import Attack
from p2pgan.gan.scoring.scorer import load_scorer
from p2pgan.inspect.report.page import filled
from p2pgan.library.evaluation import Evaluation
from p2pgan.library.paths import data_dir
from p2pgan.mixing.algorithms import ALGORITHMS, algorithm
from p2pgan.pixels import to_float
from p2pgan.record import schema
from p2pgan.record.rundir import records_of, to_json
from p2pgan.run.results.audit import Auditor, attack_on_discriminator
from p2pgan.run.results.export import digest_of, privacy_of
from p2pgan.run.results.saved import Run
from p2pgan.study.folder import StudyFolder
from p2pgan.types import COORDINATOR

_SAMPLES, _SHOWN = 800, 16

_IN_WORDS: Final = {
    "G": "the generator's weights",
    "D": "the discriminator's weights",
    "feedback": "the discriminator's verdicts on generated images",
    "sums": "masked statistics of held-out images",
    "images": "generated images",
    "masked": "masked weights",
}

_VERDICTS: Final = {
    "leak": "Do not release this generator: the checks have found a leak.",
    "inconclusive": "The checks have found no leak, but some were too weak to find a planted one.",
    "no leak found": "The checks have found no leak. That is no proof that there is none.",
}


def audit(evaluation: Evaluation, out: Path, *, shows_real: bool = False) -> dict[str, Any]:
    """Checks a generator for privacy leaks, and returns the report as a dictionary.

    The report is written to `out` as HTML, and beside it as JSON. Its verdict is also stored in the
    run directory, so that exports can include it. `shows_real` adds real images to the HTML.

    Raises:
        P2PGanError: if the site's images are not here, or a file cannot be written.
    """
    run, (node,) = evaluation.run, evaluation.choice.nodes
    sampler, data = evaluation.subjects()
    scorer = load_scorer(run.config.scorer, torch.device("cpu"))
    run.say("comparing samples with the real images, and training three small classifiers")
    auditor = Auditor(sampler, data, scorer, evaluation.samples or _SAMPLES)
    copies, left = auditor.copies(), _what_left(run, node)
    attacks = [_row(*one) for one in auditor.attacks_on_samples()]
    is_split = run.config.algorithm in ALGORITHMS and algorithm(run.config.algorithm).is_split
    if is_split or any(
        _IN_WORDS[kind] in row["what"] for row in left for kind in ("D", "feedback")
    ):
        attacks.append(_of_discriminator(evaluation, node))
    outcomes = {row["outcome"] for row in attacks}
    outcomes |= {"leak" for one in copies.values() if one.are_many}
    outcome = next(one for one in _VERDICTS if one in outcomes)
    verdict = {
        "outcome": outcome,
        "verdict": _VERDICTS[outcome],
        "digest": digest_of(run.checkpoint(node).generator),
    }
    worth = auditor.worth()
    document: dict[str, Any] = {
        **verdict,
        "run": run.directory.path.resolve().name,
        "node": node,
        "model": run.model.name,
        "p2pgan": __version__,
        "images": {"training": len(data.images), "held_out": len(data.test_images)},
        "is_pooled": run.config.dataset != OWN and evaluation.data is None,
        "has_patients": run.config.site._names_groups,
        "scorer": run.config.scorer,
        "quality": [*auditor.quality(run.class_names or data.class_names)],
        "worth": worth and {name: one._asdict() for name, one in worth.items()},
        "copies": {
            space: {
                "samples": one.images,
                "near": one.near,
                "compared": one.training,
                "many": one.are_many,
            }
            for space, one in copies.items()
        },
        "attacks": attacks,
        "left": left,
        "privacy": privacy_of(run),
    }
    # A generator that copies would show real images in its samples.
    pictures = (
        dict(_pictures(auditor, data, shows_real=shows_real))
        if shows_real or outcome != "leak"
        else {}
    )
    with (
        made_whole(out, RecordError) as part,
        private(part) if shows_real else part.open("wb") as file,
    ):
        file.write(filled("audit.html", **document, pictures=pictures).encode())
    write_atomic(out.with_suffix(".json"), to_json(document).encode(), RecordError)
    with suppress(RecordError):  # a run that cannot be written can still be audited
        write_atomic(
            run.file(node).with_name("audit.json"), msgspec.json.encode(verdict), RecordError
        )
    return document


def _row(name: str, found: Attack, planted: Attack | None) -> dict[str, Any]:
    figures = {"auc": found.auc._asdict(), "hits": found.hits._asdict(), "controls": found.controls}
    return {"attack": name, **figures, "outcome": found.outcome(planted)}


def _of_discriminator(evaluation: Evaluation, node: str) -> dict[str, Any]:
    run, name = evaluation.run, "the discriminator that has left the machine"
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


def _what_left(run: Run, node: str) -> list[dict[str, Any]]:
    """Returns what a node has sent to others, according to its log.

    Each row has the receiver, its public key, the kind of content and the number of bytes.
    """
    sent, nets = Counter[tuple[str, str]](), {net for group in _groups(run) for net in group}
    logged, counted = Counter[str](), Counter[str]()
    # The coordinator has no images, so its audit covers what the workers sent.
    senders = {*run.overlay.nodes} - {node} if node == COORDINATOR else {node}
    for record in records_of(run.directory):
        body = record.body
        if record.node in senders and isinstance(body, schema.VectorSent):
            kinds: list[str] = [*body.nets] or [body.purpose or ""]
            sent[body.peer, " and ".join(_IN_WORDS.get(kind, f"`{kind}`") for kind in kinds)] += (
                body.bytes
            )
            logged[body.purpose or "mix"] += body.bytes
        elif record.node in senders and isinstance(body, schema.Traffic):
            counted.update(
                {kind: tally.payload_bytes or tally.bytes or 0 for kind, tally in body.sent.items()}
            )
    for kind, size in (counted - logged).items():  # traffic without `VectorSent` records
        kind, _, peer = kind.partition(" to ")
        what = _IN_WORDS.get(kind, f"messages of the kind `{kind}`")
        if kind in ("study", "mix", "update", "move", "swap", "pair", "answer", "mass"):
            what = " and ".join([*(_IN_WORDS[net] for net in sorted(nets)), "progress"])
        sent[peer, what] += size
    keys = _keys(run, node, {peer for peer, _ in sent})
    return [
        {"to": peer or "neighbors", "key": keys.get(peer), "what": what, "bytes": size}
        for (peer, what), size in sorted(sent.items())
    ]


def _groups(run: Run) -> tuple[tuple[str, ...], ...]:
    return (
        algorithm(run.config.algorithm).groups
        if run.config.algorithm in ALGORITHMS
        else (("G", "D"),)
    )


def _keys(run: Run, node: str, peers: set[str]) -> dict[str, str]:
    """Returns the peers' public CURVE keys in hexadecimal, for those known on this machine."""
    if run.study is not None:
        admitted = StudyFolder(run.directory.path).members().admitted
        return {name: one.curve.hex() for name, one in admitted.items()}
    with suppress(P2PGanError, OSError):
        if folder := folder_of(run.config.keys, run.directory.path):
            ring = Keyring(folder, node)
            return {peer: key.hex() for peer in peers if (key := ring.bytes_of(peer))}
    return {}


def _pictures(auditor: Auditor, data: Dataset, *, shows_real: bool) -> Iterator[tuple[str, str]]:
    sheets = {"Generated images": auditor.samples[: 2 * _SHOWN]}
    if shows_real:
        distances, places = auditor.nearest["samples"]
        closest = distances.argsort()[:_SHOWN].numpy()
        pairs = [auditor.samples[closest], data.images[places[closest].numpy()]]
        sheets["The closest samples, above their nearest REAL training images"] = np.concatenate(
            pairs
        )
    for title, images in sheets.items():
        yield title, base64.b64encode(png_sheet(to_float(images), -(-len(images) // 2))).decode()
