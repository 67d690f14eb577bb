"""The study of the search for copies runs, and counts what it says."""

import numpy as np
import pytest

from tools.studies import copies
from tools.studies.audit import patterns


def test_noise_destroys_the_detail_of_faint_images_and_a_shift_does_not():
    rng = np.random.default_rng(0)
    faint = 100 + patterns(rng.standard_normal((10, 25))) // 50
    assert not copies.keeps_detail(faint, ("shift", "noise"), rng).any()
    assert copies.keeps_detail(faint, ("shift", "flip"), rng).all()


@pytest.mark.slow
def test_the_study_prints_its_shares_and_draws_the_pairs(tmp_path, capsys):
    np.savez(tmp_path / "a.npz", images=patterns(np.random.default_rng(0).normal(size=(120, 25))))
    copies.main([str(tmp_path / "a.npz"), "--copies", "2", "--pictures", str(tmp_path)])
    assert "60 training images, 30 held out" in capsys.readouterr().out
    assert (tmp_path / "a.png").is_file()
