"""The training of one `joint-` site as a plain loop, which `docs/methods/generator.md` describes.

It shares with the product only pieces that have tests of their own: the networks, the profile and
its sharing, the frozen features, the distances, the losses on masks and Shampoo. Every constant is
written out again on purpose. Random numbers are drawn in the product's order, so that both make the
same batches.
"""

import itertools
import math
from copy import deepcopy
from dataclasses import dataclass

import numpy as np
import scipy.linalg
import torch
from torch.nn.functional import adaptive_avg_pool2d, one_hot, relu

from p2pgan.images.joint.losses import distances, feature_distances, pixel_distance, relative_errors
from p2pgan.images.joint.masks import fitting_masks, misfit, segmenting_loss
from p2pgan.images.joint.prior.sharing import ProfileShare
from p2pgan.images.joint.shampoo import Shampoo, step_all
from p2pgan.images.joint.views import View

RATE = 0.002
WEIGHTS = {"fooling": 3, "pixels": 20, "layout": 10, "features": 10, "content": 5, "variety": 20}
WEIGHTS |= {"spread": 10, "roughness": 5, "spectrum": 5, "replay": 20, "prior": 1, "masks": 10}
WEIGHTS |= {"mirroring": 2000}
MASK_WEIGHTS = WEIGHTS | {"fooling": 5, "roughness": 1, "spectrum": 1, "template": 5}

NUDGE = 0.01
"""This is added to replayed images, in the product too. At the start of a round these equal their
teacher's but for rounding, which would otherwise decide the sign of their gradient."""


@dataclass
class Row:
    """What the site table says of one site."""

    clock: int
    sizes: list[float]


