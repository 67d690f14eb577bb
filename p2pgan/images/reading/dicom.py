"""Decodes DICOM frames as a viewer shows them: rescaled, windowed, MONOCHROME1 inverted.

Of a patient's tags only the id is read, and only its digest is kept. pydicom's messages are never
passed on, since they may quote a tag.

Source: DICOM PS3.3, C.11.1 (modality LUT), C.11.2 (VOI LUT), C.8.5.5 (ultrasound regions) and
C.7.6.11 (display shutter).
"""

import hashlib
import logging
import re
import warnings
from collections.abc import Iterator, MutableSequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cache
from importlib.util import find_spec
from typing import IO, TYPE_CHECKING, Any, Final

import numpy as np

from p2pgan.config.image_form import PLANES, Levels, Window, window_of
from p2pgan.images.reading import levels as _levels
from p2pgan.images.reading.levels import (
    DeepFrame,
    Values,
    leveled_frame,
    measured_frame,
    rounded_to_bytes,
)
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.sequences import NOTE, sequence_in

if TYPE_CHECKING:
    from pydicom import Dataset

SUFFIXES: Final = (".dcm", ".dicom", ".dic", ".ima")

INSTALL: Final = "`pip install 'p2pgan[dicom]'` reads DICOM"

FRAMES_MAX: Final = 20_000
FRAME_PIXELS_MAX: Final = 100_000_000
"""The maximum number of pixels in a frame. A mammogram has up to 30 million."""

_PIXELS: Final = ("PixelData", "FloatPixelData", "DoubleFloatPixelData")


_SPACINGS: Final = ("PixelSpacing", "ImagerPixelSpacing", "PixelAspectRatio")

_SCREEN: Final = re.compile(
    r"screen.?(save|shot|cap)|dose.?(report|record|info|summary)|patient.?protocol|CT_SOM\d PROT",
    re.IGNORECASE,
)

_SHUTTER: Final = (
    *("ShutterLeftVerticalEdge", "ShutterUpperHorizontalEdge"),
    *("ShutterRightVerticalEdge", "ShutterLowerHorizontalEdge"),
)
_REGION: Final = tuple(f"RegionLocation{end}" for end in ("MinX0", "MinY0", "MaxX1", "MaxY1"))
"""The left, top, right and bottom of a display shutter, and of an ultrasound region."""

_TAGS: Final = (
    *_PIXELS,
    *_SPACINGS,
    *("SOPClassUID", "ImageType", "SeriesDescription", "PatientID", "StudyInstanceUID"),
    *("ExtendedOffsetTable", "ExtendedOffsetTableLengths", "Modality", "BurnedInAnnotation"),
    *("Rows", "Columns", "NumberOfFrames", "SamplesPerPixel", "PlanarConfiguration"),
    *("BitsAllocated", "BitsStored", "PixelRepresentation", "PhotometricInterpretation"),
    *("RescaleSlope", "RescaleIntercept", "ModalityLUTSequence", "PixelPaddingValue"),
    *("WindowCenter", "WindowWidth", "VOILUTFunction", "VOILUTSequence"),
    *("SharedFunctionalGroupsSequence", "PerFrameFunctionalGroupsSequence"),
    *("ImageOrientationPatient", "SequenceOfUltrasoundRegions", "ShutterShape", *_SHUTTER),
    *(
        keyword.format(f"{colour}PaletteColorLookupTable")
        for colour in ("Red", "Green", "Blue")
        for keyword in ("{}Descriptor", "{}Data", "Segmented{}Data")
    ),
)

_MAPS: Final = ("SEG", "RTDOSE")
"""Modalities whose pixels are masks and doses."""

_SLICED: Final = ("CT", "MR", "PT")
"""Modalities whose images are the slices of a volume."""

_FILMED: Final = ("US", "IVUS", "BDUS", "XA", "RF", "ES", "XC", "OP")
"""Modalities whose devices often write text into the pixels: ultrasound, angiography, fluoroscopy,
endoscopy and photography."""

