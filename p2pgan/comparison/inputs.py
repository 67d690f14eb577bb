"""Notices when the files that a comparison's finished runs have read are no longer the same.

Settings only name the images and the overlay. Each finished run therefore keeps digests of what
they held, and a comparison goes on only while those hold. A run without them has its overlay.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from hashlib import blake2b
from pathlib import Path
from typing import Final

import msgspec
import numpy as np

from p2pgan.errors import RecordError
from p2pgan.overlay import files
from p2pgan.overlay.formats import nodelink
from p2pgan.overlay.graph import Overlay
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.record.rundir import RunDirectory, write_text_atomic

Inputs = Mapping[str, str]
"""The digest of each input, by the words for it."""

_FILE: Final = "inputs.json"

_LINKS: Final = "nodes or links of the overlay"


def inputs_of(plan: LoadedPlan) -> Inputs:
    data, virtual, overlay = plan.dataset, plan.config.virtual, plan.system.with_hubs(plan.overlay)
    arrays = data.images, data.training_targets, data.test_images, data.held_out_targets
    tables = [one for one in (virtual.speeds, virtual.sessions) if one.startswith("file:")]
    parts: dict[str, Iterable[np.ndarray | bytes]] = {
        "images": (*arrays, *plan.shards.values(), *plan.tests.values()),
        **({} if plan.system.hubs else {_LINKS: _links_of(overlay)}),
        "details of the overlay": [nodelink.render(overlay)],
        "networks of `--from`": [one.numpy(force=True) for one in plan.given_vectors.values()],
        "speeds or sessions": [Path(one.removeprefix("file:")).read_bytes() for one in tables],
    }
    return {name: _digest(values) for name, values in parts.items()}


def _links_of(overlay: Overlay) -> list[bytes]:
    return [repr((sorted(overlay.nodes), sorted(map(sorted, overlay.graph.edges)))).encode()]


def _digest(parts: Iterable[np.ndarray | bytes]) -> str:
    digest = blake2b(digest_size=8)
    for part in parts:
        digest.update(part if isinstance(part, bytes) else np.ascontiguousarray(part).data)
        digest.update(str(len(part)).encode())
    return digest.hexdigest()


def keep_inputs(inputs: Inputs, directory: RunDirectory) -> None:
    write_text_atomic(directory.path / _FILE, msgspec.json.encode(inputs).decode())


def check_inputs(today: Inputs, directory: RunDirectory) -> bool:
    """Returns whether a finished run is known to have read the inputs of `today`.

    Raises:
        RecordError: if it is known to have read others.
    """
    then: Inputs = {}
    with suppress(OSError, msgspec.DecodeError):
        then = msgspec.json.decode((directory.path / _FILE).read_bytes(), type=dict[str, str])
    known = then or {_LINKS: _digest(_links_of(files.read(directory.overlay_json)))}
    if changed := [name for name, digest in today.items() if known.get(name, digest) != digest]:
        raise RecordError(
            message=f"the {changed[0]} have changed since the run "
            f"`{directory.path.name}` was trained, so it cannot be ranked beside new ones",
            at=str(directory.path.parent.parent),
            hint="undo the change, or choose a new folder with `--out`",
        )
    return bool(then and today)
