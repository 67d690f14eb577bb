"""Independent random streams, derived from one seed for each pair of node and purpose.

A stream is a numpy generator whose draws do not depend on any other stream, nor on how many values
are drawn at a time, so that a node sees the same batches and latents whether it is trained alone or
in a cohort, ten iterations at a time or a thousand.
"""

import hashlib
import os
from typing import Literal

import numpy as np
import numpy.typing as npt

Purpose = Literal[
    "split",
    "images",
    "partition",
    "overlay",
    "initial-weights",
    "batches",
    "latents",
    "labels",
    "proportions",
    "draws",
    "scores",
    "quality",
    "sample",
    "saved-samples",
    "interpolation",
    "utility",
    "judgement",
    "judges",
    "rehearsal",
    "discriminators",
    "moves",
    "faults",
    "selection",
    "arrivals",
    "stand-in",
    "test-images",
    "scorer",
    "preset",
    "machines",
    "links",
    "outages",
    "network",
    "probes",
    "trial",
    "attackers",
    "attack",
    "merits",
    "privacy-batches",
    "privacy-noise",
    "mixing-steps",
    "store",
    "together",
    "recognition",
    "masks",
    "privacy-sums",
    "clusters",
    "sheet",
    "audit",
]
"""The purposes of streams. A new purpose gets a new name, so that the others keep their draws."""

EVERYONE = ""
"""The node of a stream that belongs to the run as a whole."""


def stream(seed: int, node: str, purpose: Purpose) -> np.random.Generator:
    """Returns a new random generator for `(seed, node, purpose)`.

    Args:
        seed: the run's seed, any integer.
        node: id of the node that draws, or `EVERYONE`.
        purpose: what the draws are for.
    """
    key = hashlib.blake2b(f"{seed}\x1f{node}\x1f{purpose}".encode(), digest_size=16).digest()
    return np.random.Generator(np.random.PCG64(int.from_bytes(key, "little")))


def position(generator: np.random.Generator) -> str:
    """Returns a random generator's state as text, from which `go_to` can restore it."""
    state = generator.bit_generator.state
    inner = state["state"]
    return f"{inner['state']:x} {inner['inc']:x} {state['has_uint32']:x} {state['uinteger']:x}"


def go_to(generator: np.random.Generator, position: str) -> None:
    """Restores a random generator to a state that the function `position` returned.

    Raises:
        ValueError: if the text is not such a state.
    """
    state, inc, has_uint32, uinteger = (int(part, 16) for part in position.split(" "))
    generator.bit_generator.state = {
        "bit_generator": "PCG64",
        "state": {"state": state, "inc": inc},
        "has_uint32": has_uint32,
        "uinteger": uinteger,
    }


class SecretStream:
    """Draws from the operating system's cryptographic generator, for noise that must stay unknown.

    It has no seed and no state that could be saved, guessed or used twice.
    """

    def random(self, size: int | tuple[int, ...]) -> npt.NDArray[np.float64]:
        """Returns uniform numbers in (0, 1)."""
        words = np.frombuffer(os.urandom(8 * int(np.prod(size))), np.uint64)
        return np.reshape(((words >> np.uint64(12)).astype(np.float64) + 0.5) / 2.0**52, size)

    def standard_normal(self, size: int | tuple[int, ...]) -> npt.NDArray[np.float64]:
        """Returns standard normal random numbers, using the Box-Muller transform."""
        lengths = np.sqrt(-2 * np.log(self.random(size)))
        return np.asarray(lengths * np.cos(2 * np.pi * self.random(size)))


NoiseSource = np.random.Generator | SecretStream
