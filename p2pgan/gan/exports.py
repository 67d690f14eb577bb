"""A generator as a file for use without p2pgan (PyTorch, ONNX or safetensors), with three lines of
Python that load it."""

import io
import logging
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path
from typing import Final, NamedTuple

import safetensors.torch
import torch

from p2pgan.errors import ConfigError
from p2pgan.gan.plain import PlainGenerator
from p2pgan.user_code import blamed

ABOUT: Final = "about"
"""Name, within a file, of the JSON that says what the generator is."""

Encoder = Callable[[PlainGenerator, str], bytes]
"""The content of a file, of a generator and the JSON about it."""


class Kind(NamedTuple):
    """A kind of file, and how Python loads it."""

    encode: Encoder
    imports: str
    loads: str
    """An expression with `{path}` and `{code}`, the file with Python code beside it."""


def encode(generator: PlainGenerator, ending: str, about: str) -> dict[str, bytes]:
    """The files of a generator, by ending.

    Args:
        generator: what to write.
        ending: one of `KINDS`.
        about: JSON that says what it is. It stands within the file, and beside it in one of its
            own.
    Raises:
        ConfigError: if a package is missing.
    """
    hint = f"`{TENSORS}` holds the weights of any"
    with blamed(f"a generator that PyTorch can write as `{ending}`", "--out", hint):
        files = {ending: KINDS[ending].encode(generator, about), ".json": about.encode()}
    has_code = ".py" in endings(ending, is_own=generator.own is not None)
    return files | ({".py": generator.text.encode()} if has_code else {})


def endings(ending: str, *, is_own: bool = False) -> tuple[str, ...]:
    """Endings of the files that `encode` makes; of their own modules users have the code."""
    return (ending, ".json", ".py") if ending == TENSORS and not is_own else (ending, ".json")


def usage(generator: PlainGenerator, path: Path, label: int = 0, note: str = "") -> str:
    """Three lines of Python that make 16 images, on a machine that need not know of p2pgan.

    Args:
        generator: what is in the file.
        path: the file, from where the lines are to run.
        label: the class that they ask for, if there are any.
        note: a remark at their end, without a line break.
    """
    if generator.own and path.suffix == TENSORS:
        return (
            "import safetensors.torch\n"
            f"weights = safetensors.torch.load_file({_quoted(path)})\n"
            "generator.load_state_dict(weights)  # your module, as your code makes it\n"
        )
    kind = KINDS[path.suffix]
    loads = kind.loads.format(path=_quoted(path), code=_quoted(path.with_suffix(".py")))
    if path.suffix == ONNX:
        drawn = f'"latents": numpy.random.randn(16, {generator.latent}).astype("float32")'
        asked = f', "labels": numpy.full(16, {label})' if generator.classes else ""
        call = f"generator.run(None, {{{drawn}{asked}}})[0]"
    else:
        asked = f", torch.full((16,), {label})" if generator.classes else ""
        call = f"generator(torch.randn(16, {generator.latent}){asked})"
    remark = f"  # {note}" if note else ""
    return f"import {kind.imports}\ngenerator = {loads}\nimages = {call}{remark}\n"


def _quoted(path: Path) -> str:
    """A path in Python, in double quotes where it is as simple as most."""
    text = str(path)
    return f'"{text}"' if repr(text) == f"'{text}'" and '"' not in text else repr(text)


def _traced(generator: PlainGenerator) -> torch.export.ExportedProgram:
    """The generator traced for any batch size."""
    batch = torch.export.Dim("batch")
    sizes = tuple({0: batch} for _ in generator.inputs)
    module, inputs = generator.module, tuple(generator.inputs.values())
    try:
        return torch.export.export(module, inputs, dynamic_shapes=sizes)
    except RuntimeError:  # only strict tracing follows `len(x)`
        with _quiet():
            return torch.export.export(module, inputs, dynamic_shapes=sizes, strict=True)


def _program(generator: PlainGenerator, about: str) -> bytes:
    file = io.BytesIO()
    torch.export.save(_traced(generator), file, extra_files={ABOUT: about})
    return file.getvalue()


def _onnx(generator: PlainGenerator, about: str) -> bytes:
    for package in ("onnx", "onnxscript"):
        if find_spec(package) is None:
            raise ConfigError(
                expected="the packages `onnx` and `onnxscript`, for ONNX",
                got=f"no `{package}`",
                at="--out",
                hint="`pip install 'p2pgan[onnx]'`, or a file named `.pt2`",
            )
    batch = torch.export.Dim("batch")
    with _quiet():
        program = torch.onnx.export(
            # Left to itself, the exporter fixes the batch size where it cannot follow it.
            _traced(generator) if generator.own else generator.module,
            tuple(generator.inputs.values()),
            input_names=list(generator.inputs),
            output_names=["images"],
            dynamic_shapes=tuple({0: batch} for _ in generator.inputs),
            dynamo=True,
            verbose=False,
        )
    assert program is not None
    program.model.metadata_props[ABOUT] = about
    content: bytes = program.model_proto.SerializeToString()
    return content


@contextmanager
def _quiet() -> Iterator[None]:
    """Silences the exporter's warnings about its own deprecations and optional packages."""
    logger = logging.getLogger("torch.onnx")
    level = logger.level
    logger.setLevel(logging.ERROR)
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    finally:
        logger.setLevel(level)


def _tensors(generator: PlainGenerator, about: str) -> bytes:
    state = (generator.own.module if generator.own else generator.layers).state_dict()
    # The format has neither tied tensors nor strides.
    apart = {name: t.clone(memory_format=torch.contiguous_format) for name, t in state.items()}
    return safetensors.torch.save(apart, {ABOUT: about})


ONNX: Final = ".onnx"
TENSORS: Final = ".safetensors"

KINDS: Final[Mapping[str, Kind]] = {
    ".pt2": Kind(_program, "torch", "torch.export.load({path}).module()"),
    ONNX: Kind(_onnx, "numpy, onnxruntime", "onnxruntime.InferenceSession({path})"),
    TENSORS: Kind(_tensors, "runpy, torch", 'runpy.run_path({code})["generator"]'),
}
"""By ending."""
