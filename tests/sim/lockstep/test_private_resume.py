"""A private mixture releases its statistics once, and no resume spends ε again."""

import pytest
import torch

import p2pgan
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
