"""Compares one kind of token in real and generated images, as Gaussians, for the second critic.

Each class has its own mean, and all share one covariance. A generated token is pulled toward where
the optimal transport between the two Gaussians sends it. That is the gradient of their Fréchet
distance, and with running Gaussians it needs no large batch.

Shape letters: B batch, K classes, T tokens of an image, M width of a token.
"""

from collections.abc import Sequence
from typing import ClassVar, Final

import torch
from torch import Tensor
from torch.nn import functional

from p2pgan.devices import matrix_power

_SHRINKAGE: Final = 0.1
"""The share of the mean variance that is added in every direction before whitening."""

_RIDGE: Final = 0.05
"""What is added in every direction of the whitened Gaussians, since few images fix them badly."""

_PLACES: Final = 1.0
"""The weight of the mean token at each place. One template could match all other statistics."""

_CLASSES, _APART = 4.0, 2.0
"""The weights of a further pull on the differences between the classes' means, and of a push that
widens them. The shared covariance alone would blur the classes."""

_WHOLE: Final = 0.5
"""The weight of a class token, against all patch tokens of a block."""

_MEMORY, LONG_MEMORY = 200, 800
"""The images that a running mean covers, if an image has many tokens for it, and if it has one."""

_PRIOR_IMAGES: Final = 4
"""A running mean begins as if so many images had shown no gap."""


class TokenMoments:
    """Sums the tokens of real images by class and place, and their products."""

    def __init__(self, classes: int) -> None:
        self._classes = classes
        self.counts_K = self.sums_KTM = self.products_MM = torch.zeros(())

    def add(self, tokens_BTM: Tensor, classes_B: Tensor) -> None:
        is_of_class_BK = functional.one_hot(classes_B, self._classes).float()
        self.counts_K = self.counts_K + is_of_class_BK.sum(0)
        self.sums_KTM = self.sums_KTM + torch.einsum("bk,btm->ktm", is_of_class_BK, tokens_BTM)
        self.products_MM = self.products_MM + len(tokens_BTM) * _mean_product(tokens_BTM)


