"""The weights of the first rounds, which peers receive, do not tell who is among the patients."""

import numpy as np
import pytest
import torch
from torch.nn import functional

from p2pgan.gan.scoring.leaks import AUC_MATTERS, Attack
from p2pgan.images.audit.joint import details_of
from p2pgan.pixels import to_float
from tests.images.plans import plan_of

PATIENTS, SIDE = 48, 32


def clouds(count, seed):
    """Returns images whose details no description holds, so that only memory can remake them."""
    coarse = torch.randn(count, 1, 10, 10, generator=torch.Generator().manual_seed(seed))
    fine = functional.interpolate(coarse, SIDE, mode="bicubic")
    return (128 + 40 * fine).clamp(0, 255).byte().numpy()


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize(("seed", "batch"), [(0, 16), (1, 6)])
def test_a_young_decoder_remakes_its_patients_no_better_than_strangers(tmp_path, seed, batch):
    members, strangers = np.split(clouds(PATIENTS + 200, seed), [PATIENTS])
    np.savez(tmp_path / "site.npz", x_train=members[:, 0], x_test=strangers[:20, 0])
    alone = {"nodes": 1, "algorithm": "standalone", "batch_size": batch, "seed": seed}
    plan = plan_of(f"folder:{tmp_path / 'site.npz'}", **alone)
    cohort = plan.cohort(plan.nodes, threads=1)
    describe = cohort.task.examples[0].describe
    images = np.concatenate([members, strangers])
    descriptions, wanted = describe(images), details_of(torch.from_numpy(to_float(images)))
    noise = torch.randn(len(images), 64, generator=torch.Generator().manual_seed(seed))
    labels = torch.zeros(len(images)).long()
    for _ in range(3):
        cohort.train(6)
        generator = plan.model.generator.with_weights(cohort.vectors["G"][0])
        with torch.no_grad():
            remade = generator.decode(dict(generator.weights.items()), noise, descriptions, labels)
        scores = (details_of(remade) * wanted).sum(1)
        assert Attack.of(scores[:PATIENTS], scores[PATIENTS:]).auc.value < AUC_MATTERS
