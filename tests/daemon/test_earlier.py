"""What a site still knows of its earlier editions, once they are set aside."""

import random

import pytest
import torch

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.daemon.directory import _write_run_toml
from p2pgan.daemon.earlier import set_aside
from p2pgan.gan.checkpoint import Checkpoint, save
from p2pgan.plan.fingerprint import fingerprint_of
from p2pgan.plan.inheritance import earlier_iterations
from p2pgan.record.rundir import RunDirectory, earlier_name, earlier_runs
from tests.daemon.plans import experiment_of


@pytest.mark.parametrize("seed", range(3))
def test_iterations_add_up_over_the_editions_that_a_generator_comes_from(tmp_path, seed):
    draw, plan, directory = random.Random(seed), experiment_of(tmp_path), RunDirectory(tmp_path)
    totals, configs = {"": 0}, []
    for edition in range(1, 6):
        if configs:
            set_aside(directory, earlier_name(edition - 1), lambda: True)
        start = draw.choice([*totals][-2:])  # the last result, or the one before as with `--from`
        configs.append(RunConfig(start_from=str(directory.start), start_fingerprint=start))
        directory.run_toml.write_text(f'start_fingerprint = "{start}"')
        vectors = {net: torch.full_like(one, edition) for net, one in plan.first_vectors.items()}
        saved = Checkpoint(vectors=vectors, run="run", node="0", iterations=draw.randint(1, 999))
        save(directory.checkpoint("0"), saved, plan.model)
        totals[fingerprint_of(saved.generator)] = totals[start] + saved.iterations
    for run, config in zip([directory, *earlier_runs(directory)], configs[::-1], strict=True):
        assert earlier_iterations(run, config) == totals[config.start_fingerprint]


def test_a_late_site_keeps_the_iterations_that_came_with_its_start(tmp_path):
    plan, start = experiment_of(tmp_path), tmp_path / "given.safetensors"
    saved = Checkpoint(vectors=plan.first_vectors, run="", node="", iterations=700)
    save(start, saved, plan.model)
    config = with_settings(plan.config, {"start_from": str(start), "start_fingerprint": "f"})
    directory = RunDirectory.create(tmp_path / "late", name="run")
    _write_run_toml(config, directory, "run")
    set_aside(directory, earlier_name(3), lambda: True)
    assert earlier_iterations(earlier_runs(directory)[0], config) == 700
