"""A run tells how it makes its masks, and warns a site for which they are unlike its own."""

import numpy as np
import pytest

from p2pgan.images import mask_check
from p2pgan.images.mask_check import route_lines
from p2pgan.results.conclusion import _gaps
from tests.images.plans import plan_of

pytestmark = pytest.mark.usefixtures("pretrained")


def bars(rng, radii):
    offsets = np.stack(np.mgrid[:32, :32], -1) - rng.uniform(0, 32, (60, 9, 1, 1, 2))
    return np.uint8((np.linalg.norm(offsets / radii, axis=4) < 1).any(1))


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    root, rng = tmp_path_factory.mktemp("sites"), np.random.default_rng(0)
    for name, radii in {"cells": (2.3, 1.8), "rods": (1.4, 3.2)}.items():
        masks = bars(rng, radii)
        images = rng.integers(100, size=masks.shape, dtype="u1") + 100 * masks
        np.savez(root / f"{name}.npz", images=images, masks=7 * masks)
    return f"sites:{root}"


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        (
            {},
            ["at `cells`: the shapes of `7` are drawn", "at `rods`: the shapes of `7` are learned"],
        ),
        ({"mask_shapes": "learned"}, ["masks: the shapes of `7` are learned (`mask_shapes`)"]),
        ({"mask_shapes": "drawn"}, ["masks: the shapes of `7` are drawn as ellipses"]),
        ({"masks": False}, []),
    ],
)
def test_each_site_is_told_its_route(sites, given, wanted):
    lines = route_lines(plan_of(sites, **{"masks": True, **given}))
    assert all(part in line for part, line in zip(wanted, lines, strict=True))


@pytest.mark.parametrize("age", [0, 1])
def test_a_trained_generator_of_cells_is_reported_to_the_site_with_rods(sites, monkeypatch, age):
    plan = plan_of(sites, masks=True, mask_shapes="drawn")
    made = bars(np.random.default_rng(1), (2.3, 1.8))
    monkeypatch.setattr(mask_check, "masked_set", lambda *_: (None, made))
    vector = plan.random_vectors["G"].clone()
    plan.size_table.view(vector)[:, [*map(plan.size_table.slot, plan.nodes)], 0] = 1e-3
    plan.model.family.site_table(vector).age.fill_(age)
    problems = [one for node in plan.nodes for one in _gaps(plan, vector, node)]
    found = [one for one in problems if one.code == "unlike_masks"]
    assert [one.nodes for one in found] == [["1"]] * age
    assert all("as long as wide" in one.text and "mask_shapes" in one.remedy for one in found)
