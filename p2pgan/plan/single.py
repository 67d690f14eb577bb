"""Checks the data of a single (non-GAN) network, and scores it."""

import math
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Final

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import FOLDER, SITES, Dataset
from p2pgan.data.examples import Examples, read_examples
from p2pgan.data.site_places import site_places
from p2pgan.errors import ConfigError, DataError
from p2pgan.gan.model import Model
from p2pgan.gan.modules.learner import Outputs
from p2pgan.gan.objective import Objective
from p2pgan.gan.scoring.scores import Reference, Scores
from p2pgan.pixels import as_inputs, to_float
from p2pgan.plan.reading import held_images
from p2pgan.plan.scoring import JUDGED_IMAGES, Scoring
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import Net

AT_ONCE: Final = 500
"""The number of examples that are scored in one pass."""

TRIED: Final = 7
"""The number of examples on which the loss is tested before training."""


def check_examples(model: Model, data: Dataset) -> None:
    """Raises a `DataError` if the inputs or targets do not fit a non-GAN model and its loss."""
    objective, shape, wanted = model.objective, data.images.shape[1:], model.image_shape
    assert objective is not None
    if not len(data.images) or model.step:
        return

    def refuse(expected: str, got: str, hint: str = "") -> None:
        raise DataError(expected=expected, got=got, at=f"data, with {model.place}", hint=hint)

    if wanted not in (shape, (math.prod(shape),)):
        hint = f"pass `input_shape={shape}` to `p2pgan.Learner`" if model.outline else ""
        refuse(f"inputs of shape {wanted} for `{model.name}`", f"shape {shape}", hint)
    if _lacks_targets(data):
        if objective.classifies or not model.outline:
            refuse("labels or targets", "images without classes", "give each class a subfolder")
        return  # `with_own_targets` checks them
    is_alone = data.targets is not None and np.array_equal(data.targets, data.images)
    if is_alone and (objective.classifies or _needs_other_targets(objective, shape)):
        refuse("inputs and targets, `(x, y)`", "inputs alone")
    if objective.classifies and data.targets is not None and not _are_labels(objective, data):
        hint = (
            "for regression, pass `loss=nn.MSELoss()` to `p2pgan.Learner`; to leave out a negative "
            "label, pass `loss=nn.CrossEntropyLoss(ignore_index=...)`"
        )
        refuse("an integer label of 0 or more for each example", "other targets", hint)
    if objective.classifies and data.classes > objective.outputs[0]:
        refuse(f"at most {objective.outputs[0]} classes, one per network output", f"{data.classes}")
    targets = torch.from_numpy(data.training_targets[np.arange(TRIED) % len(data.images)])
    outputs = torch.full((TRIED, *objective.outputs), 0.5)
    is_squeezed = outputs.shape != targets.shape and outputs.numel() == targets.numel()
    if is_squeezed and not objective.classifies:
        hint = "reshape the targets or the outputs; the loss would otherwise broadcast them"
        got = f"shape {tuple(targets.shape[1:])}"
        refuse(f"targets of shape {objective.outputs}, like the network's outputs", got, hint)
    objective.gradient(outputs[None], targets[None])


def _are_labels(objective: Objective, data: Dataset) -> bool:
    """Returns whether every target is one of the classes, or a label that the loss ignores."""
    ignored = getattr(objective.function, "ignore_index", None)
    if ignored is None or ignored >= 0:
        return False
    known = [ignored, *range(objective.outputs[0])]
    return all(
        targets.ndim == 1 and targets.dtype.kind == "i" and np.isin(targets, known).all()
        for targets in (data.training_targets, data.held_out_targets)
    )


def _lacks_targets(data: Dataset) -> bool:
    return data.targets is None and data.classes < 2 and not data.class_names


def _needs_other_targets(objective: Objective, inputs: tuple[int, ...]) -> bool:
    """Returns whether a loss reads its targets, although they are not shaped like the outputs."""
    if math.prod(objective.outputs) == math.prod(inputs):
        return False
    outputs, targets = torch.full((TRIED, *objective.outputs), 0.5), torch.zeros(TRIED, *inputs)
    if isinstance(objective.function, Outputs):  # it picks among them
        return False
    with suppress(ConfigError), warnings.catch_warnings(action="ignore"):
        return not objective.value(outputs, targets).equal(objective.value(outputs, targets + 1))
    return True


