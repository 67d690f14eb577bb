"""Kinds of module that keep state in different ways, and one task that trains them all.

The task notes what each step got and gave, so that a plain loop can repeat a node's training.
"""

import collections
import copy

import numpy as np
import torch
from torch import nn

import p2pgan

WIDTH = 4


class Plain(nn.Module):
    """A small regression. The other kinds override `build`, `forward` or `follow`."""

    local = ()

    def __init__(self):
        super().__init__()
        self.net = nn.Linear(WIDTH, WIDTH)
        self.build()
        self.adam = torch.optim.Adam(self.trained(), 0.01)

    def build(self):
        pass

    def trained(self):
        return self.parameters()

    def forward(self, x):
        return self.net(x)

    def follow(self, x):
        pass

    def step(self, x):
        loss = (self(x) - x.flip(1)).square().mean()
        self.adam.zero_grad()
        loss.backward()
        self.adam.step()
        with torch.no_grad():
            self.follow(x)
        return loss


class Average:
    def __init__(self, parameters):
        self.values, self.updates = {one: one.detach().clone() for one in parameters}, 0


class MovingAverage(Plain):
    def build(self):
        self.average = Average(self.net.parameters())

    def follow(self, x):
        self.average.updates += 1
        for parameter, value in self.average.values.items():
            value.lerp_(parameter, 1 / (1 + self.average.updates))

    def forward(self, x):
        averaged = self.average.values.values()
        return self.net(x) if self.training else nn.functional.linear(x, *averaged)


class InList(Plain):
    def build(self):
        self.layers, self.gains = [nn.Linear(WIDTH, WIDTH)], {"a.b": torch.ones(1).requires_grad_()}

    def trained(self):
        return [*self.parameters(), *self.layers[0].parameters(), *self.gains.values()]

    def forward(self, x):
        return self.layers[0](self.net(x)) * self.gains["a.b"]


class Teacher(Plain):
    local = ("teacher",)

    def build(self):
        self.teacher = copy.deepcopy(self.net).requires_grad_(False)
        self.views = self.teacher.state_dict()

    def follow(self, x):
        self.views["weight"].lerp_(self.net.weight, 0.1)

    def forward(self, x):
        return self.net(x) + self.teacher(x)


class Integers(Plain):
    def build(self):
        self.register_buffer("hashed", torch.tensor(2654435761))
        self.register_buffer("mask", torch.tensor([True, False, True, True]))
        self.big = 2**70

    def follow(self, x):
        self.hashed.mul_(3).remainder_(2**31 - 1).add_(2**31)
        self.big += 1

    def forward(self, x):
        return self.net(x) * self.mask + self.hashed % 7 / 10 + self.big % 5 / 10


class Observer(Plain):
    def build(self):
        self.register_buffer("lowest", torch.tensor(float("inf")))
        self.register_buffer("first", None)

    def follow(self, x):
        self.lowest = torch.minimum(self.lowest, x.min())
        self.first = x[0].clone() if self.first is None else self.first

    def forward(self, x):
        return self.net(x) if self.first is None else self.net(x - self.lowest) + self.first


class Spectral(Plain):
    def build(self):
        self.net = nn.utils.parametrizations.spectral_norm(self.net)


class Normalized(Plain):
    local = ("norm.running_mean", "norm.running_var")

    def build(self):
        # The gradient of a bias before batch norm is only rounding error, which Adam would turn
        # into steps that depend on the number of threads.
        self.net, self.norm = nn.Linear(WIDTH, WIDTH, bias=False), nn.BatchNorm1d(WIDTH)

    def forward(self, x):
        return self.norm(self.net(x))


class Frozen(Plain):
    def build(self):
        self.requires_grad_(False)

    def step(self, x):
        self.requires_grad_(True)
        return super().step(x)

    def follow(self, x):
        self.requires_grad_(False)


class Counting(nn.Linear):
    def __init__(self):
        super().__init__(WIDTH, WIDTH)
        self.calls = 0

    def forward(self, x):
        self.calls += int(self.training)
        return nn.functional.linear(x, self.weight, self.bias) + 0.01 * self.calls


class Counted(Plain):
    def build(self):
        self.net = Counting()


class Lazy(Plain):
    local = ("net.1",)

    def build(self):
        first = nn.LazyLinear(3, bias=False)
        self.net = nn.Sequential(first, nn.LazyBatchNorm1d(), nn.Linear(3, WIDTH))


class OtherTypes(Plain):
    def build(self):
        self.half_gain = nn.Parameter(torch.ones(WIDTH, dtype=torch.bfloat16))
        self.register_buffer("exact", torch.tensor(1 + 2**-40, dtype=torch.float64))

    def forward(self, x):
        return self.net(x) * self.half_gain + ((self.exact - 1) * 2**38).float()


class Sparse(Plain):
    def build(self):
        self.table = nn.Embedding(5, WIDTH, sparse=True)
        self.sgd = torch.optim.SGD(self.table.parameters(), 0.1, momentum=0.9)

    def trained(self):
        return self.net.parameters()

    def forward(self, x):
        return self.net(x) + self.table((x[:, 0] > 0).long())

    def follow(self, x):
        self.sgd.step()


class Pool(Plain):
    def build(self):
        self.rng, self.pool = np.random.default_rng(0), collections.deque(maxlen=3)
        self.seen, self.counts = set(), collections.defaultdict(int, {("unseen", 0): 1})

    def follow(self, x):
        self.pool.append(x[self.rng.integers(len(x))].clone())
        self.seen.add(key := ("seen", int(self.rng.integers(9))))
        self.counts[key] += self.counts.pop(("unseen", 0), 1)

    def forward(self, x):
        return self.net(x + sum(self.pool)) + 0.1 * (len(self.seen) + max(self.counts.values()))


KINDS = {kind.__name__: kind for kind in (Plain, *Plain.__subclasses__())}


class Every(p2pgan.Task):
    batch_size, image_shape = 8, (1, 8, 8)

    def __init__(self):
        super().__init__()
        self.kinds = nn.ModuleDict({name: kind() for name, kind in KINDS.items()})
        self.local = [f"kinds.{name}.{one}" for name, kind in KINDS.items() for one in kind.local]
        self.steps, self.labels = [], set()

    def shared(self):
        """Returns the tensors that an exchange may change."""
        tensors = dict([*self.named_parameters(), *self.named_buffers()])
        lists = self.kinds["InList"]
        tensors |= {f"kinds.InList.{n}": one for n, one in enumerate(lists.trained())}
        local = (*self.local, "kinds.Observer.lowest", "kinds.Observer.first", "kinds.Integers")
        return {
            name: one
            for name, one in tensors.items()
            if not name.startswith(local) or ".Integers.net." in name
            if one.dtype in (torch.float32, torch.bfloat16) and not nn.parameter.is_lazy(one)
        }

    def step(self, batch):
        x = batch[0].flatten(1)[:, :WIDTH]
        self.labels |= {(round(float(one.mean())), int(n)) for one, n in zip(*batch, strict=True)}
        before = {name: one.detach().clone() for name, one in self.shared().items()}
        losses = {name: kind.step(x).item() for name, kind in self.kinds.items()}
        self.steps.append((batch, before, losses))
        return losses

    def sample(self, count):
        z = torch.randn(count, WIDTH)
        return torch.stack([kind(z) for kind in self.kinds.values()], 1)

    def evaluate(self, batch):
        x = batch[0].flatten(1)[:, :WIDTH]
        return {name: (kind(x) - x.flip(1)).square().mean() for name, kind in self.kinds.items()}
