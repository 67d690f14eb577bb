"""Finds the device that the setting `device` names, and words why a run cannot have a GPU."""

import shutil
from typing import Final, NamedTuple

import torch

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError

CPU: Final = torch.device("cpu")

_WITHOUT: Final = "use `--device cpu` to run without one"


class Placement(NamedTuple):
    """The device that a run computes on."""

    device: torch.device
    why: str = ""
    """Why it is the CPU, if the machine may have a GPU."""
    warning: str = ""
    """What is wrong with a GPU that `auto` would have taken."""

    def lines(self) -> list[str]:
        """Returns the lines that tell the user of it."""
        names = {"cpu": "the CPU", "mps": "Apple's GPU (mps)"}
        name = names.get(self.device.type, f"the GPU {self.device}")
        line = f"computing on {name}" + (f", since {self.why}" if self.why else "")
        return [f"warning: {self.warning}", line] if self.warning else [line]


ON_CPU: Final = Placement(CPU)


def without_gpu(config: RunConfig, problem: str, hint: str) -> Placement:
    """Returns the CPU in place of a GPU that has a `problem`.

    Raises:
        ConfigError: if the run has named that GPU.
    """
    if config.device != "auto":
        at = f"--device {config.device}"
        raise ConfigError(message=problem, at=at, hint=f"{hint}; or use `--device cpu`")
    return Placement(CPU, "the GPU cannot be used", f"{problem} (hint: {hint})")


def found(asked: str) -> torch.device:
    """Returns the device that a value of the setting `device` stands for, without checking it.

    Raises:
        ConfigError: if it names a GPU that PyTorch does not find.
    """
    if asked == "cpu":
        return CPU
    kind, _, number = asked.partition(":")
    cards = torch.cuda.device_count() if kind != "mps" and torch.cuda.is_available() else 0
    if int(number or 0) < cards:
        return torch.device("cuda", int(number) if number else torch.cuda.current_device())
    if kind != "cuda" and torch.backends.mps.is_available():
        return torch.device("mps", 0)
    if kind == "auto":
        return CPU
    if kind == "mps":
        message, hint = "PyTorch finds no Apple GPU on this machine", _WITHOUT
    elif cards:
        message = f"PyTorch finds {cards} CUDA GPU{'s' if cards > 1 else ''} on this machine"
        hint = f"GPUs are numbered from 0; {_WITHOUT}"
    else:
        message, hint = "PyTorch finds no CUDA GPU on this machine", _WITHOUT
        message += f", since {why}" if (why := why_unused()) else ""
    raise ConfigError(message=message, at=f"--device {asked}", hint=hint)


def why_unused() -> str:
    """Returns why PyTorch finds no GPU, if the machine seems to have one."""
    if torch.backends.mps.is_built():
        return "PyTorch cannot reach Apple's GPU, which needs a recent macOS"
    if shutil.which("nvidia-smi") is None:
        return ""
    if not torch.backends.cuda.is_built():  # type: ignore[no-untyped-call]
        return (
            f"PyTorch {torch.__version__} is a build without CUDA, which cannot use this machine's "
            "NVIDIA GPU; the guide to installing says how to get another"
        )
    return (
        f"NVIDIA's driver offers no GPU for CUDA {torch.version.cuda}, which PyTorch needs; "
        "check `CUDA_VISIBLE_DEVICES`, and the GPUs and the version that `nvidia-smi` shows"
    )
