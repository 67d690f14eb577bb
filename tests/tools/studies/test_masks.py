"""The study of masks tests on patients that no site has."""

import numpy as np

from tools.studies import masks


def test_no_patient_is_dealt_twice_and_unlike_sites_differ_in_brightness(tmp_path):
    patients = np.arange(500) // 2
    images = np.broadcast_to(np.uint8(patients)[:, None, None], (500, 4, 4))
    np.savez(tmp_path / "set.npz", images=images, masks=images, patients=patients)
    sites, test, spare = masks.deal(masks.read(tmp_path / "set.npz"), 5, are_unlike=True)
    assert sorted(masks.joined([*sites, test, spare]).images[:, 0, 0, 0]) == [*range(1, 250)]
    dealt = masks.joined(sites).images[:, 0, 0, 0].tolist()
    assert (len(dealt), dealt) == (20, sorted(dealt))
