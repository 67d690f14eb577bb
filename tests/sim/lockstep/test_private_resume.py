"""A private mixture releases its statistics once, and no resume spends ε again."""

import re
from contextlib import suppress
from unittest import mock

import numpy as np
import pytest
import torch

import p2pgan
from p2pgan.guarantee import in_directory
from p2pgan.record.rundir import RunDirectory
from p2pgan.sim.lockstep.gossip import Lockstep
from p2pgan.sim.lockstep.simulation import Simulation
from tests.sites import write_shaded


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_finished_mixture_is_not_fitted_again_with_new_noise(tmp_path):
    sites = [write_shaded(tmp_path / name, "dark", 60, side=8) for name in ("north", "south")]
    given = {"privacy": {"epsilon": 50.0}, "score": {"scorer": "random", "samples": 16}}
    run = p2pgan.train(*sites, out=tmp_path / "run", progress=False, **given)
    released = run.sample(8, seed=1)
    extended = p2pgan.simulate(resume=run.path, iterations=2, progress=False)
    torch.testing.assert_close(extended.sample(8, seed=1), released, atol=1e-4, rtol=0)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("privacy", [{"epsilon": 50.0}, {"noise": 1.0}], ids=["mixture", "DP-SGD"])
def test_virtual_time_plays_a_private_run_again_only_with_the_same_noise(tmp_path, privacy):
    for name in ("north", "south"):
        write_shaded(tmp_path / "sites" / name, "dark", 60, side=8)
    given = {"privacy": privacy, "score": {"scorer": "random", "samples": 16}, "progress": False}
    given |= {} if "epsilon" in privacy else {"iterations": 2}
    dataset, out = f"sites:{tmp_path / 'sites'}", tmp_path / "run"
    released = p2pgan.simulate(dataset=dataset, clock="virtual", out=out, **given).sample(8, seed=1)
    ledgers = {path: path.read_bytes() for path in out.glob("nodes/*/privacy.json")}
    (out / "summary.json").unlink()  # as after a kill
    if "epsilon" in privacy:
        p2pgan.simulate(resume=out, progress=False)
    else:
        with pytest.raises(p2pgan.ConfigError, match="ε a second time"):
            p2pgan.simulate(resume=out, progress=False)
    assert len(ledgers) == 2
    assert ledgers == {path: path.read_bytes() for path in ledgers}
    torch.testing.assert_close(p2pgan.open(out).sample(8, seed=1), released, atol=1e-4, rtol=0)


class Killed(BaseException):
    """The end of a process, which saves nothing."""


def private_run(folder, privacy, **given):
    for name in ("north", "south"):
        write_shaded(folder / "sites" / name, "dark", 60, side=8)
    given |= {"privacy": privacy, "score": {"scorer": "random", "samples": 16}, "progress": False}
    return p2pgan.simulate(dataset=f"sites:{folder / 'sites'}", out=folder / "run", **given)


@pytest.mark.filterwarnings("ignore::UserWarning")
def test_a_mixture_that_was_killed_once_it_had_shown_samples_keeps_its_noise(tmp_path):
    shown = []

    def killed(simulation):
        shown.append(simulation.generator.clone())
        raise Killed

    with mock.patch.object(Simulation, "_keep_best", killed), pytest.raises(Killed):
        private_run(tmp_path, {"epsilon": 50.0})
    with mock.patch.object(Simulation, "_keep_best", killed), pytest.raises(Killed):
        p2pgan.simulate(resume=tmp_path / "run", progress=False)
    torch.testing.assert_close(*shown, atol=1e-4, rtol=0)


@pytest.mark.filterwarnings("ignore::UserWarning")
@pytest.mark.parametrize("seed", range(4))
def test_the_stated_epsilon_covers_every_step_of_every_start(tmp_path, seed):
    rng, play, taken = np.random.default_rng(seed), Lockstep._play_round, []
    kills = {*rng.choice(range(1, 5), seed % 3, replace=False).tolist()}

    def counted(simulation):
        play(simulation)
        taken.append(simulation.plan)
        if len(taken) in kills:
            raise Killed

    def go_on(**given):
        try:
            return p2pgan.simulate(resume=tmp_path / "run", progress=False, **given)
        except p2pgan.ConfigError as error:
            needed = float(re.search(r"ε = ([\d.]+)", str(error))[1])
        return go_on(**given | {"privacy": {"budget": needed}})

    given = {"iterations": 8, "exchange_every": 2, "engine": {"checkpoint_every": 2}}
    with mock.patch.object(Lockstep, "_play_round", counted):
        with suppress(Killed):
            private_run(tmp_path, {"noise": 1.0}, **given)
        for _ in kills:
            with suppress(Killed):
                go_on()
        run = go_on(iterations=10)
    assert len(taken) > 5  # at least the last round is taken again
    spent = taken[-1].epsilon(2 * len(taken))
    assert run.summary["privacy"]["epsilon"] == pytest.approx(spent)
    assert in_directory(RunDirectory(run.path)).epsilon >= spent
