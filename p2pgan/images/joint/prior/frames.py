"""The *frame* of a cluster: how far its descriptions spread, in few values.

A frame holds the matrix logarithm of the covariance of the *tone*, which is the color and the
contrast. Without that covariance, colors would occur that no image has. Then follows the logarithm
of one variance for each other part of a description. Logarithms can be averaged, and stay valid
under any noise.

Shape letters: M images, D description, T tone, S scaled parts, F frame, G clusters.
"""

from collections.abc import Callable
from typing import Final

import torch
from torch import Tensor

from p2pgan.images.joint.networks import JointGenerator

_VARIANCE_FLOOR: Final = 0.003

_LOGARITHM_MAX: Final = 8.0

_SHARE_MAX, _SQUARE_MAX_MIN = 1 / 8, 4.0
"""The share of a variance that one patient may make up, unless that is within two deviations."""

_TRUSTED: Final = 8
"""The patients whose own spread is used. That of fewer is too small to measure their noise by."""


def mapped(symmetric: Tensor, function: Callable[[Tensor], Tensor]) -> Tensor:
    """Applies a function to the eigenvalues of symmetric matrices."""
    values, axes = torch.linalg.eigh(symmetric)
    result: Tensor = axes * function(values)[..., None, :] @ axes.mT
    return result


class Frames:
    """The frames of one generator's descriptions. All tensors are float64 on the CPU."""

    def __init__(self, generator: JointGenerator) -> None:
        columns, self.described = generator.columns, generator.described
        self.tones = columns["contrast"].stop
        self.tone, self.shape = slice(0, self.tones), columns["shape"]
        wide = [columns[name] for name in ("shape", "texture", "outline")]
        single = [slice(one, one + 1) for one in range(columns["objects"].start, self.described)]
        scaled = [one for one in (*wide, *single) if one.stop > one.start]
        self.parts = [self.tone, *scaled]
        """The columns of a description that share a covariance or a variance."""
        self.size = self.tones**2 + len(scaled)
        """The length of a frame."""
        self.free_values = self.tones * (self.tones + 1) // 2 + len(scaled)
        self._holds_SD = torch.zeros(len(scaled), self.described, dtype=torch.float64)
        for place, part in enumerate(scaled):
            self._holds_SD[place, part] = 1

    def fitted(self, values_MD: Tensor, shares_M: Tensor, patients: int) -> tuple[Tensor, Tensor]:
        """Returns the frame of a cluster, and its descriptions with their outliers drawn in."""
        most = max(_SQUARE_MAX_MIN, _SHARE_MAX * patients)
        for _ in range(3):
            mean_D = shares_M @ values_MD
            offsets_MD = values_MD - mean_D
            frame_F = self._frame(offsets_MD, shares_M, patients)
            squares_MD = (offsets_MD @ self.power(frame_F, -0.5)).square()
            excess_MD = self._means_of_parts(squares_MD) @ self._holds_SD / most
            excess_MD[:, self.tone] = squares_MD[:, self.tone].sum(1, True) / (most + self.tones)
            values_MD = mean_D + offsets_MD / excess_MD.clamp(min=1).sqrt()
        return frame_F, values_MD

    def _frame(self, offsets_MD: Tensor, shares_M: Tensor, patients: int) -> Tensor:
        covariance_DD = offsets_MD.T * shares_M @ offsets_MD * patients / max(1, patients - 1)
        usual_DD = torch.eye(self.described, dtype=torch.float64)
        covariance_DD = usual_DD.lerp(covariance_DD, min(1, (patients - 1) / (_TRUSTED - 1)))
        covariance_DD += _VARIANCE_FLOOR * usual_DD
        of_tone_TT = mapped(covariance_DD[self.tone, self.tone], torch.log)
        variances_S = self._means_of_parts(covariance_DD.diagonal())
        return torch.cat([of_tone_TT.flatten(), variances_S.log()])

    def _means_of_parts(self, values: Tensor) -> Tensor:
        return values @ self._holds_SD.T / self._holds_SD.sum(1)

    def errors(self, normals_F: Tensor) -> Tensor:
        """Turns independent normal numbers into the error of a frame from a single patient."""
        of_tone_TT = normals_F[: self.tones**2].view(self.tones, self.tones)
        # The variance of a wide part is a mean of several squares, and so varies less.
        gains_S = torch.where(self._holds_SD.sum(1) > 1, 0.5, 2.0).sqrt()
        symmetric_TT = (of_tone_TT + of_tone_TT.T) / 2**0.5
        return torch.cat([symmetric_TT.flatten(), gains_S * normals_F[self.tones**2 :]])

    def power(self, frames: Tensor, exponent: float) -> Tensor:
        """Returns a power `(..., D, D)` of the covariance that each frame `(..., F)` stands for."""

        def raised(logarithms: Tensor) -> Tensor:
            return (exponent * logarithms.clamp(-_LOGARITHM_MAX, _LOGARITHM_MAX)).exp()

        of_tone, scales = frames.tensor_split([self.tones**2], -1)
        matrices = torch.diag_embed(raised(scales) @ self._holds_SD)
        of_tone = of_tone.reshape(*frames.shape[:-1], self.tones, self.tones)
        matrices[..., self.tone, self.tone] = mapped(of_tone, raised)
        return matrices

    def normalized(self, covariance_DD: Tensor) -> Tensor:
        """Returns a covariance that is rescaled so that its own frame is the identity."""
        variances_S = self._means_of_parts(covariance_DD.diagonal())
        scaling_DD = (variances_S.rsqrt() @ self._holds_SD).diag()
        scaling_DD[self.tone, self.tone] = mapped(covariance_DD[self.tone, self.tone], torch.rsqrt)
        return scaling_DD @ covariance_DD @ scaling_DD
