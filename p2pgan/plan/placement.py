"""Decides on which device a run computes, and says why."""

import torch

from p2pgan.config.run import RunConfig
from p2pgan.gan.models import model
from p2pgan.plan import device_check
from p2pgan.plan.gpus import CPU, Placement, found, why_unused, without_gpu


def placement_of(config: RunConfig) -> Placement:
    """Returns where a run computes. A GPU must first give the results of the CPU.

    Raises:
        ConfigError: if the run names a GPU that is missing or fails.
    """
    device = found(config.device)
    if device == CPU:
        return Placement(CPU, "`device` is `cpu`" if config.device == "cpu" else why_unused())
    if not (fault := device_check.fault_of(device, config)):
        return Placement(device)
    problem = f"the GPU {device} has failed its check: {fault}"
    for card in _cards(config, device):
        if not device_check.fault_of(card, config):
            return Placement(card, warning=problem)
    return without_gpu(config, problem, f"`p2pgan doctor --device {device}` tells more")


def _cards(config: RunConfig, device: torch.device) -> list[torch.device]:
    """Returns the cards that a run on `device` may choose from: none, if it has named one."""
    count = torch.cuda.device_count() if device.type == "cuda" and ":" not in config.device else 0
    return [torch.device("cuda", number) for number in range(count)]


def is_tried_for_room(config: RunConfig, device: torch.device) -> bool:
    """Returns whether a run tries an iteration on its GPU beforehand.

    A private mixture may read its images only once, and a `Task` would use up its data.
    """
    pair = model(config.model or "")
    return device != CPU and not pair.kind.traits.is_private and pair.step != "own"


def spread(config: RunConfig, first: Placement, processes: int) -> list[Placement]:
    """Returns the placements that processes on this machine take in turn: one for each card.

    `first` is that of the whole run. A card that fails its check is among them, as the CPU with a
    warning.
    """
    placements: list[Placement] = []
    for card in _cards(config, first.device):
        if sum(not one.warning for one in placements) < processes:
            fault = device_check.fault_of(card, config)
            warning = f"the GPU {card} has failed its check, and is left out: {fault}"
            placements.append(Placement(CPU, warning=warning) if fault else Placement(card))
    return placements or [first]


def spread_lines(placements: list[Placement]) -> list[str]:
    """Returns the lines that tell the user of the result of `spread`."""
    if len(placements) == 1:
        return placements[0].lines()
    cards = ", ".join(str(one.device) for one in placements if not one.warning)
    warnings = [f"warning: {one.warning}" for one in placements if one.warning]
    return [*warnings, f"computing on the GPUs {cards}, which the nodes take in turn"]


def device_of(config: RunConfig) -> str:
    """Returns the device that a run computes on here, such as `cpu`, `cuda` or `mps`.

    Raises:
        ConfigError: if the run names a GPU that is missing or fails its check.
    """
    device = placement_of(config).device
    return device.type if config.device == "auto" else config.device
