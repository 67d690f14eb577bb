"""What a site contributes to a study, for each family of models. `summed.py` has the interface."""

import torch
from torch import Tensor

from p2pgan.compression.codec import Codec
from p2pgan.config._model_kind import ModelKind
from p2pgan.run.experiment import Experiment
from p2pgan.study._families.joint import JointStudy
from p2pgan.study._families.mixture import MixtureStudy
from p2pgan.study._families.parts import PartsStudy
from p2pgan.study._families.summed import SummedStudy
from p2pgan.study._families.turns import extra_formats
from p2pgan.study.members import Terms

_LATE_SITES = 4

_STUDIES: dict[str, type[SummedStudy]] = {
    "joint": JointStudy,
    "parts": PartsStudy,
    "mixture": MixtureStudy,
}


def study_family(plan: Experiment) -> SummedStudy:
    """Returns the way in which a study trains the plan's model."""
    return _STUDIES.get(plan.model.kind.family, SummedStudy)(plan)


def slots_for(sites: int, kind: ModelKind) -> int:
    """Returns the slots for so many sites and some that join later; 0 if they do not fit."""
    least, most = _STUDIES.get(kind.family, SummedStudy).room(kind)
    return min(max(sites + _LATE_SITES, least), most) if sites <= most else 0


def codec_under(terms: Terms, plan: Experiment) -> Codec:
    """Returns the codec of a contribution to a study with these terms."""
    return Codec((*study_family(plan).formats(), *(extra_formats(plan) if terms.rotates else ())))


def first_contribution(terms: Terms, plan: Experiment, node: str) -> Tensor:
    """Returns the initial weights that the founder, or a site with an earlier part, contributes."""
    first = study_family(plan).first_contribution(node)
    extra = codec_under(terms, plan).values - len(first) if terms.rotates else 0
    return torch.cat([first, first.new_zeros(extra)])
