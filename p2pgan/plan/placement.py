"""Decides on which device a run computes, and says why."""

import shutil
from typing import Final, NamedTuple

import torch

from p2pgan.config.run import RunConfig
from p2pgan.errors import ConfigError
from p2pgan.gan.models import model

_CPU: Final = torch.device("cpu")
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


def placement_of(config: RunConfig) -> Placement:
    """Returns where a run computes. A GPU must first give the results of the CPU.

    Raises:
        ConfigError: if the run names a GPU that is missing or fails.
    """
    device = found(config.device)
    if device == _CPU:
        return Placement(_CPU, "`device` is `cpu`" if config.device == "cpu" else _why_unused())
    if not (fault := _fault_of(device, config)):
        return Placement(device)
    problem = f"the GPU {device} has failed its check: {fault}"
    for card in _cards(config, device):
        if not _fault_of(card, config):
            return Placement(card, warning=problem)
    return without_gpu(config, problem, f"`p2pgan doctor --device {device}` tells more")


def _fault_of(device: torch.device, config: RunConfig) -> str:
    from p2pgan.plan import device_check  # the check is a small run itself, which needs this module

    return device_check.fault_of(device, config)


def _cards(config: RunConfig, device: torch.device) -> list[torch.device]:
    """Returns the cards that a run on `device` may choose from: none, if it has named one."""
    count = torch.cuda.device_count() if device.type == "cuda" and ":" not in config.device else 0
    return [torch.device("cuda", number) for number in range(count)]


def is_tried_for_room(config: RunConfig, device: torch.device) -> bool:
    """Returns whether a run tries an iteration on its GPU beforehand.

    A private mixture may read its images only once, and a `Task` would use up its data.
    """
    pair = model(config.model or "")
    return device != _CPU and not pair.kind.traits.is_private and pair.step != "own"


def without_gpu(config: RunConfig, problem: str, hint: str) -> Placement:
    """Returns the CPU in place of a GPU that has a `problem`.

    Raises:
        ConfigError: if the run has named that GPU.
    """
    if config.device != "auto":
        at = f"--device {config.device}"
        raise ConfigError(message=problem, at=at, hint=f"{hint}; or use `--device cpu`")
    return Placement(_CPU, "the GPU cannot be used", f"{problem} (hint: {hint})")


def spread(config: RunConfig, first: Placement, processes: int) -> list[Placement]:
    """Returns the placements that processes on this machine take in turn: one for each card.

    `first` is that of the whole run. A card that fails its check is among them, as the CPU with a
    warning.
    """
    placements: list[Placement] = []
    for card in _cards(config, first.device):
        if sum(not one.warning for one in placements) < processes:
            fault = _fault_of(card, config)
            warning = f"the GPU {card} has failed its check, and is left out: {fault}"
            placements.append(Placement(_CPU, warning=warning) if fault else Placement(card))
    return placements or [first]


def spread_lines(placements: list[Placement]) -> list[str]:
    """Returns the lines that tell the user of the result of `spread`."""
    if len(placements) == 1:
        return placements[0].lines()
    cards = ", ".join(str(one.device) for one in placements if not one.warning)
    warnings = [f"warning: {one.warning}" for one in placements if one.warning]
    return [*warnings, f"computing on the GPUs {cards}, which the nodes take in turn"]


def found(asked: str) -> torch.device:
    """Returns the device that a value of the setting `device` stands for, without checking it.

    Raises:
        ConfigError: if it names a GPU that PyTorch does not find.
    """
    if asked == "cpu":
        return _CPU
    kind, _, number = asked.partition(":")
    cards = torch.cuda.device_count() if kind != "mps" and torch.cuda.is_available() else 0
    if int(number or 0) < cards:
        return torch.device("cuda", int(number) if number else torch.cuda.current_device())
    if kind != "cuda" and torch.backends.mps.is_available():
        return torch.device("mps", 0)
    if kind == "auto":
        return _CPU
    if kind == "mps":
        message, hint = "PyTorch finds no Apple GPU on this machine", _WITHOUT
    elif cards:
        message = f"PyTorch finds {cards} CUDA GPU{'s' if cards > 1 else ''} on this machine"
        hint = f"GPUs are numbered from 0; {_WITHOUT}"
    else:
        message, hint = "PyTorch finds no CUDA GPU on this machine", _WITHOUT
        message += f", since {why}" if (why := _why_unused()) else ""
    raise ConfigError(message=message, at=f"--device {asked}", hint=hint)


def _why_unused() -> str:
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