class Site:
    """One site's networks and optimizers. The caller averages the networks between its rounds."""

    def __init__(self, generator, heads, examples, slot, numbers, config, lanes=1):
        self.generator, self.heads, self.examples = generator, heads, examples
        self.slot, self.numbers, self.config, self.lanes = slot, numbers, config, lanes
        self.weights = dict(generator.requires_grad_().weights.items())
        self.average, self.followed = snapshot(self.weights), 0
        self.head_squares = [torch.zeros_like(one) for one in heads.requires_grad_().parameters()]
        self.head_steps = 0
        self.change = {name: torch.zeros_like(one) for name, one in self.weights.items()}
        self.shampoo = {name: Shampoo(one) for name, one in self.change.items() if one.ndim > 1}
        self.squares, self.drift = deepcopy(self.change), deepcopy(self.change)
        self.steps, self.age, self.table = 0, 0, {}
        self.heard, self.silent, self.training, self.kept = {}, [], [], None
        self.sharing = ProfileShare(examples.profile, slot, examples.frames)
        self.last_round, self.has_masks = None, examples.masks is not None

    def round(self, length):
        """Trains for `length` iterations, and returns the mean losses of both networks."""
        counts = np.bincount(self.examples.labels[self.examples.shard], minlength=2)
        sizes = [2 ** (round(4 * math.log2(one)) / 4) if one else 0 for one in counts]
        losses = []
        for played in range(0, length, self.lanes):
            rngs = [self.next_rng() for _ in range(min(self.lanes, length - played))]
            if played % 8 == 0:
                self.attend()
                if played == 0:
                    self.outer_step(length)
                    self.sharing.contribute(self.heads.profile)
                self.clusters = self.examples.clusters_of(self.sharing.combined(self.heads.profile))
                replays = self.replays(rngs[0], min(length, 8))
            found = [self.gradients(rng, replays.pop() if replays else None) for rng in rngs]
            for loss_d, of_heads, loss_g, of_generator in found:
                if of_heads:
                    self.descend_heads(of_heads)
                self.descend(of_generator, length)
                self.age = max(self.age + 1, self.steps)
                self.table[self.slot] = Row(self.steps, sizes)
                losses.append((loss_d, loss_g))
        return np.mean(losses, 0).tolist()

    def next_rng(self):
        seeds = self.numbers.random(self.config.batch_size, "f") * 2**24
        return np.random.default_rng(seeds.astype(int).tolist())

    def attend(self):
        """A site is silent once its clock has stood for 64 iterations, or for eight rounds."""
        others = sorted(self.table.keys() - {self.slot})
        for slot in others:
            if self.heard.get(slot, (None,))[0] != self.table[slot].clock:
                self.heard[slot] = self.table[slot].clock, self.steps
        patience = max(64, 8 * self.config.exchange_every)
        silent = [slot for slot in others if self.steps - self.heard[slot][1] >= patience]
        if {*silent} - {*self.silent}:
            self.kept = snapshot(self.average)
        self.silent, self.training = silent, [slot for slot in others if slot not in silent]

    @torch.no_grad()
    def outer_step(self, length):
        """Moves the generator on in the direction of the last rounds (Nesterov momentum)."""
        sites, own_steps, most = 1 + len(self.training), flat(self.drift), 0.65
        if self.config.exchange.draw == "pairs":
            most += 0.15 * np.clip(math.log(sites / 4, 4), 0, 1) * min(1, 4 / length)
        velocity = torch.zeros_like(own_steps)
        if self.last_round and sites > 1:
            start, velocity, outer, last_length = self.last_round
            merge = flat(self.weights) - start - own_steps
            velocity = (velocity + outer + own_steps + merge / 2) / 2
            velocity *= min(1, own_steps.norm() / (most * velocity.norm()))
            velocity *= min(1, length / last_length)
        outer = min(most, 1 - 1 / sites) * min(1, 16 / length) * velocity
        pieces = outer.split([one.numel() for one in self.weights.values()])
        for (name, weight), piece in zip(self.weights.items(), pieces, strict=True):
            weight += piece.view(weight.shape)
            self.drift[name].zero_()
        self.last_round = (flat(self.weights), velocity, outer, length) if sites > 1 else None

    def replays(self, rng, count):
        """Every other site gets as much replay. Its teacher depends on whether it is silent."""
        others = len(self.silent) + len(self.training)
        of_silent, planned = rng.binomial(count, len(self.silent) / max(1, others)), []
        if of_silent:
            are_blurs = all(self.table[slot].clock < 64 for slot in self.silent)
            planned += self.taught(rng, self.kept, self.silent, of_silent, only_foreign=are_blurs)
        if self.training and of_silent < count:
            at_start = {name: one - self.drift[name] for name, one in self.weights.items()}
            planned += self.taught(rng, at_start, self.training, count - of_silent, True)
        return planned

    @torch.no_grad()
    def taught(self, rng, teacher, slots, count, only_foreign):
        """For each of `count` iterations: 16 points of the teacher's flow, and up to two images."""
        net, roots = self.generator, np.sqrt([self.table[slot].sizes for slot in slots]).T
        chances = (roots / roots.sum(0) / len(slots)).ravel()
        labels, places = np.divmod(rng.choice(len(chances), 16 * count, p=chances), len(slots))
        labels, slots = torch.tensor(labels), torch.tensor(slots)[places]
        starts, others, errors = normal(rng, 3, 16 * count, net.described)
        asked, codes = net.draw(teacher, starts, labels, slots), net.codes(labels, slots)
        times, noise = normal(rng, 16 * count, 1).sigmoid(), normal(rng, 16 * count, 64)
        points = (1 - times) * others + times * asked
        flow = points, times, codes, net.velocity(teacher, points, times, codes) + errors / 2
        is_foreign, planned = self.examples.clusters.are_foreign(asked, labels), []
        for first in range(0, 16 * count, 16):
            shown = [row for row in (first, first + 1) if is_foreign[row] or not only_foreign]
            inputs = noise[shown], asked[shown], labels[shown]
            images = net.decode(teacher, *inputs, with_masks=True) if shown else None
            planned.append(([one[first : first + 16] for one in flow], inputs, images))
        return planned

    def gradients(self, rng, replay):
        """Returns the loss of the heads with its gradients, and then those of the generator."""
        net, weights, examples = self.generator, self.weights, self.examples
        batch, losses = self.config.batch_size, {}
        (real, masks), noise = examples.batch(examples.drawn(rng, batch)), normal(rng, batch, 64)

        # The prior learns the flow to the site's Gaussians, and keeps that of the other sites.
        labels, points, times, wanted = self.clusters.flow(rng, 64)
        flow = points, times, net.codes(labels, torch.full_like(labels, self.slot)), wanted
        if replay:
            flow = [torch.cat(pair) for pair in zip(flow, replay[0], strict=True)]
        points, times, codes, wanted = flow
        misses = net.centers(weights, codes) - (points + (1 - times) * wanted)
        errors = (net.velocity(weights, points, times, codes) - wanted).square()
        tones = net.channels + 1
        losses["prior"] = torch.cat([30 * errors[:, :tones], errors[:, tones:]], 1).mean()
        losses["prior"] = losses["prior"] + misses.square().sum(1).mean() / 64

        # An unpaired image keeps its color, contrast and margin, and gets a drawn pattern.
        size = min(1, len(set(examples.patients)) / 200)
        rise = np.clip((batch * self.steps / size - 3072) / (9216 - 3072), 0, 1)
        paired = max(
            1, batch - round(batch * rise * (1 - size * (0.6 if self.has_masks else 1 / 3)))
        )
        asked, shown = real.descriptions_BD.clone(), real.descriptions_BD.clone()
        if paired < batch:
            means, draws = self.clusters.nearby(rng, asked[paired:], real.labels_B[paired:])
            shown[paired:] = means
            asked[paired:, net.channels + 1 : -1] = draws[:, net.channels + 1 : -1]
        known = None if masks is None else masks[:paired]
        painted, mirrored, stages = net.painted(weights, noise, asked, real.labels_B, known)
        losses["mirroring"] = mirrored.mean()
        fake, logits = real._replace(images=painted[:, :1]), painted[:, 1:]
        uniforms = rng.random(6, "f").tolist()
        uniforms[0] = max(0, 2 * uniforms[0] - 1)  # half of the batches are not zoomed
        orientation = int(rng.choice([0, 0, *range(4 if self.has_masks else 8)]))
        view = View.of(net.side, uniforms, orientation, examples.device)

        if replay and replay[2] is not None:
            _, inputs, wanted = replay
            made = nudged(net.decode(weights, *inputs, with_masks=True))
            errors = (made[:, :1] - wanted[:, :1]).abs() * 0.45 / net.tone(inputs[1])[1]
            moved = (made[:, 1:].softmax(1) - wanted[:, 1:].softmax(1)).abs().sum(1, True) / 2
            losses["replay"] = (errors + moved).mean((1, 2, 3)).sum() / 2

        loss_d, of_heads = torch.zeros(()), ()
        if self.age < 16 * size:
            losses["pixels"] = relative_errors(real.images, fake.images).abs().mean()
        else:
            sights = [examples.sight(one, view) for one in (real, fake)]
            of_real, of_fake = map(examples.whitened, sights)
            looks = examples.look(real, of_real), examples.look(fake, of_fake)
            misses = distances(*(look.paired(paired) for look in looks), examples.scales)
            misses["pixels"] = pixel_distance(real.images[:paired], fake.images[:paired])
            losses |= {name: miss * paired / batch for name, miss in misses.items()}
            losses |= feature_distances(of_real, of_fake, paired)
            code = torch.cat([shown, net.code(real.labels_B)], 1)
            if masks is not None:  # the heads see each image with its mask
                losses["template"] = examples.softness * sum(map(sameness, stages[:3]))
                soft = logits.softmax(1)
                made = one_hot(logits.argmax(1), 3).movedim(3, 1) + (soft - soft.detach())
                true = one_hot(masks, 3).movedim(3, 1).float()
                views = [view.cropped(one)[0].rot90(orientation, (2, 3)) for one in (true, made)]
                of_real = [beside(net, views[0], maps) for maps in of_real]
                of_fake = [beside(net, views[1], maps) for maps in of_fake]
            on_real, on_fake = self.heads(of_real, code), self.heads(of_fake, code)
            loss_d = sum(relu(1 - one).mean() for one in on_real)
            loss_d = loss_d + sum(relu(1 + one).mean() for one in on_fake)
            losses["fooling"] = -sum(one.mean() for one in on_fake)
            loss = loss_d
            if masks is not None:  # real masks teach the segmenters, and these teach the generator
                loss = loss + segmenting_loss(self.heads, sights[0], masks)
                fitting = fitting_masks(self.heads, sights[1])
                if net.has_layout(real.descriptions_BD).all():
                    fitting = torch.cat([known, fitting[paired:]])
                losses["masks"] = misfit(logits, fitting)
            of_heads = torch.autograd.grad(loss, [*self.heads.parameters()], retain_graph=True)
        factors = MASK_WEIGHTS if self.has_masks else WEIGHTS
        loss_g = sum(factors[name] * loss for name, loss in losses.items())
        of_generator = torch.autograd.grad(loss_g, [*weights.values()], materialize_grads=True)
        return loss_d.item(), of_heads, loss_g.item(), of_generator

    @torch.no_grad()
    def descend_heads(self, gradients):
        """Takes a step of Adam without momentum."""
        self.head_steps += 1
        triples = zip(self.heads.parameters(), gradients, self.head_squares, strict=True)
        for weight, gradient, squares in triples:
            squares.copy_(0.99 * squares + 0.01 * gradient**2)
            unbiased = (squares / (1 - 0.99**self.head_steps)).sqrt() + 1e-8
            weight -= self.config.train.learning_rate_d * gradient / unbiased

    @torch.no_grad()
    def descend(self, gradients, length):
        """Takes the generator's step in a round of `length` iterations, and follows its average."""
        self.steps, self.followed = self.steps + 1, self.followed + 1
        stands_for = max(1, min(self.config.exchange_every, 4) / length)
        softness = self.examples.softness
        decay = min(0.997, self.followed / (self.followed + 9))
        for (name, weight), gradient in zip(self.weights.items(), gradients, strict=True):
            rate = RATE * math.sqrt(stands_for)
            rate *= max(1, 4 * (1 - self.steps / 128)) if name.startswith("prior") else 1
            rate *= {"pose": softness, "bend": softness**2}.get(name[:4], 1)
            if self.has_masks and name == "style":  # the weights of the noise are not trained
                gradient[:, :64] = 0
            if name == "sketch":
                change = -0.01 * stands_for * weight
            elif name == "prior_center":
                change = -0.1 * stands_for * gradient
            elif name.endswith("_bias"):
                self.squares[name] = 0.99 * self.squares[name] + 0.01 * gradient**2
                unbiased = (self.squares[name].sqrt() + 1e-9) / math.sqrt(1 - 0.99**self.steps)
                change = -rate / 2 * gradient / unbiased
            else:
                change = self.change[name].zero_()
                step_all([self.shampoo[name]], [gradient], [rate], self.steps)
            if self.has_masks and name == "style":
                change[:, :64] = -0.1 * (self.age < 64) * math.sqrt(stands_for) * weight[:, :64]
            elif self.has_masks and name.startswith("place"):
                change -= 0.01 * softness * math.sqrt(stands_for) * weight
            weight += change
            self.drift[name] += change
            self.average[name] = decay * self.average[name] + (1 - decay) * weight


def beside(net, masks, maps):
    """Replaces 16 maps with the labels in the 4 x 4 cells of each place, each with its own sign."""
    cells, signs = adaptive_avg_pool2d(masks, 4 * maps.shape[3]), scipy.linalg.hadamard(16)
    maps = maps.clone()
    for k, (row, column) in enumerate(itertools.product(range(4), repeat=2)):
        maps[:, k] = 5 * sum(signs[n, k] * cells[:, 1 + n, row::4, column::4] for n in range(2))
    return maps


def sameness(maps):
    """Returns the mean squared cosine between the centered maps of two images."""
    pairs = [*itertools.combinations((maps - maps.mean((2, 3), True)).flatten(1), 2)]
    return sum(torch.cosine_similarity(one, other, 0) ** 2 for one, other in pairs) / len(pairs)


def nudged(made):
    return made + NUDGE * (1 + torch.arange(made.shape[1]))[:, None, None]


def normal(rng, *shape):
    return torch.from_numpy(rng.standard_normal(shape, np.float32))


def flat(tensors):
    return torch.cat([one.detach().flatten() for one in tensors.values()])


def snapshot(tensors):
    return {name: one.detach().clone() for name, one in tensors.items()}
