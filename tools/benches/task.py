"""A `Task` in a daemon against its plain loop, and its memory with a longer stream.

python -m tools.benches.task
"""

import json
import multiprocessing
import resource
import statistics
import tempfile
import time
from pathlib import Path

import torch
from torch import Tensor, nn
from torch.utils.data import DataLoader, Dataset

import p2pgan

STEPS = 60


class Noise(Dataset[Tensor]):
    def __init__(self, count: int) -> None:
        self.count = count

    def __len__(self) -> int:
        return self.count

    def __getitem__(self, index: int) -> Tensor:
        return torch.randn(3, 32, 32)


class Denoiser(p2pgan.Task):
    """Notes the processor time at each step, so that start-up and scoring are not timed."""

    def __init__(self, times: Path) -> None:
        super().__init__()
        self.times = times
        layers = [nn.Conv2d(*widths, 3, padding=1) for widths in ((3, 32), (32, 32), (32, 3))]
        self.net = nn.Sequential(layers[0], nn.ReLU(), layers[1], nn.ReLU(), layers[2])
        self.adam = torch.optim.AdamW(self.net.parameters())

    def step(self, batch: Tensor) -> Tensor:
        with self.times.open("a") as file:
            print(time.process_time(), file=file)
        loss: Tensor = (self.net(batch + torch.randn_like(batch)) - batch).square().mean()
        self.adam.zero_grad()
        torch.autograd.backward(loss)
        self.adam.step()
        return loss

    def evaluate(self, batch: Tensor) -> Tensor:
        return (self.net(batch[:1]) - batch[:1]).square().mean()  # type: ignore[no-any-return]


def _steps_per_s(times: Path) -> float:
    began_s = [float(line) for line in times.read_text().split()][10 - STEPS :]
    return (len(began_s) - 1) / (began_s[-1] - began_s[0])


def plain() -> float:
    torch.set_num_threads(1)
    with tempfile.TemporaryDirectory() as folder:
        task = Denoiser(Path(folder, "times"))
        for batch in DataLoader(Noise(32 * STEPS), 32, shuffle=True):
            task.step(batch)
        return _steps_per_s(task.times)


def daemon(count: int = 20_000) -> float:
    with tempfile.TemporaryDirectory() as folder:
        overlay, node = Path(folder, "one.json"), {"id": "0", "address": f"ipc://{folder}/s"}
        overlay.write_text(json.dumps({"nodes": [node], "edges": []}))
        with p2pgan.Node(
            id="0",
            overlay=overlay,
            out=Path(folder, "run"),
            model=Denoiser(Path(folder, "times")),
            data=Noise(count),
            iterations=STEPS,
            exchange_every=10,
            score={"times": 1},
            daemon={"threads": 1},
        ) as running:
            running.wait()
        return _steps_per_s(Path(folder, "times"))


def peak_mb(count: int) -> float:
    daemon(count)
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024


if __name__ == "__main__":
    for count in (20_000, 200_000):
        with multiprocessing.get_context("spawn").Pool(1) as pool:
            print(f"{count:,} examples: {pool.apply(peak_mb, (count,)):.0f} MB")
    ratios = [daemon() / plain() for _ in range(5)]
    print(f"daemon against plain loop: {statistics.median(ratios):.2f}", sorted(ratios))
