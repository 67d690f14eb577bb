"""Two clinics train a GAN on a made-up table with numeric and categorical columns.

Numbers are standardised by constants that the clinics have agreed on. Categories are one-hot codes,
which the generator draws by the Gumbel softmax (Jang et al. 2017).
"""

import torch
from torch import nn
from torch.nn.functional import gumbel_softmax, one_hot, softplus

import p2pgan

WARDS = ("children", "surgery", "geriatrics")
CENTRES, SPREADS = torch.tensor([45.0, 125.0]), torch.tensor([28.0, 15.0])
"""Of the numeric columns, age and blood pressure."""


def table(rows, shares):
    wards = torch.multinomial(torch.tensor(shares), rows, replacement=True)
    ages = torch.tensor([9.0, 48.0, 80.0])[wards] + 4 * torch.randn(rows)
    pressures = 105 + 0.4 * ages + 8 * torch.randn(rows)
    numbers = (torch.stack([ages, pressures], 1) - CENTRES) / SPREADS
    return torch.cat([numbers, one_hot(wards, len(WARDS))], 1)


def perceptron(inputs, outputs):
    return nn.Sequential(
        nn.Linear(inputs, 64),
        nn.LeakyReLU(0.2),
        nn.Linear(64, 64),
        nn.LeakyReLU(0.2),
        nn.Linear(64, outputs),
    )


class TableGan(p2pgan.Task):
    batch_size = 128

    def __init__(self):
        super().__init__()
        self.maker, self.critic = perceptron(8, 5), perceptron(5, 1)
        self.adams = [
            torch.optim.Adam(net.parameters(), 1e-3, (0.5, 0.99)) for net in self.children()
        ]

    def sample(self, count):
        made = self.maker(torch.randn(count, 8, device=self.maker[0].weight.device))
        return torch.cat([made[:, :2], gumbel_softmax(made[:, 2:], 0.5, hard=True)], 1)

    def step(self, rows):
        real = rows.requires_grad_()
        logits = self.critic(real)
        (slopes,) = torch.autograd.grad(logits.sum(), real, create_graph=True)
        loss_d = (
            softplus(-logits).mean() + softplus(self.critic(self.sample(len(rows)).detach())).mean()
        )
        self.descend(self.adams[1], loss_d + 0.1 * slopes.square().sum(1).mean())
        loss_g = softplus(-self.critic(self.sample(len(rows)))).mean()
        self.descend(self.adams[0], loss_g)
        return {"loss_d": loss_d, "loss_g": loss_g}

    def descend(self, adam, loss):
        adam.zero_grad()
        loss.backward()
        adam.step()

    def evaluate(self, rows):
        """The largest gap between the mean products of two columns, real and generated."""
        made = self.sample(2000)
        return (rows.T @ rows / len(rows) - made.T @ made / len(made)).abs().max()


if __name__ == "__main__":
    torch.manual_seed(0)
    clinics = {"north": table(2000, [0.4, 0.4, 0.2]), "south": table(2000, [0.2, 0.4, 0.4])}
    run = p2pgan.simulate(model=TableGan, data=clinics, iterations=600, exchange_every=5)
    rows = run.sample(3000)
    numbers, wards = rows[:, :2] * SPREADS + CENTRES, rows[:, 2:].argmax(1)
    for number, ward in enumerate(WARDS):
        (age, pressure), share = numbers[wards == number].mean(0), (wards == number).float().mean()
        print(f"{ward}: {share:.0%} of the rows, age {age:.0f}, blood pressure {pressure:.0f}")
