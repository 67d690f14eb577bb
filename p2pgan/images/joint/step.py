"""The training step of the `joint-` models, whose generator and discriminator all sites average.

In each iteration the decoder reconstructs a batch of the site's images from their descriptions, and
the prior takes a step toward the site's clusters. The losses are those of its `Recipe`, except
in a short warm-up, which begins as a regression on pixels. Later the second critic joins them.

A decoder that only ever reconstructs a few hundred images turns the new descriptions of the prior
into blends of them. As a site trains on, more of its batch is therefore unpaired: such an image is
made from a drawn description, and need not have the layout of any real one.

Shape letters: B batch, H W image, P trained values of the generator, Z noise,
V values of the shared profile.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import ClassVar, Final, NamedTuple

import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.graphs import Graphs
from p2pgan.gan.hardware import arithmetic
from p2pgan.gan.losses import Loss
from p2pgan.gan.modules.game import Bound
from p2pgan.gan.modules.layer import recordable
from p2pgan.gan.modules.state import Entry
from p2pgan.gan.players import Player
from p2pgan.gan.serialisation import packed, restored, unpacked
from p2pgan.gan.size_table import WARM_UP, SizeTable
from p2pgan.gan.tasks import Losses
from p2pgan.gan.training_step import Block, Feed
from p2pgan.images.joint import critic, masks, rates, replay
from p2pgan.images.joint.descent import Decay, Descent
from p2pgan.images.joint.examples import DescribedImages, SiteExamples
from p2pgan.images.joint.lanes import Gradients, Lanes, lanes_on
from p2pgan.images.joint.losses import (
    WEIGHTS,
    distances,
    feature_distances,
    pixel_distance,
    relative_errors,
    template_loss,
    total,
)
from p2pgan.images.joint.momentum import SHARE_MAX, OuterMomentum, paired_share_max
from p2pgan.images.joint.networks import JointGenerator, Weights
from p2pgan.images.joint.prior.clusters import Clusters
from p2pgan.images.joint.prior.flow import Flow, normal, prior_loss
from p2pgan.images.joint.prior.sharing import ProfileShare
from p2pgan.images.joint.replay import ReplayBatch, Teacher, TrainingSites
from p2pgan.images.joint.site_table import SiteTable, Tenure
from p2pgan.images.joint.small_groups import SmallGroups
from p2pgan.images.joint.views import View

_PATIENCE_MIN, _PATIENCE_ROUNDS = 64, 8
"""The iterations, and the rounds, without news after which another site counts as silent."""

_UNPAIRED_FROM, _UNPAIRED_BY = 3072, 9216
"""The numbers of images that a site has trained on between which the unpaired share rises."""

_AMPLE_PATIENTS: Final = 200

_REGRESSION_STEPS: Final = 16
"""The iterations in which the warm-up regresses on pixels; a small site makes fewer. More would
learn the details of single images, and no texture would hide them yet."""

_WIDE_BATCH: Final = 16
"""From this size, the operations of one batch keep several cores busy, and need no lanes."""

_FLOW_POINTS: Final = 64


class _Drawn(NamedTuple):
    """The random inputs of one iteration."""

    real: DescribedImages
    masks_BHW: Tensor | None
    paired: int
    """How many images, from the first, are reconstructed from their own descriptions."""
    asked_BD: Tensor
    shown_BD: Tensor
    """The descriptions that the decoder gets, and those that the discriminator gets."""
    noise_BZ: Tensor
    view: View
    flow: Flow
    replayed: ReplayBatch | None
    is_regression: bool
    glance: critic.CriticImages | None


def _size_of(examples: SiteExamples) -> float:
    """Returns the share that a site has of an ample number of patients, at most 1."""
    return min(1, examples.patient_count / _AMPLE_PATIENTS)


def _paired(examples: SiteExamples, batch: int, steps: int) -> int:
    """Returns how many images of a batch are paired, at a site that has made so many steps.

    The decoder remembers the details of a patient whose images it reconstructs often. A small site
    therefore pairs fewer images, and sooner.
    """
    size = _size_of(examples)
    progress = (batch * steps / size - _UNPAIRED_FROM) / (_UNPAIRED_BY - _UNPAIRED_FROM)
    most = 1 - size * (1 - examples.recipe.unpaired_max)
    return max(1, batch - round(batch * most * min(1, max(0, progress))))


def _varied(
    generator: JointGenerator,
    clusters: Clusters,
    rng: np.random.Generator,
    real: DescribedImages,
    paired: int,
) -> tuple[Tensor, Tensor]:
    """Returns the descriptions of a batch for the decoder, and those for the discriminator.

    The first `paired` images keep their own. For the others, the decoder gets a new shape and
    texture from the image's cluster, and the discriminator gets that cluster's mean.
    """
    asked_BD, shown_BD = real.descriptions_BD.clone(), real.descriptions_BD.clone()
    if paired < len(real.images):
        means, draws = clusters.nearby(rng, asked_BD[paired:], real.labels_B[paired:])
        pattern = slice(generator.columns["shape"].start, generator.columns["objects"].stop)
        asked_BD[paired:, pattern], shown_BD[paired:] = draws[:, pattern], means
    return asked_BD, shown_BD


class _Learner:
    """What one site keeps between the iterations, apart from the networks."""

    STATE: ClassVar = {
        "descent": "descent",
        "drift": "drift_P",
        "momentum": "momentum",
        "kept": "kept",
        "attendance": "attendance",
        "tenure": "tenure",
        "critic": "critic",
    }

    def __init__(self, examples: SiteExamples, slot: int, descent: Descent, period: int) -> None:
        self.examples, self.slot, self.descent = examples, slot, descent
        self.period = period
        """The length of the site's current round."""
        self.small = SmallGroups(examples, slot)
        self.sharing: ProfileShare | None = None
        self.taught: Clusters | None = None
        """The Gaussians that the prior learns in the next iterations."""
        self.tenure = Tenure()
        self.critic = critic.Critic()
        self.drift_P = torch.zeros_like(descent.change_P)
        """The sum of the site's steps in this round."""
        self.momentum = OuterMomentum()
        self.kept: list[Tensor] = []
        """The generator at the time when a site last fell silent."""
        self.attendance = TrainingSites(max(_PATIENCE_MIN, _PATIENCE_ROUNDS * period))
        self.replays: list[ReplayBatch] = []
        self.graphs = Graphs()
        self.began = 0
        """A step at which a round has begun."""


