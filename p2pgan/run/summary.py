"""A run directory begun, and the summary that it ends with."""

import math
import platform
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Literal

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan import __version__
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import RUN_TABLE, to_toml, without_places
from p2pgan.data.partition import unheld
from p2pgan.errors import ConfigError
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.scoring.quality import Quality
from p2pgan.inspect.recognition import recognition_statistics
from p2pgan.inspect.scores import OfAll
from p2pgan.inspect.summary import quality_statistics, score_statistics, traffic
from p2pgan.inspect.traffic import vectors_of
from p2pgan.mixing.rules import consensus_of
from p2pgan.overlay import files as overlay_files
from p2pgan.overlay.graph import Overlay
from p2pgan.record import schema
from p2pgan.record.rundir import RunDirectory, write_text_atomic
from p2pgan.run.collapse import collapse_warnings
from p2pgan.run.experiment import Experiment
from p2pgan.run.keeping import best_summary
from p2pgan.run.plan import RunPlan
from p2pgan.types import Net


def begin(design: RunPlan, out: Path | None, overlay: Overlay, **about: Any) -> RunDirectory:
    """A new run directory with its configuration and overlay.

    Args:
        design: what will run.
        out: the directory; `None`: a new one under `runs/`.
        overlay: the overlay to save, with addresses where nodes are daemons.
        about: what else `run.toml` is to say of the run, such as its clock.
    Raises:
        RecordError: if there is something already, or nothing can be written.
    """
    config = design.config
    name = f"{config.algorithm}-{design.data_name}-n{config.nodes}-s{config.seed}"
    start = start_of(design)
    directory = RunDirectory.create(out, name=name)
    if start is not None:
        save(directory.start, start, design.model)
    about = {
        "name": directory.path.name,
        "versions": versions(),
        "commit": commit() or "",
        "threads": design.threads,  # blocks, and so bits, depend on it
        **about,
    }
    if design.model.fingerprint:
        about["fingerprint"] = design.model.fingerprint
    write_text_atomic(directory.run_toml, to_toml(config, **{RUN_TABLE: about}))
    overlay_files.write(overlay, directory.overlay_json)
    return directory


def start_of(design: RunPlan) -> Checkpoint | None:
    """The networks of `start_from`, of which a run keeps a copy; `None`: it names none.

    Raises:
        P2PGanError: if the run cannot begin with them.
    """
    if design.config.start_from is None:
        return None
    if not isinstance(design, Experiment):
        raise ConfigError(expected="a run that trains networks", got="a stand-in", at="--from")
    return Checkpoint(vectors=design.given_vectors, run="", node="", iterations=0)


def run_started(
    config: RunConfig, time: Literal["virtual"] | None = None, *, is_anew: bool = False
) -> schema.RunStarted:
    """The first record of a log, or of a start that found nothing to go on from."""
    return schema.RunStarted(
        config=msgspec.to_builtins(without_places(config)),
        versions=versions(),
        commit=commit(),
        time=time,
        is_anew=is_anew or None,
    )


def attacks(config: RunConfig) -> schema.FaultInjected:
    """The record of a hostile member."""
    nets = " and ".join(config.attack.poisoned)
    detail = f"{config.attack.kind} of {nets}" if nets else config.attack.kind
    return schema.FaultInjected(fault="attack", detail=detail)


def versions() -> dict[str, str]:
    """Versions of what decides the numbers."""
    return {
        "p2pgan": __version__,
        "python": platform.python_version(),
        "torch": torch.__version__,
        "numpy": np.__version__,
    }


def commit() -> str | None:
    """Commit of the checkout that p2pgan runs from; `None` if it is installed elsewhere."""
    checkout = Path(__file__).parents[2]
    if not (checkout / ".git").exists():
        return None
    command = ["git", "-C", str(checkout), "rev-parse", "HEAD"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=5, check=True)
    except (OSError, subprocess.SubprocessError):
        return None
    return done.stdout.strip()


@dataclass(frozen=True, kw_only=True)
class Costs:
    """Where the time of a simulated run went, in seconds; start-up left out.

    Of a run on several ranks: the first rank's, the time that it waited for others included.
    """

    train_s: float = 0.0
    exchange_s: float = 0.0
    """Drawing, moving vectors and mixing."""
    score_s: float = 0.0
    """Scores and consensus distances."""
    log_s: float = 0.0
    """Writing records and checkpoints."""


NodeScores = Sequence[tuple[float | None, float | None]]
"""FID and MS of each node; `None` where they are not finite."""