def with_own_targets(model: Model, data: Dataset) -> Dataset:
    """Returns `data`, with the images as their own targets if they have no classes."""
    assert model.objective is not None
    if model.step or not len(data.images) or not _lacks_targets(data):
        return data
    shape = data.images.shape[1:]
    if math.prod(model.objective.outputs) == math.prod(shape):
        shape = model.objective.outputs
    elif _needs_other_targets(model.objective, shape):
        at, hint = f"data, with {model.place}", "give each class a subfolder"
        raise DataError(
            expected="labels or targets", got="images without classes", at=at, hint=hint
        )
    targets, tests = (to_float(one).reshape(-1, *shape) for one in (data.images, data.test_images))
    return replace(data, targets=targets, test_targets=tests)


def completed(model: Model, config: RunConfig) -> Model:
    """Completes a learner that noise could not try, with the first inputs among a run's arrays."""
    assert model.completion is not None
    held, (kind, _, path) = held_images(config), config.dataset.partition(":")
    site: object = None
    if held is not None:
        site = next(iter(held.sites.values()))
    elif config.data is not None or kind == FOLDER:
        site = Path(config.data or path).expanduser()
    elif kind == SITES:
        site = site_places(Path(path).expanduser())[0][1]
    if isinstance(site, Path):
        site = read_examples(site)
    inputs = torch.tensor(site.inputs[:AT_ONCE]) if isinstance(site, Examples) else None
    return model.completion.from_data(inputs)


class LossScoring(Scoring):
    """Scores a non-GAN network, such as a classifier, by its mean loss and its accuracy.

    The result reuses the fields for GANs: `fid` holds the loss, and `ms` the accuracy.
    """

    def score(self, vector_P: Tensor, node: str, shared: Reference | None = None) -> Scores:
        """Returns loss and accuracy on the node's own test examples, or else the common ones."""
        data = self.dataset
        is_common = node not in self.tests and not self.plan.model.outline
        key = vector_P.detach().cpu().numpy().tobytes() if is_common else None
        if key in self._latest:
            return self._latest[key]
        own = self.tests.get(node, np.arange(len(data.test_images)))
        chosen = stream(self._seed, EVERYONE, "scores").permutation(own)[: self._samples]
        scores = self._tested(vector_P, data.test_images[chosen], data.held_out_targets[chosen])
        if key is not None:
            self._latest.clear()
            self._latest[key] = scores
        return scores

    @cached_property
    def _latest(self) -> dict[bytes, Scores]:
        """The latest scores of a built-in network on the common test examples, by its weights.

        Under a coordinator, all nodes of a simulation hold the same network.
        """
        return {}

    def vote(self, vector_P: Tensor, voter: str) -> float:
        """Returns a network's loss on the training data of `voter`; infinity if it has diverged."""
        chosen = stream(self._seed, voter, "judgement").permutation(self.shards[voter])
        chosen, data = chosen[:JUDGED_IMAGES], self.dataset
        loss = self._tested(vector_P, data.images[chosen], data.training_targets[chosen]).fid
        return loss if math.isfinite(loss) else math.inf

    def merit(self, net: Net, vector_P: Tensor, own: Mapping[Net, Tensor], node: str) -> float:
        """Rates a network by 1 / its loss on the node's training data, so higher is better."""
        if net == "D":
            return 1.0
        loss = self.vote(vector_P, node)
        return 1 / loss if loss > 0 else math.inf

    @cached_property
    def real_scores(self) -> Scores:
        """A placeholder with NaN scores, since only GANs have a baseline from real images."""
        return Scores(math.nan, math.nan, min(self._samples, len(self.dataset.test_images)))

    @property
    def sums_bytes(self) -> int:
        return 0

    def gives_sums(self, node: str) -> bool:
        return False

    @cached_property
    def sampled_nodes(self) -> Sequence[str]:
        return ()

    def _tested(self, vector_P: Tensor, inputs: np.ndarray, targets: np.ndarray) -> Scores:
        model, count, loss, right = self.plan.model, len(inputs), 0.0, 0.0
        assert model.objective is not None
        if model.objective.classifies and (targets < 0).any():  # the loss ignores these examples
            inputs, targets = inputs[targets >= 0], targets[targets >= 0]
            if not (count := len(inputs)):
                return Scores(math.nan, math.nan, 0)
        views = model.generator.views(vector_P[None].to(self.device, copy=True))
        for start in range(0, count, AT_ONCE):
            x, wanted = (
                torch.from_numpy(part[start : start + AT_ONCE]).to(self.device)
                for part in (inputs, targets)
            )
            with torch.no_grad():
                x = as_inputs(x).view(1, -1, *model.image_shape)
                y = model.generator.apply(views, x, training=False)[0]
                if not y.isfinite().all():
                    return Scores(math.nan, math.nan, count)
                loss += float(model.objective.value(y, wanted)) * len(y)
            right += int((y.argmax(1) == wanted).sum()) if model.objective.classifies else math.nan
        return Scores(loss / count if math.isfinite(loss) else math.nan, right / count, count)