@dataclass(kw_only=True)
class JointTask:
    """Trains the `joint-` models with autograd, one node at a time."""

    nodes: Sequence[str]
    examples: Sequence[SiteExamples]
    generator: JointGenerator
    """The generator's layout and arithmetic. Its own weights are not used."""
    entries: Sequence[Entry]
    """How its trained tensors are stored."""
    table: SizeTable
    loss: Loss
    rate: float
    batch: int
    period: int
    """The iterations between two exchanges of the generator."""
    precision: str
    dino: Callable[[], critic.Network] | None
    """Loads the second critic's network, unless the model trains without it."""
    has_pairs: bool = False
    """Whether the sites merge fresh networks in pairs."""
    inherited: SiteTable | None = None
    """The site table that the run has begun with, if it continues an earlier generator."""

    def __post_init__(self) -> None:
        self._heads: Bound | None = None
        self._learners = [
            _Learner(own, self.table.slot(node), Descent(self.entries, own.device), self.period)
            for node, own in zip(self.nodes, self.examples, strict=True)
        ]
        self._earlier_steps = self.inherited.iterations() if self.inherited else 0
        clocks = self.inherited.clocks() if self.inherited else {}
        for learner in self._learners:
            learner.tenure.began = -round(clocks.get(learner.slot, 0))

    def remember(self, node: int) -> bytes:
        """Returns the state of a node's optimizers and of its replay."""
        return packed(self._learners[node])

    def recall(self, node: int, state: bytes) -> None:
        """Restores a node from the result of `remember`."""
        if state:
            learner = self._learners[node]
            saved = unpacked(state, learner.drift_P.device)
            # These begin afresh if the state has none.
            learner.momentum, learner.critic = OuterMomentum(), critic.Critic()
            restored(learner, saved)

    def skip_early_steps(self) -> None:
        """Skips the optimizer's first steps, which cost a third more than later ones."""
        for learner in self._learners:
            learner.descent.steps = WARM_UP

    def try_critic(self) -> None:
        """Lets the second critic pull from the next iteration on, in a trial."""
        for learner in self._learners:
            learner.critic = critic.Critic(is_trial=True)

    def align(self, node: int, played: int, length: int | None = None) -> None:
        """Makes a node's rounds end at its exchanges, of which the last was `played` steps ago."""
        learner = self._learners[node]
        if length is not None:
            learner.began, learner.period = learner.descent.steps - played, length
            learner.attendance.patience = max(_PATIENCE_MIN, _PATIENCE_ROUNDS * length)
        elif self._played(learner) != played:
            learner.began = learner.descent.steps - played
            learner.drift_P.zero_()
            learner.momentum = OuterMomentum()

    def train(self, block: Block, feed: Feed, nodes: Sequence[int], iterations: int) -> Losses:
        (index,) = nodes
        learner, player = self._learners[index], block.generator
        table = self._table(player).on_cpu()
        if self.table.is_trusting:  # a robust rule keeps the rows whole (`SizeTable.guarded`)
            table.restore()
        self.table.write(table.counts_KS1, self.nodes[index], learner.small.whole.sizes_K1)
        learner.small.announce(table.sizes_KS1[..., 0])
        learner.small.announce_labels(table.label_shares_SL)
        examples = learner.small.admitted(table.sizes_KS1[..., 0], table.label_shares_SL)
        if examples is None:
            table.enter(learner.slot)
            self._table(player).assign(table)
            return self._wait(learner, block, feed, iterations)
        if examples is not learner.examples:
            learner.examples, learner.taught, learner.graphs = examples, None, Graphs()
        with (
            torch.inference_mode(False),
            torch.enable_grad(),
            lanes_on(examples.device, iterations if self.batch < _WIDE_BATCH else 1) as lanes,
        ):
            class_means = learner.small.whole.class_means
            with torch.inference_mode():
                learner.tenure.note(table, learner.slot, class_means, learner.descent.steps)
            networks = player, self._trained(player), self._judge(block)
            losses: list[tuple[Tensor, Tensor]] = []
            while left := iterations - len(losses):
                played = self._played(learner)
                ends = (one - played % one for one in (learner.period, replay.PLANNED))
                count = min(left, lanes.width, *ends)
                losses += self._iterate(learner, networks, table, feed, lanes, count)
                with torch.inference_mode():
                    block.critics.player.correct()
        return Losses.mean_of(losses)

    def _wait(self, learner: _Learner, block: Block, feed: Feed, iterations: int) -> Losses:
        """Computes gradients and discards them, for a site that may train on nothing yet.

        The site thus keeps the others' pace. Otherwise it would use up its iterations before it has
        heard of them, and a trial would find that an iteration takes no time.
        """
        with torch.inference_mode(False), torch.enable_grad():
            learner.examples, learner.graphs = learner.small.whole, Graphs()
            learner.taught = learner.examples.clusters
            tensors, judge = self._trained(block.generator), self._judge(block)
            for _ in range(iterations):
                drawn = self._drawn(learner, _rng_from(feed), is_regression=False)
                self._gradients(learner, tensors, judge, drawn)
        learner.taught, nothing = None, learner.drift_P.new_zeros(())
        return Losses.mean_of([(nothing, nothing)])

    def _table(self, player: Player) -> SiteTable:
        return SiteTable(*(tensor[0] for tensor in player.tensors[len(self.entries) :]))

    def _judge(self, block: Block) -> Bound:
        self._heads = self._heads or Bound(block.critics.player)
        self._heads.bind(block.critics.player)
        return self._heads

    def _trained(self, player: Player) -> list[Tensor]:
        return [recordable(one[0]).requires_grad_() for one in player.tensors[: len(self.entries)]]

    def _played(self, learner: _Learner) -> int:
        """Returns the iterations of this round so far. No replay outlasts it, so none is saved."""
        return (learner.descent.steps - learner.began) % learner.period

    def _iterate(
        self,
        learner: _Learner,
        networks: tuple[Player, Sequence[Tensor], Bound],
        table: SiteTable,
        feed: Feed,
        lanes: Lanes,
        count: int,
    ) -> list[tuple[Tensor, Tensor]]:
        """Runs `count` iterations at once, and returns both networks' losses in each.

        All their gradients are computed at the same weights, and then applied in turn.
        """
        (player, tensors, judge), descent = networks, learner.descent
        rngs = [_rng_from(feed) for _ in range(count)]
        is_warming_up = table.iterations() < WARM_UP
        regression_steps = _REGRESSION_STEPS * _size_of(learner.examples)
        is_regression = is_warming_up and table.iterations() < regression_steps
        if self._played(learner) % replay.PLANNED == 0 or not learner.replays:
            self._attend(learner, player, table)
            if not self._played(learner):
                self._outer_step(learner, tensors, table)
            learner.replays = self._replays(learner, tensors, table, rngs[0])
        if learner.taught is None or self._played(learner) % replay.PLANNED == 0:
            learner.taught = self._shared_clusters(learner, judge.module.get_buffer("profile"))
        is_ripe = not is_warming_up and critic.is_ripe(table.iterations(), self.batch)
        # A mean with a younger generator lowers the iterations again.
        if self.dino and (is_ripe or learner.critic.has_begun):
            learner.critic.study(learner.examples, self.dino(), count * self.batch)
        draws = [self._drawn(learner, rng, is_regression=is_regression) for rng in rngs]
        gradients_of = partial(self._gradients, learner, tensors, judge)
        state = [*tensors, *judge.trained, *learner.critic.tensors()]
        found = lanes.run([partial(learner.graphs.run, gradients_of, one, state) for one in draws])
        has_decay = learner.examples.recipe.has_decay
        decay = Decay(learner.examples.softness, is_warming_up) if has_decay else None
        for gradients in found:
            if gradients.of_judge:
                judge.step(gradients.of_judge)
            if gradients.sighting:
                learner.critic.note(gradients.sighting)
            factor = self._factor(learner)
            descent.step(tensors, gradients.of_generator, self.rate, lanes, factor, decay)
            learner.drift_P += descent.change_P
            with torch.inference_mode():
                table.sign(learner.slot, descent.steps, learner.tenure.began)
                self._table(player).assign(table)
                player.correct()
                player.follow()
        return [(gradients.loss_d.clone(), gradients.loss_g.clone()) for gradients in found]

    def _shared_clusters(self, learner: _Learner, shared_V: Tensor) -> Clusters:
        """Returns the Gaussians to teach next. A round begins with the site's contribution."""
        examples = learner.examples
        if learner.sharing is None or learner.sharing.own is not examples.profile:
            learner.sharing = ProfileShare(examples.profile, learner.slot, examples.frames)
        if not self._played(learner):
            learner.sharing.contribute(shared_V)
        profile = learner.sharing.combined(shared_V)
        return examples.clusters if profile is examples.profile else examples.clusters_of(profile)

    def _factor(self, learner: _Learner) -> Callable[[str], float]:
        stands_for = rates.shortfall(learner.period, self.period)
        return partial(rates.factor, softness=learner.examples.softness, stands_for=stands_for)

    def _attend(self, learner: _Learner, player: Player, table: SiteTable) -> None:
        """Notes which other sites are training, and keeps the generator when one falls silent."""
        clocks = {slot: clock for slot, clock in table.clocks().items() if slot != learner.slot}
        # A robust rule lets no single site's clock through.
        if self.table.is_trusting and learner.attendance.note(clocks, learner.descent.steps):
            means = player.means[: len(self.entries)]
            learner.kept = [recordable(one[0]).clone() for one in means]

    def _training(self, learner: _Learner, table: SiteTable) -> list[int]:
        """Returns the slots of the other sites that are training."""
        return sorted(table.clocks().keys() - {learner.slot, *learner.attendance.silent})

    def _outer_step(self, learner: _Learner, tensors: Sequence[Tensor], table: SiteTable) -> None:
        """Begins a round, with an outer step if other sites are training too."""
        if others := self._training(learner, table):
            weights_P = torch.cat([one.detach().flatten() for one in tensors])
            sites, period = 1 + len(others), learner.period
            most = paired_share_max(sites, period) if self.has_pairs else SHARE_MAX
            step_P = learner.momentum.outer_step(weights_P, learner.drift_P, sites, period, most)
            learner.descent.add(tensors, step_P)
        else:
            learner.momentum = OuterMomentum()
        learner.drift_P.zero_()

    def _replays(
        self,
        learner: _Learner,
        tensors: Sequence[Tensor],
        table: SiteTable,
        rng: np.random.Generator,
    ) -> list[ReplayBatch]:
        """Prepares the replay of the next iterations, which all other sites share evenly."""
        descent, training = learner.descent, self._training(learner, table)
        silent, planned = learner.attendance.silent, min(learner.period, replay.PLANNED)
        of_silent = int(rng.binomial(planned, len(silent) / max(1, len(silent) + len(training))))
        sizes_KS, replays = recordable(table.sizes_KS1)[..., 0], []
        if of_silent:
            # A site that fell silent in its warm-up has taught blurs, which must not last.
            are_blurs = all(table.clocks()[slot] < WARM_UP for slot in silent)
            known = learner.examples.clusters if are_blurs else None
            teacher = Teacher(descent.named(learner.kept), silent, known)
            replays += replay.batches(self.generator, teacher, sizes_KS, of_silent, rng)
        if training and of_silent < planned:
            drifts = descent.views(learner.drift_P)
            agreed = [one.detach() - drift for one, drift in zip(tensors, drifts, strict=True)]
            teacher = Teacher(descent.named(agreed), training, learner.examples.clusters)
            replays += replay.batches(self.generator, teacher, sizes_KS, planned - of_silent, rng)
        return replays

    def _drawn(self, learner: _Learner, rng: np.random.Generator, *, is_regression: bool) -> _Drawn:
        examples = learner.examples
        indices = examples.drawn(rng, self.batch)
        real, masks_BHW = examples.batch(indices)
        noise_BZ = normal(rng, self.batch, self.generator.NOISE, like=real.images)
        assert learner.taught is not None
        labels, points, times, velocities = learner.taught.flow(rng, _FLOW_POINTS)
        codes = self.generator.codes(labels, learner.small.slots(labels))
        replayed = learner.replays.pop() if learner.replays else None
        if not is_regression:
            _ = examples.scales, examples.softness  # computed here, before the lanes need them
        flow = Flow(points, times, codes, velocities)
        paired = _paired(examples, self.batch, self._earlier_steps + learner.descent.steps)
        asked_BD, shown_BD = _varied(self.generator, learner.taught, rng, real, paired)
        view = examples.drawn_view(rng)
        inputs = paired, asked_BD, shown_BD, noise_BZ
        glance = learner.critic.glance(rng, examples.labels[indices])
        return _Drawn(real, masks_BHW, *inputs, view, flow, replayed, is_regression, glance)

    def _gradients(
        self, learner: _Learner, tensors: Sequence[Tensor], judge: Bound, drawn: _Drawn
    ) -> Gradients:
        examples, weights, real = learner.examples, learner.descent.named(tensors), drawn.real
        painted, losses = self._made(examples, weights, drawn)
        images, logits = painted.tensor_split([self.generator.channels], 1)
        losses["prior"] = self._prior_loss(weights, drawn)
        if drawn.is_regression:
            losses["pixels"] = relative_errors(real.images, images).abs().mean()
            return Gradients(
                images.new_zeros(()), (), *descended(losses, tensors, examples.recipe.weights)
            )
        sighting = None
        if drawn.glance:
            images, sighting = learner.critic.attached(images, drawn.glance)
        fake = real._replace(images=images)
        sights = [examples.sight(one, drawn.view) for one in (real, fake)]
        of_real, of_fake = map(examples.whitened, sights)
        paired = drawn.paired
        wanted, made = examples.look(real, of_real), examples.look(fake, of_fake)
        misses = distances(wanted.paired(paired), made.paired(paired), examples.scales)
        misses["pixels"] = pixel_distance(real.images[:paired], images[:paired])
        losses |= {name: miss * (paired / self.batch) for name, miss in misses.items()}
        losses |= feature_distances(of_real, of_fake, paired)
        real, fake = (one._replace(descriptions_BD=drawn.shown_BD) for one in (real, fake))
        features, of_segmenters = [of_real, of_fake], []
        with arithmetic(self.precision, images.device):
            if drawn.masks_BHW is not None:
                segmenting, real_views = masks.segmented(judge.module, sights[0], drawn.masks_BHW)
                of_segmenters.append(segmenting)
                if examples.recipe.judges_masks:
                    views = real_views, masks.generated_views(logits, sights[1])
                    show = partial(masks.with_masks, self.generator, view=drawn.view)
                    features = [*map(show, features, views, strict=True)]
            seen = zip((real, fake), features, strict=True)
            loss_d, losses["fooling"] = judged(self.generator, judge, self.loss, *seen)
            if drawn.masks_BHW is not None:
                has_layouts = len(examples.layouts) == self.generator.mask_labels
                painted_BHW = drawn.masks_BHW[: paired if has_layouts else 0]
                fitting_BHW = masks.wanted_masks(judge.module, sights[1], painted_BHW)
                losses["masks"] = masks.misfit(logits, fitting_BHW)
        of_judge = torch.autograd.grad([loss_d, *of_segmenters], judge.trained, retain_graph=True)
        loss_g, of_generator = descended(losses, tensors, examples.recipe.weights)
        return Gradients(loss_d.detach(), of_judge, loss_g, of_generator, sighting)

    def _made(
        self, examples: SiteExamples, weights: Weights, drawn: _Drawn
    ) -> tuple[Tensor, dict[str, Tensor]]:
        """Returns the batch's images with the logits of any masks, and the decoder's losses."""
        inputs: Sequence[Tensor] = drawn.noise_BZ, drawn.asked_BD, drawn.real.labels_B
        replayed = drawn.replayed if drawn.replayed and len(drawn.replayed.images) else None
        if replayed is not None:
            inputs = [torch.cat(pair) for pair in zip(inputs, replayed[:3], strict=True)]
        noise, asked, labels = inputs
        known = None if drawn.masks_BHW is None else drawn.masks_BHW[: drawn.paired]
        with arithmetic(self.precision, drawn.noise_BZ.device):
            images, mirrored_B, stages = self.generator.painted(
                weights, noise, asked, labels, known
            )
        losses = {"mirroring": mirrored_B[: self.batch].mean()}
        if "template" in examples.recipe.weights and not drawn.is_regression:
            # Rigid shapes do share a template.
            own = [maps[: self.batch] for maps in stages]
            losses["template"] = examples.softness * template_loss(own)
        if replayed is None:
            return images, losses
        images, made = images.tensor_split([self.batch])
        return images, losses | {"replay": replayed.loss(self.generator, made)}

    def _prior_loss(self, weights: Weights, drawn: _Drawn) -> Tensor:
        flows = [drawn.flow] if drawn.replayed is None else [drawn.flow, drawn.replayed.flow]
        joined = Flow._make(map(torch.cat, zip(*flows, strict=True)))
        return prior_loss(self.generator, weights, joined)