@dataclass(frozen=True, kw_only=True)
class Standing:
    """What the nodes are worth at some time."""

    scores: NodeScores
    consensus: Mapping[Net, float]
    """Empty: nobody knows."""
    quality: Mapping[str, Quality] = field(default_factory=dict)
    """Of each measured node; empty where it was not asked for, or the run was interrupted."""
    of_all: Sequence[OfAll] = ()
    """Of the nodes that know everybody's test images."""
    recognition: Mapping[str, Sequence[float | None]] = field(default_factory=dict)
    """What the discriminator of each node knows of each class; empty where nobody asked."""

    def to_dict(self, samples: int) -> dict[str, Any]:
        """`scores`, `consensus` and `quality` as in `summary.json`, but for real images."""
        rows = {node: asdict(quality) for node, quality in self.quality.items()}
        return {
            "scores": score_statistics(self.scores, samples, self.of_all),
            "consensus": {"g": self.consensus.get("G"), "d": self.consensus.get("D")},
            "quality": quality_statistics(rows) if rows else None,
        }


@dataclass(frozen=True, kw_only=True)
class LastStep:
    """What the nodes did after the training."""

    step: Literal["agree", "average"]
    rounds: int
    """0: there was nothing to do."""
    agreed: int | None
    """Nodes that hold the same pair; `None` after averaging."""
    origin: str | None
    """Who has trained it; `None` after averaging, or where all were equal before."""
    before: Standing


@dataclass(frozen=True, kw_only=True)
class Outcome:
    """What a shell knows at the end of a run, whoever ran it."""

    rounds: int
    iterations: int
    """Of each node (the most, where they differ)."""
    node_iterations: int
    """Of all nodes together."""
    standing: Standing
    """At the end."""
    messages: int
    bytes_total: int
    wall_s: float
    busy_s: float
    """Seconds of training and exchanging; scoring and start-up left out."""
    interrupted: bool
    last_step: LastStep | None = None
    """If there was one, and it came to its end."""
    costs: Costs | None = None
    """Where the time went, if somebody measured it (the lockstep simulator does)."""
    epsilon: float | None = None
    """ε that the run has cost the images of the node that paid most; `None`: nothing bounds it."""
    kinds: Mapping[str, schema.Tally] = field(default_factory=dict)
    """What all nodes sent, by kind of message. In MD-GAN `messages` and `bytes_total` follow from
    it, since its batches and feedback are no networks."""


def summary(directory: RunDirectory, design: RunPlan, outcome: Outcome) -> dict[str, Any]:
    """The content of `summary.json`, as the contract names it.

    Beyond the contract: `data_note`, what a reader should know of the data's files, `overlay`,
    `model`, `scorer`, `interrupted`; `final`, what the last step
    changed, or `null`; `real`, the scores of real training images in place of generated ones, which
    no generator can be expected to beat; `hostile`, the members that attacked, whose scores and
    networks are not in `scores` and `consensus`; `unheld`, classes of which no node has an image,
    though real data has them; `quality`, the `quality_summary` or `null`;
    `together`, the scores of all nodes' generators as one, with an equal share of the images from
    each, or `null` where there is one generator (`quality` has its quality); `recognition`, what
    the discriminators know of the classes, or `null`; `privacy`, what the
    run has cost the images of the node that paid most, or `null`; in `traffic`
    the `kinds`; and in `speed` the `Costs`, left out where nobody measured them: daemons train,
    send and log side by side. `warnings` name generators that have collapsed or diverged.
    `best` names the kept networks with the lowest FID, or is `null`.
    """
    config = design.config
    real, everybody = design.score_real(), Ensemble.of(design, directory)
    samples = config.score.samples
    after = outcome.standing.to_dict(samples)
    speed = outcome.node_iterations / outcome.busy_s if outcome.busy_s else 0.0
    return {
        "run": directory.path.name,
        "algorithm": config.algorithm,
        "dataset": config.dataset,
        "data_note": design.dataset.note if isinstance(design, Experiment) else "",
        "partition": config.partition,
        "overlay": design.overlay.name,
        "model": config.model,
        "scorer": design.scorer_name,
        "nodes": len(design.nodes),
        "iterations": outcome.iterations,
        "rounds": outcome.rounds,
        "exchange_every": config.exchange_every,
        "seed": config.seed,
        "interrupted": outcome.interrupted,
        "warnings": collapse_warnings(design, directory, outcome.iterations),
        "unheld": _unheld(design),
        "hostile": [node for node in design.nodes if node in design.attackers],
        "scores": after["scores"],
        "best": best_summary(design, directory),
        "real": {"fid": real.fid, "ms": real.ms, "samples": real.samples},
        "together": everybody.scores() if everybody else None,
        "quality": quality_summary(design, outcome.standing.quality, everybody),
        "privacy": _privacy(design, outcome),
        "recognition": recognition_statistics(outcome.standing.recognition),
        "consensus": after["consensus"],
        "final": _final(outcome.last_step, after, samples),
        "traffic": _traffic(design, outcome),
        "speed": {
            "wall_s": outcome.wall_s,
            "node_iterations_per_s": speed,
            **(asdict(outcome.costs) if outcome.costs else {}),
        },
    }