_ULTRASOUND: Final = ("1.2.840.10008.5.1.4.1.1.3", "1.2.840.10008.5.1.4.1.1.6")
"""The storage classes of ultrasound, without their last `.1`."""


class UnreadableError(Exception):
    """A file cannot be decoded; the arguments are the reason and a hint, possibly empty."""


class PassedOverError(Exception):
    """A file is skipped because it has nothing to train on, such as a DICOM report.

    The argument describes the kind of file, for the summary of skipped files.
    """


@cache
def is_installed() -> bool:
    """Returns whether pydicom (the extra `dicom`) is installed."""
    return find_spec("pydicom") is not None


def is_dicom(head: bytes) -> bool:
    """Returns whether `head`, the first bytes of a file, looks like DICOM.

    Old DICOM files have no `DICM` marker, and are recognized by their first tag.
    """
    is_tag = head[:2] in (b"\x02\0", b"\x08\0") and b"\0" <= head[2:3] <= b"\x16"
    has_type_or_length = head[4:6].isalpha() or (head[4:5] != b"\0" and head[5:8] == bytes(3))
    return head[128:132] == b"DICM" or (is_tag and head[3:4] == b"\0" and has_type_or_length)


@contextmanager
def without_warnings() -> Iterator[None]:
    """Suppresses the warnings of pydicom, Pillow and tifffile within the `with` block.

    Warning filters are global, so enter it once around a thread pool, not in each thread.
    """
    logs, sink = [*map(logging.getLogger, ("tifffile", "PIL"))], logging.NullHandler()
    with ExitStack() as stack, warnings.catch_warnings():
        for log in logs:
            log.addHandler(sink)
            stack.callback(log.removeHandler, sink)
        warnings.filterwarnings("ignore", module="pydicom|PIL|tifffile")
        yield


def frames(rules: Rules, file: IO[bytes]) -> Iterator[DeepFrame]:
    """Yields the images of a file, one at a time.

    Raises:
        PassedOverError: for a report, a mask, or an image that names its patient in its pixels.
        UnreadableError: if it is damaged, too large, or no decoder for it is installed.
    """
    if not is_installed():
        raise UnreadableError("DICOM", INSTALL)
    try:
        tags = _read(file)
        _check(tags)
        notes, patient = _about(tags)
        region, text = _scan_region(tags)
        for number, whole in enumerate(_frames(rules, tags)):
            sides = whole.values.shape[:2]
            frame = replace(whole, values=whole.values[region], sides=sides, region=region)
            own = (*frame.notes, *notes, *text, *_slice_notes(tags, number, frame))
            yield replace(frame, aspect=_aspect(tags, number), notes=own, patient=patient)
    except PassedOverError, UnreadableError, MemoryError:
        raise
    except Exception:  # noqa: BLE001 - pydicom and its decoders raise all kinds for damaged files
        raise UnreadableError("a damaged DICOM file", "") from None


def _read(file: Any) -> Dataset:
    from pydicom import dcmread, uid

    tags = dcmread(file, force=True, specific_tags=list(_TAGS))
    if not tags.file_meta.get("TransferSyntaxUID"):
        is_implicit, _ = tags.original_encoding
        syntax = uid.ImplicitVRLittleEndian if is_implicit else uid.ExplicitVRLittleEndian
        tags.file_meta.TransferSyntaxUID = syntax
    return tags


def _check(tags: Dataset) -> None:
    if not any(keyword in tags for keyword in _PIXELS):
        kind = tags.file_meta.get("MediaStorageSOPClassUID")
        if kind and "Image Storage" in kind.name:
            raise UnreadableError("a DICOM file that ends before its pixels do", "")
        raise PassedOverError(".dcm without an image")
    if tags.get("Modality") in _MAPS:
        raise PassedOverError(".dcm with a segmentation or a dose")
    if tags.get("BurnedInAnnotation") == "YES":
        raise PassedOverError(".dcm whose pixels identify the patient (`BurnedInAnnotation`)")
    if tags.Rows * tags.Columns > FRAME_PIXELS_MAX:
        raise UnreadableError(f"an image of more than {FRAME_PIXELS_MAX:,} pixels", "")
    if _frame_count(tags) > FRAMES_MAX:
        raise UnreadableError(f"a file of more than {FRAMES_MAX:,} frames", "")