def judged(
    generator: JointGenerator,
    judge: Bound,
    loss: Loss,
    real: tuple[DescribedImages, Sequence[Tensor]],
    fake: tuple[DescribedImages, Sequence[Tensor]],
) -> tuple[Tensor, Tensor]:
    """Returns the heads' loss and the generator's, for two batches with their features.

    Both come from one pass, so the first gradient that is taken must retain the graph.
    """
    batches, (of_real, of_fake) = (real[0], fake[0]), (real[1], fake[1])
    codes = [torch.cat([one.descriptions_BD, generator.code(one.labels_B)], 1) for one in batches]
    features = [torch.cat(pair) for pair in zip(of_real, of_fake, strict=True)]
    logits = [each.chunk(2) for each in judge.module(features, torch.cat(codes))]
    on_real, on_fake = zip(*logits, strict=True)
    return total(loss.real, on_real) + total(loss.fake, on_fake), total(loss.fooling, on_fake)


def descended(
    losses: dict[str, Tensor], tensors: Sequence[Tensor], weights: Mapping[str, float] = WEIGHTS
) -> tuple[Tensor, Sequence[Tensor]]:
    """Returns the weighted sum of the generator's losses, and its gradients."""
    loss = torch.stack([weights[name] * value for name, value in losses.items()]).sum()
    return loss.detach(), torch.autograd.grad(loss, tensors, materialize_grads=True)


def _rng_from(feed: Feed) -> np.random.Generator:
    """Returns a random generator that is seeded by the feed's next numbers."""
    uniforms = next(feed.host_proportions or feed.proportions)[0]
    return np.random.default_rng((uniforms * 2**24).long().tolist())
