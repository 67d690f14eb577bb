"""Seats of nodes, as tests fill them, and what they save there."""

import hashlib

import msgspec

from p2pgan.node.saving import NodePlace, Resumption, SealedState

SEALED = SealedState(machine=b"", draws=()).encode()
"""The state of a machine that remembers nothing."""


def seat_of(node, path, resumption=None):
    """A node of run `run`, which saves to `path`."""
    return NodePlace(
        node=node, run="run", checkpoint=path, boot=f"{node}-boot", resumption=resumption
    )


def contents(path, model):
    """SHA-256 of all networks and optimisers that were saved, and where the streams stand."""
    found = Resumption.read(path, model)
    saved = found.checkpoint
    tensors = dict(saved.kept)
    tensors.update((str(net), vector) for net, vector in saved.vectors.items())
    if saved.ema is not None:
        tensors["ema"] = saved.ema
    digests = {
        name: hashlib.sha256(tensor.numpy().tobytes()).hexdigest()
        for name, tensor in tensors.items()
    }
    memory = msgspec.json.encode(found.kept.memory).decode()
    return {**digests, "memory": memory, "iterations": str(saved.iterations)}
