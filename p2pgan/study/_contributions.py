"""The codec of a site's contributions to a study, and the first of them."""

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.run.experiment import Experiment
from p2pgan.study._joint import as_contribution
from p2pgan.study._turns import extra_formats
from p2pgan.study.members import Terms
from p2pgan.study.training import codec_of


def codec_under(terms: Terms, plan: Experiment) -> Codec:
    """Returns the codec of a contribution to a study with these terms."""
    codec = codec_of(plan)
    return Codec((*codec.parts, *extra_formats(plan))) if terms.rotates else codec


def first_contribution(terms: Terms, plan: Experiment, node: str) -> Tensor:
    """Returns the initial weights that the founder, or a site with an earlier part, contributes."""
    if plan.model.kind.is_joint:
        return as_contribution(plan.first_vectors, plan, node)
    if not plan.model.kind.has_parts:
        return torch.cat([plan.first_vectors[net] for net in plan.algorithm.mixed])
    cohort = plan.cohort([node])
    if plan.config.start_from:
        cohort.train(1)  # this takes over the site's part from the checkpoint
    assert plan.size_table is not None
    one = Parts.of(cohort.vectors["G"][0].cpu(), plan.model.sites).one(plan.size_table.slot(node))
    return torch.cat([one, torch.zeros(codec_under(terms, plan).values - len(one))])
