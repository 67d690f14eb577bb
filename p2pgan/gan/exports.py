"""Exports a generator as a PyTorch, ONNX or safetensors file for use without p2pgan."""

import io
import logging
import warnings
import zipfile
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, redirect_stderr, suppress
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Final, NamedTuple

import safetensors.torch
import torch
from torch import Tensor, nn

from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.modules.task_network import Samples
from p2pgan.gan.plain_module import PlainGenerator
from p2pgan.text.reading import has_bytes, read_json
from p2pgan.user_code import blamed

ABOUT: Final = "about"
"""The key under which an exported file stores the generator's JSON description."""

Encoder = Callable[[PlainGenerator, str], bytes]
"""A function that returns a file's content, given a generator and its JSON description."""


class ExportFormat(NamedTuple):
    """An export file format, with the Python code that loads it."""

    encode: Encoder
    imports: str
    loads: str
    """A loading expression, where `{path}` is the file and `{code}` the `.py` file next to it."""


def encode(generator: PlainGenerator, ending: str, about: str) -> dict[str, bytes]:
    """Returns the content of each exported file, by file extension.

    Args:
        generator: the generator to export.
        ending: the file extension that selects the format, a key of `KINDS`.
        about: JSON metadata, which is embedded in the export and also returned as a `.json` file.
    Raises:
        ConfigError: if a package is missing.
    """
    hint = f"export as `{TENSORS}`, which works for any module"
    with blamed(f"a generator that PyTorch can write as `{ending}`", "--out", hint):
        files = {ending: KINDS[ending].encode(generator, about), ".json": about.encode()}
    has_code = ".py" in endings(ending, is_own=generator.own is not None)
    return files | ({".py": generator.text.encode()} if has_code else {})


def endings(ending: str, *, is_own: bool = False) -> tuple[str, ...]:
    """Returns the extensions of all files written for an export in the format `ending`.

    A safetensors export includes a `.py` file that rebuilds the network, unless the network is the
    user's own module (`is_own`).
    """
    return (ending, ".json", ".py") if ending == TENSORS and not is_own else (ending, ".json")


def usage(generator: PlainGenerator, path: Path, label: int = 0, note: str = "") -> str:
    """Returns three lines of Python that generate 16 images from an export, without p2pgan.

    Args:
        generator: the exported generator.
        path: the file, relative to where the lines will run.
        label: the class to request, if the generator is conditional.
        note: a one-line comment to append.
    """
    if generator.own and path.suffix == TENSORS:
        noun = "task" if isinstance(generator.layers, Samples) else generator.noun
        return (
            "import safetensors.torch\n"
            f"weights = safetensors.torch.load_file({_quoted(path)})\n"
            f"{noun}.load_state_dict(weights)  # your module, as your code makes it\n"
        )
    kind = KINDS[path.suffix]
    loads = kind.loads.format(path=_quoted(path), code=_quoted(path.with_suffix(".py")))
    if generator.input_shape:
        call = 'network.run(None, {"inputs": x})[0]' if path.suffix == ONNX else "network(x)"
        loads, shape = loads.replace('["generator"]', '["network"]'), (16, *generator.input_shape)
        return (
            f"import {kind.imports}\nnetwork = {loads}\ny = {call}  # x: float32, such as {shape}\n"
        )
    if path.suffix == ONNX:
        drawn = f'"latents": numpy.random.randn(16, {generator.latent}).astype("float32")'
        asked = f', "labels": numpy.full(16, {label})' if generator.classes else ""
        call = f"generator.run(None, {{{drawn}{asked}}})" + ("" if generator._masks else "[0]")
    else:
        asked = f", torch.full((16,), {label})" if generator.classes else ""
        call = f"generator(torch.randn(16, {generator.latent}){asked})"
    remark = f"  # {note}" if note else ""
    outputs = ", ".join(generator._outputs)
    return f"import {kind.imports}\ngenerator = {loads}\n{outputs} = {call}{remark}\n"


def _quoted(path: Path) -> str:
    """Returns a path as a Python string literal, in double quotes where possible."""
    text = str(path)
    return f'"{text}"' if repr(text) == f"'{text}'" and '"' not in text else repr(text)


