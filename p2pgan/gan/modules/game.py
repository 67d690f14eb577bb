"""Implements autograd training steps for users' GANs that the explicit gradients do not cover."""

import zlib
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any, cast

import torch
from torch import Tensor
from torch.nn.functional import softplus

from p2pgan.gan.losses import Curve
from p2pgan.gan.modules.adapters import HOOKS, DiscriminatorAdapter, heads
from p2pgan.gan.modules.layer import ModuleLayer, recordable
from p2pgan.gan.modules.model import Model, Task
from p2pgan.gan.modules.state import copied, seeded, tensors_of
from p2pgan.gan.players import Player
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed, Game
from p2pgan.user_code import blamed


class Bound:
    """A PyTorch module whose parameters share memory with one node's weights in a `Player`.

    It lets autograd code train that node with the `Player`'s optimizer.
    """

    def __init__(self, player: Player) -> None:
        (layer,) = player.network.layers
        assert isinstance(layer, ModuleLayer)
        self.module = copied(layer.module).to(player.tensors[0].device)
        self._entries, self.place = layer.entries, layer.place
        self._tensors = tensors_of(self.module, layer.entries)
        self.trained = self._tensors[: layer.trained]
        self.bind(player)

    def bind(self, player: Player) -> None:
        """Shares the weights that `player` has loaded now, which is cheaper than a new module."""
        self._player = player
        for entry, own, row in zip(self._entries, self._tensors, player.tensors, strict=True):
            own.data = entry.for_module(recordable(row[0]))

    def descend(self, loss: Tensor) -> None:
        """Takes one step of the node's optimizer on `loss`."""
        self.step(torch.autograd.grad(loss, self.trained, materialize_grads=True))

    def step(self, gradients: Sequence[Tensor]) -> None:
        pairs = zip(self._entries, gradients, strict=False)
        with torch.inference_mode():
            self._player.step([entry.for_vector(g).contiguous()[None] for entry, g in pairs])
        for entry, own, row in zip(self._entries, self.trained, self._player.tensors, strict=False):
            if entry.is_channels_last:  # such a tensor is a copy, not a view
                own.data.copy_(row[0])

    def write_back(self) -> None:
        """Copies the module's buffers back into the node's weights; some are not shared."""
        own = tensors_of(self.module, self._entries)
        for entry, tensor, row in zip(self._entries, own, self._player.tensors, strict=True):
            if entry.slot.is_buffer:
                row[0].copy_(entry.for_vector(tensor))


@dataclass(frozen=True)
class ModuleGame:
    """Trains a user's GAN with autograd, one node at a time.

    It is used if the discriminator takes labels or returns several logits per image.
    """

    game: Game

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        del nodes
        with torch.inference_mode(False), torch.enable_grad():
            maker, judge = Bound(block.generator), Bound(block.critics.player)
            with blamed("the modules to train without an error", maker.place):
                losses = [self._iterate(block, feed, maker, judge) for _ in range(iterations)]
        maker.write_back()
        judge.write_back()
        return Losses.mean_of(losses)

    def _iterate(
        self, block: Block, feed: Feed, maker: Bound, judge: Bound
    ) -> tuple[Tensor, Tensor]:
        curves, loss_d = self.game.loss, torch.zeros(())

        def loss(curve: Curve, images: Tensor, labels: Tensor) -> Tensor:
            logits = cast(DiscriminatorAdapter, judge.module).logits(images, labels.clone())
            return torch.stack([curve.value(one).mean() for one in logits]).mean()

        for step in range(self.game.discriminator_steps + 1):
            latents = next(feed.latents)
            z_BZ, asked_B = latents.z_NBZ[0].clone(), latents.labels_NB[0]
            with seeded(zlib.crc32(z_BZ.numpy().tobytes())) if z_BZ.is_cpu else nullcontext():
                if step < self.game.discriminator_steps:
                    real = next(feed.real)
                    loss_d = loss(curves.real, real.images[0].clone(), real.labels_NB[0])
                    loss_d = loss_d + loss(curves.fake, maker.module(z_BZ).detach(), asked_B)
                    judge.descend(loss_d)
                else:
                    maker.descend(loss_g := loss(curves.fooling, maker.module(z_BZ), asked_B))
        with torch.inference_mode():
            block.generator.correct()
            block.critics.player.correct()
            block.generator.follow()
        return loss_d.detach(), loss_g.detach()


class PlainGan(Task):
    """Trains a non-saturating GAN with Adam on data other than images."""

    images = False

    def __init__(self, model: Model, latent: tuple[int, ...]) -> None:
        super().__init__()
        self.generator, self.discriminator = model.generator, model.discriminator
        self.latent, self.batch_size = latent, model.batch_size
        pair = self.generator, self.discriminator
        for network in pair:
            for name, hooks in getattr(network, HOOKS, {}).items():
                for hook in hooks:
                    network.get_parameter(name).register_hook(hook)  # type: ignore[no-untyped-call]
        self.adams = [
            torch.optim.Adam(one.parameters(), model.learning_rate, (0.5, 0.999)) for one in pair
        ]

    def sample(self, count: int) -> Tensor:
        device = next(self.parameters()).device
        samples: Tensor = heads(self.generator(torch.randn(count, *self.latent, device=device)))[0]
        return samples.float()

    def step(self, batch: Any) -> dict[str, Tensor]:
        real = heads(batch)[0].float()
        loss_d = self._loss(real, -1) + self._loss(self.sample(len(real)).detach(), 1)
        self._descend(self.adams[1], loss_d)
        self._descend(self.adams[0], loss_g := self._loss(self.sample(len(real)), -1))
        return {"loss_d": loss_d, "loss_g": loss_g}

    def evaluate(self, batch: Any) -> Tensor:
        """Returns the energy distance between samples and held-out examples."""
        real = heads(batch)[0].float().flatten(1)
        fake = self.sample(len(real)).flatten(1)
        within = (
            torch.cdist(one, one).sum() / max(1, len(one) * (len(one) - 1)) for one in (real, fake)
        )
        return 2 * torch.cdist(real, fake).mean() - sum(within)

    def _loss(self, examples: Tensor, sign: int) -> Tensor:
        logits = heads(self.discriminator(examples))
        return torch.stack([softplus(sign * one.float()).mean() for one in logits]).mean()

    @staticmethod
    def _descend(adam: torch.optim.Adam, loss: Tensor) -> None:
        adam.zero_grad()
        torch.autograd.backward(loss)
        adam.step()