def _about(tags: Dataset) -> tuple[tuple[str, ...], str]:
    """Returns a DICOM file's notes for the user, and its hashed patient id.

    Raises `PassedOverError` for screenshots and reports, which may show the patient's name.
    """
    keywords = ("ImageType", "SeriesDescription", "SOPClassUID", "PatientID")
    kind, series, storage, patient = (str(_value(tags, keyword) or "") for keyword in keywords)
    prefix = "" if patient else "study "
    patient = patient or str(_value(tags, "StudyInstanceUID") or "")
    if _SCREEN.search(f"{kind} {series}") or tags.get("Modality") == "DOC":
        raise PassedOverError(".dcm with a saved screen or a report, which may name the patient")
    is_capture = storage.startswith("1.2.840.10008.5.1.4.1.1.7")
    notes = ["capture"] if is_capture and tags.get("BurnedInAnnotation") != "NO" else []
    if "LOCALIZER" in kind:
        notes.append("localizer")
    if tags.get("Modality") == "MR" and (name := sequence_in(series)):
        notes.append(NOTE + name)
    digest = hashlib.sha256(patient.encode(errors="replace")).hexdigest()[:16]
    return tuple(notes), prefix + digest if patient else ""


def _scan_region(tags: Dataset) -> tuple[tuple[slice, ...], tuple[str, ...]]:
    """Returns the rows and columns to keep of a scan that may show text, and notes for the user."""
    is_ultrasound = str(_value(tags, "SOPClassUID")).removesuffix(".1") in _ULTRASOUND
    if not (is_ultrasound or tags.get("Modality") in _FILMED):
        return (), ()
    is_clean = tags.get("BurnedInAnnotation") == "NO"
    with suppress(ValueError, TypeError):
        boxes = np.array(_declared_boxes(tags), int).reshape(-1, 4)
        (left, top), (right, bottom) = boxes[:, :2].min(axis=0), boxes[:, 2:].max(axis=0)
        # An image that was scaled down often keeps the regions of its former size.
        is_scaled = right > tags.Columns and bottom > tags.Rows
        is_inside = 0 <= left < min(right, tags.Columns) and 0 <= top < min(bottom, tags.Rows)
        if is_inside and not is_scaled:
            region = slice(top, bottom + 1), slice(left, right + 1)
            return region, ("region",) if is_clean else ("region", "text")
    return (), () if is_clean else ("text",)


def _declared_boxes(tags: Dataset) -> list[list[int]]:
    """Returns the first and last pixels of a file's ultrasound images, or else of its shutter.

    Other ultrasound regions hold spectra, traces and scales.
    """
    regions = tags.get("SequenceOfUltrasoundRegions") or ()
    images = [
        one
        for one in regions
        if one.get("RegionSpatialFormat", 1) == 1 and one.get("RegionDataType", 1) in (0, 1, 2)
    ]
    if not images and "RECTANGULAR" in (tags.get("ShutterShape") or ""):
        return [[max(0, tags.get(edge) - 1) for edge in _SHUTTER]]  # it counts from 1
    return [[one.get(end) for end in _REGION] for one in images]


def _slice_notes(tags: Dataset, number: int, frame: DeepFrame) -> list[str]:
    """Returns the plane of a tomographic slice, and `blank` if it shows nothing."""
    if tags.get("Modality") not in _SLICED:
        return []
    notes = ["blank"] if _levels.is_blank(frame.values) else []
    with suppress(ValueError, TypeError):
        placed = _of_frame(tags, number, "PlaneOrientationSequence")
        along, down = np.array(placed.get("ImageOrientationPatient"), float).reshape(2, 3)
        notes.append(PLANES[np.abs(np.cross(along, down)).argmax()])
    return notes


