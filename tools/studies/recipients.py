"""Can a peer or a coordinator tell who is among a site's patients, with the default model?

    python -m tools.studies.recipients IMAGES.npz [--algorithm md-gan] [--iterations 320]

The file has at least 1,200 `images` with `labels`. Four sites get 200 each, and the attacker asks
about the first site's images and 400 strangers. For each attack this prints the AUC, and the share
of the site's images that it finds at 1 % of false alarms. Guessing gives 0.5 and 0.01.

| attack | the attacker has | and asks |
| --- | --- | --- |
| profile | the site's exact profile | whether it has moved toward the image |
| prior | the last generator that the site has sent | whether the image fits its draws |
| decoder | the same | how well it remakes the image |
| heads | the last discriminator that the site has sent | how real the image looks to it |
| own updates | the site's networks before and after each round | how much these two have gained |
| mean updates | only the mean of all sites' updates | the same |
| feedback | MD-GAN's gradients on generated images | whether their sum holds the image's details |

FL-GAN's coordinator has every site's own updates, and with `fl.secure` their mean. A peer has the
own updates of a site whose partner it is in successive rounds, as with two sites. These runs are
gossip in lockstep, which stands in for FL-GAN.
"""

import argparse
import json
import tempfile
from collections import defaultdict
from functools import partial
from pathlib import Path

import numpy as np
import torch
from sklearn.metrics import roc_auc_score
from torch import Tensor

from p2pgan.gan.scoring.membership import by_likelihood
from p2pgan.images.audit.joint import details_of, realness_of
from p2pgan.images.joint.examples import DescribedImages
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.joint.md_joint import JointPayloads
from p2pgan.pixels import to_float
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.request.planning import Request, plan_run
from p2pgan.request.sources import Sources
from p2pgan.sim.lockstep.md_gan import JointLockstep
from tools.studies import profile_attack
from tools.studies.sent import Overheard, unrecorded

SITES, EACH, STRANGERS = 4, 200, 400

_ASKED_EVERY, _DRAWS = 4, 1000
"""The rounds between two updates that are attacked, and the prior's draws of each class."""


class Attacker:
    """Scores the images of the first site, and then the strangers."""

    def __init__(self, plan: LoadedPlan, images: np.ndarray, labels: np.ndarray) -> None:
        self._model, self._slot = plan.model, plan.size_table.slot(plan.nodes[0])
        data = plan.images_of(plan.nodes)
        self._site = JointFamily(plan.model).examples(plan.config, data, plan.device)[0]
        self._all_MD = torch.cat([*map(self._site.describe, np.array_split(images, 40))])
        self._labels, trained = labels, SITES * EACH
        asked = np.r_[:EACH, trained : trained + STRANGERS]
        self._asked = asked[np.isin(labels[asked], self._site.profile.labels)]
        self.is_member = self._asked < EACH
        self.real = DescribedImages(
            torch.from_numpy(to_float(images[self._asked])),
            self._all_MD[self._asked],
            torch.from_numpy(labels[self._asked]).long(),
        )
        self._features = [one.float() for one in self._site.whitened(self._site.sight(self.real))]
        self._noise = torch.randn(len(self._asked), self._site.generator.NOISE)

    def by_profile(self) -> Tensor:
        attacker = profile_attack.Attacker(self._all_MD, self._labels, self._site.frames)
        attacker.calibrate(EACH, np.random.default_rng(0))
        return attacker.scores(self._site.profile)[self._asked]

    def by_prior(self, generator_P: Tensor) -> Tensor:
        generator = self._model.generator.with_weights(generator_P)
        labels = self.real.labels_B.unique().repeat_interleave(_DRAWS)
        noise, slots = torch.randn(len(labels), generator.described), 0 * labels + self._slot
        drawn = generator.draw(dict(generator.weights), noise, labels, slots)
        return by_likelihood(self.real.descriptions_BD, self.real.labels_B, drawn, labels)

    def by_decoder(self, generator_P: Tensor) -> Tensor:
        generator = self._model.generator.with_weights(generator_P)
        inputs = (torch.split(one, 50) for one in (self._noise, *self.real[1:]))
        decode = partial(generator.decode, dict(generator.weights))
        remade = torch.cat([*map(decode, *inputs, strict=True)])
        return (details_of(remade) * details_of(self.real.images)).sum(1)

    def by_heads(self, discriminator_P: Tensor) -> Tensor:
        heads = self._model.discriminator.with_weights(discriminator_P)
        codes = [self.real.descriptions_BD, self._site.generator.code(self.real.labels_B)]
        return realness_of(heads, [*self._features, torch.cat(codes, 1)])