def _unheld(design: RunPlan) -> list[int]:
    if not isinstance(design, Experiment):
        return []
    data = design.dataset
    return unheld(design.shards.values(), data.labels, data.classes)


@dataclass(frozen=True)
class Ensemble:
    """All nodes' generators as one: an equal share of the images from each.

    Where every node knows a part of the data, they may be far better together than any of them; a
    method that exchanges something should do better than those who never met.
    """

    experiment: Experiment
    saved: Mapping[str, Path]
    """Their networks, by node."""

    @classmethod
    def of(cls, design: RunPlan, directory: RunDirectory) -> "Ensemble | None":
        """Those who have saved; `None`: there are no generators, or one alone."""
        paths = {node: directory.checkpoint(node) for node in design.system.peers(design.honest)}
        saved = {node: path for node, path in paths.items() if path.is_file()}
        return cls(design, saved) if isinstance(design, Experiment) and len(saved) > 1 else None

    def scores(self) -> dict[str, float]:
        """On `score.samples` images."""
        images_KCHW = self._images(self.experiment.config.score.samples)
        found = self.experiment.scoring.score_images(images_KCHW)
        return {"fid": found.fid, "ms": found.ms, "samples": found.samples}

    def quality(self) -> dict[str, Any]:
        """On `score.final_samples` images."""
        images_KCHW = self._images(self.experiment.config.score.final_samples)
        return asdict(self.experiment.scoring.yardstick.quality(images_KCHW))

    def _images(self, samples: int) -> Tensor:
        each, more = divmod(samples, len(self.saved))
        parts = [
            self.experiment.scoring.part_of_all(
                load(path, self.experiment.model).generator, node, count
            )
            for index, (node, path) in enumerate(self.saved.items())
            if (count := each + (index < more))
        ]
        return torch.cat(parts)


def _privacy(design: RunPlan, outcome: Outcome) -> dict[str, float] | None:
    if outcome.epsilon is None:
        return None
    privacy = design.config.privacy
    return {
        "epsilon": outcome.epsilon,
        "delta": privacy.delta,
        "noise": privacy.noise,
        "clip": privacy.clip,
    }


def _traffic(design: RunPlan, outcome: Outcome) -> dict[str, Any]:
    messages, bytes_total = outcome.messages, outcome.bytes_total
    if design.algorithm.is_split:
        sent = vectors_of(outcome.kinds)
        messages, bytes_total = sent.messages, sent.payload_bytes
    return traffic(messages, bytes_total, len(design.nodes), outcome.kinds)


def consensus_record(
    nodes: Sequence[str],
    distances: Mapping[Net, np.ndarray],
    round_: int,
    iterations: int | None = None,
) -> schema.Consensus:
    """What the log says of how far nodes are from their mean.

    Args:
        nodes: those that count.
        distances: of each network that they have in common, how far each node's is, `(N,)`.
        round_: rounds finished.
        iterations: of each node, where they agree.
    """
    told = {net: consensus_of(distances_N) for net, distances_N in distances.items()}
    each = zip(nodes, distances["G"].tolist() if "G" in distances else (), strict=False)
    # A line of the log has no number for a node that has diverged.
    finite = {node: distance for node, distance in each if math.isfinite(distance)}
    return schema.Consensus(
        round=round_,
        iterations=iterations,
        g=told.get("G"),
        d=told.get("D"),
        distances=finite or None,
    )


def quality_summary(
    design: RunPlan, measured: Mapping[str, Quality], everybody: Ensemble | None = None
) -> dict[str, Any] | None:
    """Spread of each figure over the measured nodes; `real`, those of real images in place of
    generated ones; and `together`, if all are given. `None` if nobody was measured.
    """
    if not measured:
        return None
    assert isinstance(design, Experiment), "quality of what is no network"
    rows = {node: asdict(quality) for node, quality in measured.items()}
    told = {**quality_statistics(rows), "real": asdict(design.scoring.quality_real())}
    return {**told, "together": everybody.quality()} if everybody else told


def _final(step: LastStep | None, after: dict[str, Any], samples: int) -> dict[str, Any] | None:
    if step is None:
        return None
    return {
        "step": step.step,
        "rounds": step.rounds,
        "agreed": step.agreed,
        "origin": step.origin,
        "before": step.before.to_dict(samples),
        "after": after,
    }