class GaussianTransport:
    """Holds the real Gaussians, and how far those of the generated images are from them.

    Tokens are half whitened. In full, directions in which real images hardly vary would prevail.
    """

    STATE: ClassVar = {
        "counts": "_counts_2K",
        "gaps": "_gaps_KM",
        "place_gaps": "_place_gaps_KTM",
        "covariance": "_covariance_MM",
        "map": "_map_MM",
    }

    def __init__(self) -> None:
        self._counts_2K = torch.empty(0)
        """The images of each class that the gaps and the places' gaps cover."""
        self._gaps_KM = torch.empty(0)
        """The mean generated token of each class, minus the real one."""
        self._place_gaps_KTM = torch.empty(0)
        """The same for each place, without the gap of its class."""
        self._covariance_MM = torch.empty(0)
        self._map_MM = torch.empty(0)
        """Carries a generated token's offset from its mean to a real one's."""

    def aim(self, real: TokenMoments, *, is_new: bool) -> None:
        """Takes the real Gaussians. If it `is_new`, the generated ones begin equal to them."""
        shares_K = real.counts_K / real.counts_K.sum()
        means_KTM = real.sums_KTM / real.counts_K[:, None, None]
        means_KM, products_MM = means_KTM.mean(1), real.products_MM / real.counts_K.sum()
        self._center_M = shares_K @ means_KM
        total_MM = products_MM - torch.outer(self._center_M, self._center_M)
        within_MM = products_MM - means_KM.T @ (shares_K[:, None] * means_KM)
        identity_MM = torch.eye(len(total_MM), device=total_MM.device)
        half_MM = _power(total_MM + _SHRINKAGE * _variance(total_MM) * identity_MM, -0.25)
        self._whitening_MM = half_MM = half_MM / _variance(half_MM @ total_MM @ half_MM).sqrt()
        self._means_KTM = self.whitened(means_KTM)
        self._means_KM = self._means_KTM.mean(1)
        self._ridge_MM = _RIDGE * identity_MM
        within_MM = half_MM @ within_MM @ half_MM
        self._root_MM = _power(within_MM + self._ridge_MM, 0.5)
        if is_new:
            self._counts_2K = shares_K.new_zeros(2, len(shares_K))
            self._gaps_KM, self._place_gaps_KTM = map(torch.zeros_like, (means_KM, means_KTM))
            self._covariance_MM, self._map_MM = within_MM, identity_MM

    def whitened(self, tokens_BTM: Tensor) -> Tensor:
        return (tokens_BTM - self._center_M) @ self._whitening_MM

    def gradient(self, tokens_BTM: Tensor, classes_B: Tensor) -> Tensor:
        """Returns how far whitened tokens are from their goals, scaled so that all kinds count."""
        offsets_BTM = self._offsets(tokens_BTM, classes_B)
        between_KM = _CLASSES * (self._gaps_KM - self._gaps_KM.mean(0)) - _APART * self._means_KM
        misses_BTM = offsets_BTM - offsets_BTM @ self._map_MM
        misses_BTM += (self._gaps_KM + between_KM)[classes_B, None]
        misses_BTM += _PLACES * self._place_gaps_KTM[classes_B]
        places = tokens_BTM.shape[1]
        weight = _WHOLE if places == 1 else 1 / places
        return misses_BTM * (weight / (misses_BTM.square().mean() + 1e-12).sqrt())

    def follow(self, tokens_BTM: Tensor, classes_B: Tensor, seen: int) -> None:
        """Adds whitened tokens of generated images to the running Gaussians of `seen` images."""
        count, memory = len(tokens_BTM), LONG_MEMORY if tokens_BTM.shape[1] == 1 else _MEMORY
        is_of_class_BK = functional.one_hot(classes_B, len(self._gaps_KM)).float()
        for counts_K, span in zip(self._counts_2K, (memory, LONG_MEMORY), strict=True):
            counts_K.mul_((1 - 1 / span) ** count).add_(is_of_class_BK.sum(0))
        of_gaps_BK, of_places_BK = is_of_class_BK / (self._counts_2K[:, None] + _PRIOR_IMAGES)
        gaps_BTM = tokens_BTM - self._means_KTM[classes_B]
        gaps_BM = gaps_BTM.mean(1)
        self._gaps_KM += of_gaps_BK.T @ (gaps_BM - self._gaps_KM[classes_B])
        news_BTM = gaps_BTM - gaps_BM[:, None] - self._place_gaps_KTM[classes_B]
        self._place_gaps_KTM += torch.einsum("bk,btm->ktm", of_places_BK, news_BTM)
        covariance_MM = _mean_product(self._offsets(tokens_BTM, classes_B))
        self._covariance_MM.lerp_(covariance_MM, count / (count + min(seen, memory)))

    def tensors(self) -> list[Tensor]:
        return [one for one in vars(self).values() if isinstance(one, Tensor)]

    def _offsets(self, tokens_BTM: Tensor, classes_B: Tensor) -> Tensor:
        """Returns generated tokens minus the mean generated token of their class."""
        return tokens_BTM - (self._means_KM + self._gaps_KM)[classes_B, None]


def refresh(transports: Sequence[GaussianTransport]) -> None:
    """Computes the transports' maps again, from their running covariances."""
    roots_NMM = torch.stack([one._root_MM for one in transports])
    made_NMM = torch.stack([one._covariance_MM + one._ridge_MM for one in transports])
    maps_NMM = roots_NMM @ _power(roots_NMM @ made_NMM @ roots_NMM, -0.5) @ roots_NMM
    torch._foreach_copy_([one._map_MM for one in transports], [*maps_NMM])


def _mean_product(tokens_BTM: Tensor) -> Tensor:
    rows = tokens_BTM.flatten(0, 1)
    return rows.T @ rows / len(rows)


def _variance(covariance_MM: Tensor) -> Tensor:
    """Returns the mean variance, which is above 0 even for images that are all alike."""
    return covariance_MM.diagonal().mean().clamp(min=1e-4)


def _power(covariances: Tensor, exponent: float) -> Tensor:
    return matrix_power(covariances, exponent, floor=1e-6)