def _value(tags: Dataset, keyword: str) -> Any:
    """Returns an optional tag, or `None` if it is missing or malformed."""
    with suppress(ValueError, TypeError):
        return tags.get(keyword)
    return None


def _aspect(tags: Dataset, number: int) -> float:
    measures = _of_frame(tags, number, "PixelMeasuresSequence")
    for keyword in _SPACINGS:
        with suppress(ValueError, TypeError, ZeroDivisionError):
            high, wide = map(float, _value(measures, keyword))
            return high / wide
    return 1


def _looked_up(values: Values, table: Dataset) -> tuple[Values, int]:
    """Applies a DICOM lookup table; returns the mapped values and the value that stands for white.

    Devices often declare a wrong bit depth, so it is checked against the table's entries.
    """
    count, first, bits = table.LUTDescriptor
    if isinstance(entries := table.LUTData, bytes):
        entries = np.frombuffer(entries, "u1" if len(entries) == (count or 2**16) else "<u2")
    entries = np.atleast_1d(entries).astype(np.uint16)
    first -= 2**16 * (first >= 2**15 and values.max() < 2**15)  # signed, but stored as unsigned
    used = max(8, int(entries.max()).bit_length())
    places = (np.rint(values).astype(np.int64) - first).clip(0, len(entries) - 1)
    return entries[places], 2 ** (bits if 0 <= bits - used < 2 else used) - 1


def _frame_count(tags: Dataset) -> int:
    return max(1, int(tags.get("NumberOfFrames") or 1))


def _stored(tags: Dataset) -> Iterator[Values]:
    """Yields the raw pixel array of each frame of a DICOM file, with YBR color converted to RGB."""
    from pydicom import uid
    from pydicom.pixels import get_decoder, pixel_array

    syntax = tags.file_meta.TransferSyntaxUID
    try:
        plugins = set(get_decoder(syntax).available_plugins)
    except NotImplementedError:
        name = f"`{syntax.name}`" if syntax in uid.AllTransferSyntaxes else "a private syntax"
        raise UnreadableError(f"DICOM in {name}", "export it without compression") from None
    if syntax == uid.JPEGExtended12Bit and tags.BitsStored > 8:
        plugins -= {"pillow", "gdcm"}
    if syntax.is_compressed and not plugins:
        raise UnreadableError(
            f"DICOM in `{syntax.name}`, for which no decoder is installed",
            "`pip install 'pylibjpeg[all]'` has one",
        )
    for number in range(_frame_count(tags)):
        yield pixel_array(tags, index=number)


def _frames(rules: Rules, tags: Dataset) -> Iterator[DeepFrame]:
    from pydicom.pixels import apply_color_lut

    is_negative = tags.PhotometricInterpretation == "MONOCHROME1"
    for number, stored in enumerate(_stored(tags)):
        if tags.PhotometricInterpretation == "PALETTE COLOR":
            colours = apply_color_lut(stored, tags)
            yield DeepFrame(rounded_to_bytes(colours / (255 if colours.max() <= 255 else 65_535)))
            continue
        if stored.ndim == 3 and tags.BitsStored > 8:
            yield measured_frame(rules, stored)
            continue
        if stored.ndim == 3:
            yield DeepFrame(rounded_to_bytes(stored / (2**tags.BitsStored - 1)))
            continue
        values = _rescaled(stored, tags, number)
        if stored.dtype != np.uint8 or values is not stored:
            yield _deep_frame(rules, stored, values, tags, number)
            continue
        shown = _windowed(values, _of_frame(tags, number, "FrameVOILUTSequence"))
        if shown is None:
            shown = stored / (2**tags.BitsStored - 1)
        yield DeepFrame(rounded_to_bytes(1 - shown if is_negative else shown))


