"""Personalization: after the last exchange, each node fine-tunes its networks on its own data.

It reads a finished run's checkpoints and writes beside them, so it is the same for all clocks.
"""

from dataclasses import replace
from pathlib import Path
from typing import Any

import msgspec
import numpy as np

from p2pgan.config.scorers import worded
from p2pgan.config.training import ReplayConfig
from p2pgan.config.values import check
from p2pgan.data.datasets import OWN, is_public
from p2pgan.errors import ConfigError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.gan.scoring.scores import Scores
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.paths import remember, remembered
from p2pgan.pixels import Indices
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import digest_of
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.start import keep_private
from p2pgan.record.release import Verdict
from p2pgan.record.rundir import to_json, withdrawn, write_text_atomic
from p2pgan.results.conclusion import may_near, nearing
from p2pgan.results.saved import Run
from p2pgan.results.site_images import held_out_of
from p2pgan.types import COORDINATOR


def personalise(
    run: Run, data_dir: Path, iterations: int, rate: float | None, data: str | None
) -> dict[str, Any]:
    """Fine-tunes a finished run's networks on each local node's data, then saves and scores them.

    Args:
        run: the run to start from: its coordinator's checkpoint if there is one, else each node's.
        data_dir: folder of the data sets.
        iterations: the number of iterations per node, with a new optimizer.
        rate: the learning rate; `None`: the run's.
        data: a node's own images; `None`: as in the run.
    Returns:
        The content of `personal.json`.
    Raises:
        P2PGanError: for a private run, MD-GAN, and networks or images that are not here.
    """
    check(type(iterations) is int and iterations > 0, "iterations", "1 or more", iterations)
    check(run.kept != "personal", "--checkpoint", "`last` or `best`", run.kept)
    run.model.kind.check_trainable()
    nodes = _nodes(run, data)
    train = msgspec.structs.replace(run.config.train, tracking=False, proximal=0.0)
    if rate is not None:
        rates = dict.fromkeys(("learning_rate_g", "learning_rate_d"))
        train = msgspec.structs.replace(train, learning_rate=rate, **rates)
    prepared = run.prepared(data_dir, run.config.score, data, trains=True)
    personal, rows, verdicts = {}, {}, []
    for node in nodes:
        source = COORDINATOR if run.saved_nodes == [COORDINATOR] else node
        shared, whole = run.checkpoint(source), prepared(node)
        keep_private(whole.config, run.directory)  # `data` may be private in a public run
        score = msgspec.structs.replace(whole.config.score, all_sites=False)
        whole = replace(whole, config=msgspec.structs.replace(whole.config, score=score))
        config = msgspec.structs.replace(
            whole.config, train=train, replay=ReplayConfig(), start_from=str(run.file(source))
        )
        tuning = replace(whole, config=config, local_states={})
        cohort = tuning.cohort([node])
        cohort.train(iterations)
        for rows_1P in (cohort.vectors["G"], cohort.scored):
            rows_1P[0] = whole.for_site(rows_1P[0], node)
        personal[node] = Checkpoint(
            vectors={net: rows_1P[0] for net, rows_1P in cohort.vectors.items()},
            ema=cohort.scored[0] if train.ema else None,
            run=shared.run,
            node=node,
            iterations=shared.iterations + iterations,
            local=tuning.local_state(node),
        )
        if not is_public(config) and may_near(tuning, iterations):
            images = findings.digests_of(whole.dataset)
            verdicts += [
                Verdict(
                    outcome="leak", check="search", images=images, text=one.text, is_personal=True
                )
                for one in nearing(whole, {node: personal[node].generator})
            ]
        judges = {"own": replace(whole, tests={node: own_tests(whole, node)})}
        if config.dataset != OWN:
            judges["everybody"] = replace(whole, tests={})
        rows[node] = {
            whose: {
                when: _figures(_scored(judge, networks, node))
                for when, networks in (("before", shared), ("after", personal[node]))
            }
            for whose, judge in judges.items()
        }
    for verdict in verdicts:
        findings.record(run.directory, verdict)
    for node, networks in personal.items():
        if data is not None:
            remember(run.directory.path, digest_of(networks.generator), data)
        save(replace(run, kept="personal").file(node), networks, run.model)
    findings.mark_checkpoints(run.directory, (run.file(node).parent for node in personal))
    document = {"scorer": run.config.scorer, "iterations": iterations, "nodes": rows}
    write_text_atomic(run.directory.path / "personal.json", to_json(worded(document)))
    return document


def tuning_images(run: Run, node: str) -> str | None:
    """Returns the path of the images that a node's generator was fine-tuned on, if one was given.

    It is `None` too if they are no longer there.
    """
    place = remembered(run.directory.path, digest_of(run.checkpoint(node).generator))
    if place and not Path(place).exists():
        run.say("not compared with the images that it was fine-tuned on: they have moved")
        return None
    return place


def _figures(scores: Scores) -> dict[str, float | None]:
    margin = {"margin": scores.uncertainty.margin} if scores.uncertainty else {}
    return {"fid": scores.fid, "ms": scores.ms, "samples": scores.samples, **margin}


def _scored(judge: LoadedPlan, networks: Checkpoint, node: str) -> Scores:
    judge.local_states[node] = lambda: networks.local
    return judge.scoring._result_scores(networks.generator, node)


def own_tests(plan: LoadedPlan, node: str) -> Indices:
    """Returns the indices of the test images on which a node's fine-tuned networks are scored.

    If the node has no test images of its own, the common test set is subsampled to match the class
    distribution of the node's training images.
    """
    if node in plan.tests:
        return plan.tests[node]
    data, chosen = plan.dataset, held_out_of(plan, node)
    if np.isin(data.test_labels[chosen], data.labels[plan.shards[node]]).sum() < 2:
        message = "cannot score this node: fewer than 2 test images match its training classes"
        raise ConfigError(message=message, at=f"node `{node}`")
    return chosen


def _nodes(run: Run, data: str | None) -> list[str]:
    """Returns the nodes whose networks and images are on this machine."""
    config, at = run.config, str(run.directory.path)
    if config.privacy.is_on:
        message = "cannot fine-tune a differentially private run: that would spend more than its ε"
        raise ConfigError(message=message, at=at)
    is_split = config.algorithm in ALGORITHMS and ALGORITHMS[config.algorithm].is_split
    if is_split or config.virtual.train != "networks":
        got = config.algorithm if is_split else f"virtual.train={config.virtual.train}"
        message = f"cannot fine-tune a run with `{got}`: its nodes have no generator of their own"
        raise ConfigError(message=message, at=at)
    known = dict.fromkeys([*run.overlay.nodes, *run.saved_nodes])
    members = [node for node in known if node not in (COORDINATOR, *withdrawn(run.directory))]
    nodes = [node for node in members if run.directory.checkpoint(node).is_file()]
    if run.saved_nodes == [COORDINATOR] and config.dataset != OWN:
        nodes = members
    if not nodes:
        raise RecordError(message="no node has saved networks", at=f"{at}/nodes")
    if data is not None and len(nodes) > 1:
        message = f"`--data` gives one node's images, but this directory has {len(nodes)} nodes"
        raise ConfigError(message=message, at="--data")
    return nodes
