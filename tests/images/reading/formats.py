"""Writes the same images in each format that has more than 8 bits, or several images a file."""

from dataclasses import replace
from pathlib import Path

import nibabel
import numpy as np
import tifffile
from PIL import Image
from pydicom import Dataset, uid

from p2pgan.images.reading.held_out import ImageSpec
from p2pgan.images.reading.own import read_own

SIDE = 16


def organs(rng, count):
    """Bright, textured discs on black, in 0 … 1."""
    y, x = np.mgrid[:SIDE, :SIDE] + 0.5 - SIDE / 2
    dy, dx = rng.normal(0, 0.6, (2, count, 1, 1))
    discs = np.clip(4 * (1 - np.hypot(y + dy, x + dx) / (0.42 * SIDE)), 0, 1)
    return discs * rng.uniform(0.6, 0.9, (count, SIDE, SIDE))


def dicom(path, values, modality="CT", **tags):
    one = Dataset()
    one.SOPClassUID, one.Modality = uid.CTImageStorage, modality
    one.set_pixel_data(values, "MONOCHROME2", 16)
    one.SOPInstanceUID = one.file_meta.MediaStorageSOPInstanceUID = "1.2.3"
    one.update(tags)
    path.parent.mkdir(parents=True, exist_ok=True)
    one.save_as(path, enforce_file_format=True)


def volume(path, slices, sizes=(1, 1, 3)):
    path.parent.mkdir(parents=True, exist_ok=True)
    values = np.moveaxis(slices, 0, 2)
    nibabel.save(nibabel.Nifti1Image(values, np.diag([*sizes, 1])), path)


def picture(path, values):
    path.parent.mkdir(parents=True, exist_ok=True)
    Image.fromarray(values).save(path)


def _pictures(suffix):
    def write(stem, images):
        for number, image in enumerate(images):
            picture(stem.with_name(f"{stem.name}-{number}{suffix}"), image)

    return write


def _stack(stem, images):
    tifffile.imwrite(stem.with_suffix(".tif"), images, photometric="minisblack")


def _channels(stem, images):
    planes = np.stack([images, images[:, ::-1]], axis=1)
    tifffile.imwrite(stem.with_suffix(".tif"), planes, imagej=True, metadata={"axes": "ZCYX"})


def _frames(modality):
    return lambda stem, images: dicom(stem.with_suffix(".dcm"), images, modality)


def _volume(stem, images):
    volume(stem.with_suffix(".nii"), images)


FORMATS = {
    # name: the writer of some images, the values of black and white, and the number type
    "8-bit PNG": (_pictures(".png"), 0, 255, "u1"),
    "16-bit PNG": (_pictures(".png"), 0, 1000, "u2"),
    "CT in PNG": (_pictures(".png"), 31_768, 33_000, "u2"),
    "float TIFF": (_pictures(".tif"), 0, 1, "f4"),
    "TIFF stack": (_stack, 0, 4000, "u2"),
    "float64 stack": (_stack, -1, 1, "f8"),
    "ImageJ channels": (_channels, 0, 4000, "u2"),
    "CT in DICOM": (_frames("CT"), -1000, 300, "i2"),
    "MRI in DICOM": (_frames("MR"), 0, 1000, "i2"),
    "CT in NIfTI": (_volume, -1000, 300, "i2"),
    "MRI in NIfTI": (_volume, 0, 9000, "f4"),
    "float array": (None, 0, 1, "f4"),
    "signed array": (None, -1, 1, "f4"),
    "integer array": (None, 0, 1000, "u2"),
}


def stored(name, images):
    """Converts images in 0 … 1 to the values that a format stores."""
    _, black, white, kind = FORMATS[name]
    return (black + images * (white - black)).astype(kind)


def write(name, place, groups):
    """Writes groups of images, each as one file where the format allows; returns their path."""
    place.parent.mkdir(parents=True, exist_ok=True)
    if (writer := FORMATS[name][0]) is None:
        np.save(place.with_suffix(".npy"), np.concatenate(groups))
        return place.with_suffix(".npy")
    place.mkdir()
    for number, images in enumerate(groups):
        writer(place / f"{number:02}", images)
    return place


def folder_data(path, shape=(1, 8, 8)):
    """Returns the data set at a path, with its class names, and all that was said as its note."""
    said = []
    own = read_own(Path(path), ImageSpec(shape=shape, is_shared=True), store=None, say=said.append)
    return replace(own.dataset, class_names=own.classes, note="\n".join(said))
