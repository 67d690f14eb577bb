"""The study of masks tests on patients that no site has."""

import numpy as np
import pytest

from tools.studies import masks


def test_no_patient_is_dealt_twice_and_unlike_sites_differ_in_brightness(tmp_path):
    patients = np.arange(500) // 2
    images = np.broadcast_to(np.uint8(patients)[:, None, None], (500, 4, 4))
    np.savez(tmp_path / "set.npz", images=images, masks=images, patients=patients)
    sites, test, spare = masks.deal(masks.read(tmp_path / "set.npz"), 5, are_unlike=True)
    assert sorted(masks.joined([*sites, test, spare]).images[:, 0, 0, 0]) == [*range(1, 250)]
    dealt = masks.joined(sites).images[:, 0, 0, 0].tolist()
    assert (len(dealt), dealt) == (20, sorted(dealt))


def test_a_label_is_scored_in_the_test_images_that_show_it(monkeypatch):
    true, found = np.uint8([[[1, 1, 2]], [[1, 0, 0]]]), np.uint8([[[1, 2, 2]], [[1, 2, 0]]])
    monkeypatch.setattr(masks, "trained_segmenter", lambda *_: None)
    monkeypatch.setattr(masks, "segmented", lambda *_: found)
    assert masks.dice(masks.Pairs(None, true)) == pytest.approx([(2 / 3 + 1) / 2, 2 / 3])