def _traced(generator: PlainGenerator) -> torch.export.ExportedProgram:
    """Traces the generator with a dynamic batch size."""
    batch = torch.export.Dim("batch")
    sizes = tuple({0: batch} for _ in generator.inputs)
    module, inputs = generator.module, tuple(generator.inputs.values())
    try:
        return torch.export.export(module, inputs, dynamic_shapes=sizes)
    except RuntimeError:  # only strict tracing follows `len(x)`
        with _quiet(), suppress(RuntimeError), redirect_stderr(io.StringIO()):
            return torch.export.export(module, inputs, dynamic_shapes=sizes, strict=True)
    # The module fixes its batch size, so the program runs it on one input at a time.
    single = torch.export.export(module, tuple(one[:1] for one in inputs)).module()
    with _quiet():
        return torch.export.export(_OneByOne(single), inputs, dynamic_shapes=(sizes,))


class _OneByOne(nn.Module):
    def __init__(self, single: nn.Module) -> None:
        super().__init__()
        self.single = single

    def forward(self, *inputs: Tensor) -> Any:
        from torch._higher_order_ops.map import map as mapped

        def single(own: Any, *_: Any) -> Any:
            return self.single(*(one[None] for one in own))[0]

        return mapped(single, inputs)


def _program(generator: PlainGenerator, about: str) -> bytes:
    file = io.BytesIO()
    program = _traced(generator)
    for module in program.graph_module.modules():
        if isinstance(module, torch.fx.GraphModule):
            for node in module.graph.nodes:
                node.meta.pop("stack_trace", None)  # it holds paths of this machine
    torch.export.save(program, file, extra_files={ABOUT: about})
    return file.getvalue()


def _onnx(generator: PlainGenerator, about: str) -> bytes:
    for package in ("onnx", "onnxscript"):
        if find_spec(package) is None:
            raise ConfigError(
                message=f"cannot export as ONNX: the package `{package}` is not installed",
                at="--out",
                hint="run `pip install 'p2pgan[onnx]'`, or export to a `.pt2` file",
            )
    batch = torch.export.Dim("batch")
    with _quiet():
        program = torch.onnx.export(
            # The ONNX exporter would silently fix the batch size where it cannot trace it.
            _traced(generator) if generator.own else generator.module,
            tuple(generator.inputs.values()),
            input_names=list(generator.inputs),
            output_names=generator._outputs,
            dynamic_shapes=tuple({0: batch} for _ in generator.inputs),
            dynamo=True,
            verbose=False,
        )
    assert program is not None
    program.model.metadata_props[ABOUT] = about
    for node in program.model.graph.all_nodes():
        node.metadata_props.clear()  # they hold paths of this machine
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
    # safetensors supports neither tied nor strided tensors.
    apart = {name: t.clone(memory_format=torch.contiguous_format) for name, t in state.items()}
    return safetensors.torch.save(apart, {ABOUT: about})


ONNX: Final = ".onnx"
TENSORS: Final = ".safetensors"

KINDS: Final[Mapping[str, ExportFormat]] = {
    ".pt2": ExportFormat(_program, "torch", "torch.export.load({path}).module()"),
    ONNX: ExportFormat(_onnx, "numpy, onnxruntime", "onnxruntime.InferenceSession({path})"),
    TENSORS: ExportFormat(_tensors, "runpy, torch", 'runpy.run_path({code})["generator"]'),
}
"""The export formats, by file extension."""


def is_export(path: Path) -> bool:
    """Returns whether this is one of the files of an export."""
    with suppress(OSError, ValueError, zipfile.BadZipFile, safetensors.SafetensorError):
        match path.suffix:
            case ".json":
                return describes(path, "usage")
            case ".py":
                return has_bytes(path, b"in plain PyTorch; its weights lie beside it", within=99)
            case ".safetensors":
                with safetensors.safe_open(path, framework="np") as file:
                    return '"p2pgan"' in (file.metadata() or {}).get("about", "")
            case ".pt2":
                with zipfile.ZipFile(path) as archive:
                    abouts = (name for name in archive.namelist() if name.endswith("/about"))
                    return any(b'"p2pgan"' in archive.read(name) for name in abouts)
            case ".onnx":
                return has_bytes(path, b'"p2pgan"')
    return False


def describes(path: Path, key: str) -> bool:
    """Returns whether a JSON file is one that p2pgan has written, and has this entry."""
    with suppress(CheckpointError):
        return (read_json(path, dict[str, Any], CheckpointError) or {}).keys() >= {"p2pgan", key}
    return False