def _deep_frame(
    rules: Rules, stored: Values, values: Values, tags: Dataset, number: int
) -> DeepFrame:
    """Returns a gray frame of more than 8 bits; `values` are its pixels in physical units.

    Hounsfield units mean the same in every file, so CT takes the data set's window. Other
    modalities take their file's own window, if it has one.
    """
    display = _of_frame(tags, number, "FrameVOILUTSequence")
    is_negative = tags.PhotometricInterpretation == "MONOCHROME1"
    is_ct = tags.get("Modality") == "CT" and (values is not stored or stored.dtype.kind == "i")
    keeps_window = not is_ct and window_of(rules.window) is None
    if keeps_window and (shown := _windowed(values, display)) is not None:
        is_curved = display.get("VOILUTSequence") or display.get("VOILUTFunction") == "SIGMOID"
        levels = Levels("windowed", 0, 1, declared=None if is_curved else _declared(display))
        return leveled_frame(rules, shown, levels, is_negative=is_negative)
    if (padding := _value(tags, "PixelPaddingValue")) is not None:
        is_padding = stored == np.array(padding).astype(stored.dtype)
        if not is_padding.all():
            values = np.where(is_padding, values[~is_padding].min(), values)
    if is_ct:
        levels = Levels("ct", 0, 0, declared=_declared(display))
    else:
        is_whole = bool((values == np.rint(values)).all()) and stored.dtype.kind != "f"
        levels = _levels.measured(values, is_float=not is_whole)
        if tags.get("Modality") not in (None, "", "CT", "OT"):
            levels = Levels("integers" if is_whole else "floats", levels.low, levels.high)
    return leveled_frame(rules, values, levels, is_negative=is_negative)


def _declared(tags: Dataset) -> Window | None:
    """Returns the ends of a file's first window, if it names one."""
    with suppress(ValueError):
        center, width = _first(tags, "WindowCenter"), _first(tags, "WindowWidth")
        if center is not None and width is not None:
            return window_of(str(Window(center - width / 2, center + width / 2)))
    return None


def _of_frame(tags: Dataset, number: int, sequence: str) -> Any:
    """Returns the DICOM tags that apply to the frame `number`.

    Enhanced multi-frame files keep them in the nested `sequence`, per frame or shared. For other
    files the result is the top-level `tags`.
    """
    own = tags.get("PerFrameFunctionalGroupsSequence") or ()
    shared = tags.get("SharedFunctionalGroupsSequence") or ()
    groups = (*own[number : number + 1], *shared)
    return next((group.get(sequence)[0] for group in groups if group.get(sequence)), tags)


def _rescaled(stored: Values, tags: Dataset, number: int) -> Values:
    """Converts the raw pixels of the frame `number` to physical units, such as Hounsfield units.

    Returns the same array object, `stored`, if the file defines no conversion.
    """
    if tables := tags.get("ModalityLUTSequence"):
        return _looked_up(stored, tables[0])[0]
    scale = _of_frame(tags, number, "PixelValueTransformationSequence")
    slope, intercept = _first(scale, "RescaleSlope") or 1, _first(scale, "RescaleIntercept") or 0
    return stored if (slope, intercept) == (1, 0) else stored.astype(np.float32) * slope + intercept


def _windowed(values: Values, tags: Dataset) -> Values | None:
    """Applies the file's display contrast (its first DICOM window or VOI lookup table).

    In the result, 0 is black and 1 is white. Returns `None` if the file defines neither.
    """
    if tables := tags.get("VOILUTSequence"):
        return np.asarray(np.divide(*_looked_up(values, tables[0])))
    center = width = None
    with suppress(ValueError):
        center, width = _first(tags, "WindowCenter"), _first(tags, "WindowWidth")
    if center is None or width is None or width <= 0:
        return None
    apart, function = values.astype(np.float32) - center, tags.get("VOILUTFunction")
    if function == "SIGMOID":
        return np.asarray(0.5 + np.tanh(2 * apart / width) / 2)
    if function == "LINEAR_EXACT" or width <= 1:
        return apart / width + 0.5
    return (apart + 0.5) / (width - 1) + 0.5


def _first(tags: Dataset, keyword: str) -> float | None:
    value = tags.get(keyword)
    if isinstance(value, MutableSequence):
        value = value[0]
    return None if value in (None, "") else float(value)
