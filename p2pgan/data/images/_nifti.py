"""Cuts NIfTI volumes into slices, oriented as a radiological viewer shows them."""

import gzip
from collections.abc import Callable, Iterator
from importlib.util import find_spec
from typing import Any, Final

import numpy as np

from p2pgan.data.images.dicom import HOUNSFIELD, DicomFrame, UnreadableError, _as_bytes

SUFFIXES: Final = (".nii", ".nii.gz")

INSTALL: Final = "the extra `nifti`, or `pip install nibabel`, reads NIfTI"

_MASK_SHADES: Final = 32

_AIR: Final = -900
"""A volume with values this low is a CT scan in Hounsfield units."""


def is_installed() -> bool:
    return find_spec("nibabel") is not None


def is_mask(read: Callable[[], bytes]) -> bool:
    """Returns whether a NIfTI volume has so few gray levels that it must be a segmentation mask.

    `read` returns the bytes of the file.
    """
    try:
        return all(len(np.unique(frame.values)) <= _MASK_SHADES for frame in slices(read()))
    except (OSError, UnreadableError):  # decoding it reports the damage
        return False


def slices(content: bytes) -> Iterator[DicomFrame]:
    """Yields the non-blank 2D slices of a NIfTI file, as 8-bit images.

    The volume is cut along the axis with the largest voxel spacing; a tie gives axial slices.

    Raises:
        UnreadableError: if the file is damaged, or holds no grayscale volume.
    """
    try:
        volume, sizes, notes = _volume(gzip.decompress(content) if content[0] == 0x1F else content)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 - nibabel raises many kinds for damaged files
        raise UnreadableError("a NIfTI file that is damaged or is not grayscale", "") from None
    axis = max((2, 1, 0), key=lambda one: (volume.shape[one] == 1, round(sizes[one], 1)))
    notes += ("not axial",) * (axis != 2 and volume.shape[axis] > 1)
    across, down = (size for one, size in enumerate(sizes) if one != axis)
    if (black := volume.min()) <= _AIR:
        (black, white), notes = HOUNSFIELD, (*notes, "ct")
    else:
        white = np.percentile(volume[volume > black], 99.5) if volume.max() > black else black + 1
    for plane in np.moveaxis(volume, axis, 0):
        shown = _as_bytes((plane.T[::-1, ::-1] - black) / (white - black))
        if np.ptp(shown):
            yield DicomFrame(shown, aspect=down / across, notes=notes)


def _volume(content: bytes) -> tuple[np.ndarray, list[float], tuple[str, ...]]:
    """Returns the first 3D volume of a NIfTI file, its voxel sizes, and notes for the user.

    The volume's axes are reordered to point right, anterior and superior (RAS).
    """
    from nibabel import nifti1, nifti2, orientations

    kind: Any = nifti2.Nifti2Image if content[4:7] == b"n+2" else nifti1.Nifti1Image
    image = kind.from_bytes(content)
    notes = ("volumes",) * (np.prod(image.shape[3:]) > 1).item()
    first = (*[slice(None)] * 3, *[0] * 4)[: image.ndim]
    values = np.atleast_3d(image.dataobj[first]).astype(np.float32)
    values[~np.isfinite(values)] = 0
    turn = orientations.io_orientation(image.affine)  # type: ignore[no-untyped-call]
    sizes = np.linalg.norm(image.affine[:3, :3], axis=0)[np.argsort(turn[:, 0])]
    turned = orientations.apply_orientation(values, turn)  # type: ignore[no-untyped-call]
    return turned, sizes.tolist(), notes
