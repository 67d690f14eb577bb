"""MD-GAN's generator and discriminators, the same for simulators and daemons."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property, partial

import numpy as np
import torch
from torch import Tensor

from p2pgan.config.run import RunConfig
from p2pgan.gan.cohort import adam_of, game_of
from p2pgan.gan.judges import Opinion, Reminder, rule_of, together
from p2pgan.gan.latents import LatentSource
from p2pgan.gan.md_gan import Batches, Source, combined
from p2pgan.gan.model import Model, Network
from p2pgan.gan.models import model
from p2pgan.gan.players import Player
from p2pgan.gan.training_step import Critics, Game
from p2pgan.mixing.coordinator import batch_count, batches_of, first_places
from p2pgan.mixing.robust import aggregate, rule_for
from p2pgan.plan.batches import RealBatches
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.plan import for_classes
from p2pgan.seeds import EVERYONE, stream
from p2pgan.types import COORDINATOR


@dataclass(frozen=True)
class Parties:
    """Builds the one generator and the several discriminators of an MD-GAN run.

    Discriminators move between workers, so each is identified by an index from 0, its `slot`.
    """

    plan: LoadedPlan

    @property
    def config(self) -> RunConfig:
        return self.plan.config

    @property
    def discriminators(self) -> int:
        """The number of discriminators in the run."""
        return self.plan.round_nodes

    @property
    def batches(self) -> int:
        """The number of image batches that the generator makes per iteration (k in MD-GAN)."""
        if self.judge_together:
            return 2
        return batch_count(self.config.md.batches, self.discriminators, self.config.md.logarithm)

    def batches_of(self, slot: int) -> tuple[int, int]:
        """Returns the indices of the two generated batches that discriminator `slot` receives.

        It gives feedback on the first and trains on the second. Unless `judges.rule` is `mean`, all
        discriminators get the same two.
        """
        return (0, 1) if self.judge_together else batches_of(slot, self.batches)

    @property
    def own_batches(self) -> int:
        """The number of batches generated at a time for one discriminator in asynchronous runs."""
        return min(2, self.batches)

    @cached_property
    def kinds(self) -> tuple[Model, ...]:
        """The models that supply discriminator architectures: `md.models`, or the run's model.

        Discriminators cycle through them by index.
        """
        return tuple(for_classes(model(name), self.config) for name in self.config.md.models) or (
            self.plan.model,
        )

    def model(self, slot: int) -> Model:
        """Returns the model that supplies the architecture of discriminator number `slot`."""
        return self.kinds[slot % len(self.kinds)]

    def network(self, slot: int) -> Network:
        """Returns the architecture of discriminator number `slot`."""
        return self.model(slot).discriminator

    def draws(self) -> np.random.Generator:
        """Returns a new seeded RNG that decides which worker holds which discriminator."""
        return stream(self.config.seed, COORDINATOR, "moves")

    def lost(self, iterations: int) -> Sequence[str]:
        """Returns the workers that `coordinator.lose_every` has cost after so many iterations."""
        every, last = self.config.coordinator.lose_every, self.config.iterations - 1
        return self._doomed[: min(iterations, last) // every] if every else ()

    @cached_property
    def _doomed(self) -> list[str]:
        """All workers but one, in the order in which they are lost."""
        rng, living = stream(self.config.seed, EVERYONE, "faults"), list(self.plan.nodes)
        return [living.pop(int(rng.integers(len(living)))) for _ in self.plan.nodes[1:]]

    @property
    def batch_shape(self) -> tuple[int, int, int, int]:
        """The shape of a batch, `(B, C, H, W)`."""
        assert self.config.batch_size is not None
        return (self.config.batch_size, *self.plan.model.image_shape)

    def generator_row(self) -> Tensor:
        """Returns the generator's initial flat weights, as a matrix with one row.

        With `train.ema`, the row also holds a second copy as the moving average.
        """
        return self.plan.initial_rows(1)["G"]

    def source(self, row_1E: Tensor) -> Source:
        """Returns the coordinator's trainer, which generates batches and learns from feedback.

        `row_1E` holds the generator's weights, as `generator_row` returns them.
        """
        config = self.config.train
        player = Player(
            self.plan.model.generator,
            row_1E,
            adam_of(config, self.plan.model, "G"),
            config.ema,
        )
        player.load()
        latents = self.plan.latents([COORDINATOR])
        return Source(player, latents, self.batch_shape[0], self.config.md.staleness)

    def discriminator_row(self, slot: int) -> Tensor:
        """Returns the initial state of discriminator number `slot`, as a `(1, 3P)` matrix.

        The row holds its P flat weights, followed by zeros for Adam's two moments.
        """
        node = str(slot) if self.config.md.initial == "different" else EVERYONE
        rng = stream(self.config.seed, node, "discriminators")
        vector_P = self.network(slot).initial_vector(rng, self.config.train.init)
        if self.model(slot).name == self.plan.model.name:
            vector_P = self.plan.given_vectors.get("D", vector_P)
        row = torch.cat([vector_P, torch.zeros(2 * len(vector_P))])
        return row[None].to(self.plan.device)

    def critics(self, network: Network, rows_NE: Tensor) -> Critics:
        """Returns a trainer for several discriminators with the architecture `network`.

        `rows_NE` has one row of weights and Adam moments for each, as from `discriminator_row`.
        """
        player = Player(network, rows_NE, adam_of(self.config.train, self.plan.model, "D"))
        player.load()
        return Critics(self.game, player)

    def real(self, workers: Sequence[str]) -> RealBatches:
        """Returns a new source of batches of real images for each of `workers`."""
        return self.plan.batches(workers)

    def proportions(self, workers: Sequence[str]) -> LatentSource:
        """Returns each worker's seeded source of the random factors for a gradient penalty.

        The factors interpolate between real and generated images.
        """
        return self.plan.latents(workers)

    @property
    def game(self) -> Game:
        """The losses that the generator and the discriminators minimize."""
        return game_of(self.config.train, self.config.judges.generated_share)

    @property
    def judge_together(self) -> bool:
        """Whether all discriminators rate the same batch and also send their logits.

        That is so for every `judges.rule` but `mean`, since those rules combine the logits.
        """
        return self.config.judges.rule != "mean"

    def step(
        self,
        source: Source,
        sent: Mapping[int, Batches],
        feedback: Mapping[int, Opinion],
        reminder: Reminder | None = None,
    ) -> None:
        """Updates the generator with the discriminators' feedback.

        Asynchronous runs take one step per feedback, in order. Other runs take one combined step.

        Args:
            source: the generator's trainer.
            sent: the batches that each discriminator received, by its index.
            feedback: each discriminator's gradient with respect to those images, by its index.
            reminder: an optional loss term against forgetting what lost workers taught.
        """
        slots = list(feedback) if self.config.md.asynchronous else list(feedback)[:1]
        for slot in slots:
            if self.config.md.asynchronous:
                batches, gradient = (
                    source.again(sent[slot], 1),
                    feedback[slot].gradient[None].clone(),
                )
            else:
                batches, gradient = sent[slot], self.combined(feedback)
            if reminder is not None:
                gradient += reminder.gradient(batches.images, batches.z_KBZ)
            source.learn(batches, gradient)

    def combined(self, feedback: Mapping[int, Opinion]) -> Tensor:
        """Merges the discriminators' feedback into one gradient per generated batch.

        Args:
            feedback: each discriminator's gradient with respect to the images, by its index.
        Returns:
            A tensor `(K, B, C, H, W)`, for K batches of B images.
        """
        if self.judge_together:
            weights_J = torch.tensor([self._weight(slot) for slot in feedback])
            rule, loss = rule_of(self.config.judges), self.game.loss.fooling
            weights_J = weights_J.to(self.plan.device)
            judged = together(list(feedback.values()), weights_J, rule, loss)
            return torch.stack([judged, torch.zeros_like(judged)])
        judged_of = [self.batches_of(slot)[0] for slot in feedback]
        gradients = [opinion.gradient for opinion in feedback.values()]
        return combined(gradients, judged_of, self.batches, self._merge)

    def _weight(self, slot: int) -> float:
        """Returns how much the feedback of discriminator number `slot` counts.

        It is the image count of its worker, or 1 if discriminators move between workers.
        """
        if self.config.md.moves:
            return 1.0
        return float(len(self.plan.shards[self._first_places[slot]]))

    @cached_property
    def _first_places(self) -> Mapping[int, str]:
        return first_places(self.plan.nodes, self.discriminators, self.draws())

    @cached_property
    def _merge(self) -> Callable[[Tensor], Tensor] | None:
        rule = rule_for(self.config.robust, "G")
        return None if rule is None else partial(aggregate, rule)