def in_gossip(plan: LoadedPlan, attacker: Attacker) -> dict[str, Tensor]:
    asks = {"G": attacker.by_decoder, "D": attacker.by_heads}
    scores = defaultdict[str, Tensor](lambda: torch.zeros(len(attacker.is_member)))
    with unrecorded(Overheard, plan) as run:
        for number in range(plan.length.rounds):
            before = {net: rows.clone() for net, rows in run.cohort.vectors.items()}
            run._play_round()
            for net, ask in asks.items() if number % _ASKED_EVERY == 0 else ():
                after = run.sent.rows[net]
                scores[f"own updates of {net}"] += ask(after[0]) - ask(before[net][0])
                scores[f"mean updates of {net}"] += ask(after.mean(0)) - ask(before[net].mean(0))
        generator_P, discriminator_P = (run.sent.rows[net][0] for net in asks)
    return scores | {
        "prior": attacker.by_prior(generator_P),
        "decoder": attacker.by_decoder(generator_P),
        "heads": attacker.by_heads(discriminator_P),
    }


def in_md_gan(plan: LoadedPlan, attacker: Attacker) -> dict[str, Tensor]:
    """The other workers' feedback shows what is usual for a class."""
    sums = torch.zeros(SITES, plan.model.classes, *plan.model.image_shape)
    with unrecorded(JointLockstep, plan) as run:
        payloads, learn = JointPayloads.of(run.parties), run._coordinator.learn
        requested: dict[str, Tensor] = {}

        def overhear(feedback: dict[str, bytes]) -> list[str]:
            for worker, data in feedback.items():
                answer = payloads.read_feedback(data, plan.device)
                if worker in requested:
                    sums[plan.nodes.index(worker)].index_add_(0, requested[worker], answer.gradient)
                requested[worker] = answer.requests[1]
            return learn(feedback)

        run._coordinator.learn = overhear
        for _ in range(plan.length.rounds):
            run._play_round()
        generator_P = run._row_1E[0, : plan.model.generator.size]
    pulls = details_of(sums[1:].mean(0) - sums[0])[attacker.real.labels_B]
    return {
        "feedback": (pulls * details_of(attacker.real.images)).sum(1),
        "prior": attacker.by_prior(generator_P),
        "decoder": attacker.by_decoder(generator_P),
    }


def rated(scores: Tensor, is_member: np.ndarray) -> list[float]:
    members, strangers = scores[is_member].numpy(), scores[~is_member].numpy()
    found = (members > np.quantile(strangers, 0.99)).mean()
    return [round(float(one), 2) for one in (roc_auc_score(is_member, scores), found)]


def _planned(folder: Path, images: np.ndarray, labels: np.ndarray, *settings: str) -> LoadedPlan:
    for site in range(SITES):
        own, tests = slice(site * EACH, (site + 1) * EACH), slice(-20, None)
        training = {"x_train": images[own], "y_train": labels[own]}
        np.savez(folder / f"{site}.npz", **training, x_test=images[tests], y_test=labels[tests])
    settings += ("batch_size=24", "train.conditional=true", "score.scorer=random", "score.times=1")
    sources = Sources({}, None, settings, {}).with_sites(sorted(folder.iterdir()))
    return plan_run(Request.of(sources, "lockstep"), print, print).plan


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("file", type=Path)
    parser.add_argument("--algorithm", choices=("gossip", "md-gan"), default="gossip")
    parser.add_argument("--iterations", type=int, default=320)
    options = parser.parse_args()
    images, labels = (np.load(options.file)[name] for name in ("images", "labels"))
    settings = f"algorithm={options.algorithm}", f"iterations={options.iterations}"
    with tempfile.TemporaryDirectory() as folder, torch.no_grad():
        plan = _planned(Path(folder), images, labels, *settings)
        planes = images[:, None] if images.ndim == 3 else images.transpose(0, 3, 1, 2)
        attacker = Attacker(plan, np.ascontiguousarray(planes), labels.astype(int))
        attacked = in_gossip if options.algorithm == "gossip" else in_md_gan
        scores = {"profile": attacker.by_profile(), **attacked(plan, attacker)}
    print(json.dumps({name: rated(one, attacker.is_member) for name, one in scores.items()}))


if __name__ == "__main__":
    main()
