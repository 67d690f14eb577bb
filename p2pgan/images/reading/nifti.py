"""Cuts NIfTI volumes into slices, oriented as a radiological viewer shows them."""

import gzip
import io
from collections.abc import Callable, Collection, Iterator
from dataclasses import replace
from importlib.util import find_spec
from typing import Any, Final

import numpy as np

from p2pgan.config.image_form import PLANES
from p2pgan.images.reading import levels as _levels
from p2pgan.images.reading.dicom import UnreadableError
from p2pgan.images.reading.levels import DeepFrame, leveled_frame
from p2pgan.images.reading.rules import Rules

SUFFIXES: Final = (".nii", ".nii.gz")

INSTALL: Final = "the extra `nifti`, or `pip install nibabel`, reads NIfTI"

_MASK_SHADES: Final = 32


_THICK: Final = 1.5
"""Voxels that are this many times longer one way than the other two mark the scan's plane."""


def is_installed() -> bool:
    return find_spec("nibabel") is not None


def is_mask(read: Callable[[], bytes]) -> bool:
    """Returns whether the values of a NIfTI volume are labels rather than shades.

    They are if there are few of them, or if they form flat regions, as in an atlas. `read` returns
    the bytes of the file.
    """
    try:
        return _has_labels(_opened(read())[0])
    except OSError, UnreadableError:  # decoding it reports the damage
        return False


def _has_labels(volume: np.ndarray) -> bool:
    inside = volume[1:] > volume.min()
    is_flat = 2 * (inside & (volume[1:] == volume[:-1])).sum() > inside.sum()
    return bool(is_flat) or len(np.unique(volume)) <= _MASK_SHADES


def slices(rules: Rules, content: bytes) -> Iterator[DeepFrame]:
    """Yields the 2D slices of a NIfTI file as 8-bit images, in the plane that the rules choose.

    Raises:
        UnreadableError: if the file is damaged, or holds no grayscale volume.
    """
    volume, sizes, notes = _opened(content)
    scanned = PLANES[np.argmax(sizes)] if max(sizes) >= _THICK * sorted(sizes)[1] else "any"
    plane = "axial" if scanned == "any" else scanned
    if 1 in volume.shape:  # it is a single slice
        plane, scanned = PLANES[2 - volume.shape[::-1].index(1)], ""
    elif rules.axis in PLANES:
        plane = rules.axis
    elif rules.axis == "auto" and rules.plan and rules.plan.plane:
        plane = rules.plan.plane
    if scanned:
        notes += (plane,) if scanned in ("any", plane) else (plane, "recut")
    levels = None
    if rules.has_whole_files or not rules.is_private:
        levels = _levels.measured_volume(volume)
        if levels.kind == "volume" and levels.low >= 0 and _is_label_map(volume):
            notes += ("labels",)
    across, down = (size for name, size in zip(PLANES, sizes, strict=True) if name != plane)
    for values in np.moveaxis(volume, PLANES.index(plane), 0):
        frame = leveled_frame(
            rules, values.T[::-1, ::-1], levels or _levels.measured(values), notes=notes
        )
        blank = ("blank",) if _levels.is_blank(frame.values) else ()
        yield replace(frame, aspect=down / across, notes=frame.notes + blank, plane=scanned)


def label_volume(content: bytes, image: bytes | None = None) -> np.ndarray:
    """Returns the voxels of a mask, along the axes that the slices of its `image` are cut from.

    A mask that was saved without an orientation has that of its image.
    """
    volume, _, notes = _opened(content, image)
    if notes:
        raise UnreadableError(
            "a mask of several volumes", "merge them, with a value for each label"
        )
    return volume


def label_slices(content: bytes, image: bytes, notes: Collection[str]) -> np.ndarray:
    """Cuts a mask as `slices` has cut its `image`, whose slices have these `notes`."""
    volume = label_volume(content, image)
    axes = [axis for axis, plane in enumerate(PLANES) if plane in notes]
    axes += [axis for axis in (2, 1, 0) if volume.shape[axis] == 1]
    return np.moveaxis(volume, (*axes, 2)[0], 0).swapaxes(1, 2)[:, ::-1, ::-1]


def _affine_of(content: bytes) -> np.ndarray:
    """Returns the affine of a file without reading its voxels."""
    from nibabel import nifti1, nifti2

    head = gzip.open(io.BytesIO(content)).read(540) if content[0] == 0x1F else content[:540]  # noqa: SIM115
    kind: Any = nifti2.Nifti2Header if head[4:7] == b"n+2" else nifti1.Nifti1Header
    return np.asarray(kind(head[: kind.sizeof_hdr]).get_best_affine())


def _is_label_map(volume: np.ndarray) -> bool:
    return bool((volume == np.rint(volume)).all()) and _has_labels(volume[:, :, ::4])


def _opened(
    content: bytes, like: bytes | None = None
) -> tuple[np.ndarray, list[float], tuple[str, ...]]:
    try:
        return _volume(gzip.decompress(content) if content[0] == 0x1F else content, like)
    except MemoryError, UnreadableError:
        raise
    except Exception:  # noqa: BLE001 - nibabel raises many kinds for damaged files
        raise UnreadableError("a damaged NIfTI file", "") from None


def _volume(content: bytes, like: bytes | None) -> tuple[np.ndarray, list[float], tuple[str, ...]]:
    """Returns the first 3D volume of a NIfTI file, its voxel sizes, and notes for the user.

    The volume's axes are reordered to point right, anterior and superior (RAS). If it declares
    no orientation, it takes that of the file `like`.
    """
    from nibabel import nifti1, nifti2, orientations

    kind: Any = nifti2.Nifti2Image if content[4:7] == b"n+2" else nifti1.Nifti1Image
    image = kind.from_bytes(content)
    if image.get_data_dtype().names:
        raise UnreadableError("a NIfTI volume in color", "save its slices as PNG files")
    notes = ("volumes",) if np.prod(image.shape[3:]) > 1 else ()
    first = (*[slice(None)] * 3, *[0] * 4)[: image.ndim]
    values = np.atleast_3d(image.dataobj[first]).astype(np.float32)
    values[~np.isfinite(values)] = 0
    has_codes = image.header["sform_code"] or image.header["qform_code"]
    # Writers that are given no geometry store the identity, in their own or in ITK's axes.
    is_bare = not has_codes or np.array_equal(np.abs(image.affine), np.eye(4))
    affine = _affine_of(like) if like and is_bare else image.affine
    middle = [*(np.array(values.shape) - 1) / 2, 1]
    if has_codes and np.allclose(affine @ middle, image.affine @ middle):
        affine = image.affine  # it puts the mask onto its image, so it is meant
    turn = orientations.io_orientation(affine)  # type: ignore[no-untyped-call]
    sizes = np.linalg.norm(image.affine[:3, :3], axis=0)[np.argsort(turn[:, 0])]
    turned = orientations.apply_orientation(values, turn)  # type: ignore[no-untyped-call]
    return turned, sizes.tolist(), notes
