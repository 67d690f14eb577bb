"""Files of a generator, opened by three lines where p2pgan cannot be imported."""

import importlib.util
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from safetensors import safe_open

from p2pgan.errors import ConfigError
from p2pgan.gan.exports import KINDS, encode, endings, usage
from p2pgan.gan.models import Model
from p2pgan.gan.plain import PlainGenerator, plain_generator

from .modules import pairs as modules
from .pairs import CONV, DIGITS

WITHOUT_P2PGAN = """
import os, pathlib, runpy, sys
sys.modules["p2pgan"] = None
for folder in sorted(pathlib.Path.cwd().iterdir()):
    os.chdir(folder)
    runpy.run_path("program.py")
"""
"""Runs the program in each folder, in a namespace of its own; importing p2pgan fails."""

ABOUT = '{"model": "é"}'
FILE = Path("it's a generator")

CHECK = """
import numpy
latents = numpy.load("latents.npy")
made = {made}
numpy.save("images.npy", made)
assert len(images) == 16 and float(images.max()) <= 1
"""


def generator(pair: Model) -> PlainGenerator:
    vector_P = pair.generator.initial_vector(np.random.default_rng(0), "he")
    return plain_generator(pair, vector_P, conditional=bool(pair.classes))


def write_program(pair: Model, ending: str, folder: Path) -> None:
    folder.mkdir()
    made = generator(pair)
    path = FILE.with_suffix(ending)
    files = encode(made, ending, ABOUT)
    assert set(files) == {*endings(ending)}
    for other, content in files.items():
        (folder / path).with_suffix(other).write_bytes(content)
    lines = usage(made, path, label=2, note="a remark")
    assert len(lines.splitlines()) == 3

    latents = np.random.default_rng(1).normal(size=(5, made.latent)).astype(np.float32)
    np.save(folder / "latents.npy", latents)
    labels = ", torch.full((5,), 2)" if made.classes else ""
    call = f"generator(torch.from_numpy(latents){labels}).numpy()"
    if ending == ".onnx":
        labels = ", 'labels': numpy.full(5, 2)" if made.classes else ""
        call = f"generator.run(None, {{'latents': latents{labels}}})[0]"
    (folder / "program.py").write_text(lines + CHECK.format(made=call))


@pytest.fixture(scope="module")
def exported(tmp_path_factory):
    """A folder for each model and format, with the images that one other interpreter made."""
    root = tmp_path_factory.mktemp("exports")
    for pair in (DIGITS, CONV):
        for ending in KINDS:
            write_program(pair, ending, root / f"{pair.name}{ending}")
    subprocess.run([sys.executable, "-c", WITHOUT_P2PGAN], cwd=root, check=True)
    return root


@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: str(pair.name))
@pytest.mark.parametrize("ending", KINDS)
def test_three_lines_load_it(pair: Model, ending: str, exported: Path) -> None:
    """And what they load makes the same images, in batches of any size."""
    made, folder = generator(pair), exported / f"{pair.name}{ending}"
    latents = np.load(folder / "latents.npy")
    inputs = [torch.from_numpy(latents), torch.full((5,), 2)][: len(made.inputs)]
    images = np.load(folder / "images.npy")
    np.testing.assert_allclose(images, made.module(*inputs).numpy(), rtol=1e-4, atol=1e-5)


@pytest.mark.filterwarnings("ignore:The given buffer is not writable")  # within torch 2.10
def test_a_file_says_what_it_is(exported: Path) -> None:
    import onnx

    paths = {end: exported / f"{DIGITS.name}{end}" / FILE.with_suffix(end) for end in KINDS}
    found = {"about": ""}
    torch.export.load(paths[".pt2"], extra_files=found)
    assert found["about"] == ABOUT
    with safe_open(paths[".safetensors"], framework="pt") as file:
        assert file.metadata() == {"about": ABOUT}
    (entry,) = onnx.load(paths[".onnx"]).metadata_props
    assert (entry.key, entry.value) == ("about", ABOUT)


@pytest.mark.parametrize("missing", ["onnx", "onnxscript"])
def test_without_its_packages_onnx_is_refused(
    missing: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    there = importlib.util.find_spec
    monkeypatch.setattr(
        "p2pgan.gan.exports.find_spec", lambda name: None if name == missing else there(name)
    )
    with pytest.raises(ConfigError, match=rf"no `{missing}`.*p2pgan\[onnx\]"):
        encode(generator(DIGITS), ".onnx", "{}")


@pytest.mark.slow
@pytest.mark.parametrize("ending", [".pt2", ".onnx"])
def test_a_users_module_that_calls_len_takes_any_batch(ending: str, tmp_path: Path) -> None:
    runtime = pytest.importorskip("onnxruntime") if ending == ".onnx" else None
    model = modules.pair(modules.around(lambda: modules.Function(lambda x: x.view(len(x), 12))))
    vector = model.generator.initial_vector(np.random.default_rng(0), "he")
    generator, z = plain_generator(model, vector, conditional=False), torch.randn(5, 6)
    (path := tmp_path / f"g{ending}").write_bytes(encode(generator, ending, "{}")[ending])
    if runtime:
        (made,) = runtime.InferenceSession(path).run(None, {"latents": z.numpy()})
    else:
        made = torch.export.load(path).module()(z)
    torch.testing.assert_close(torch.as_tensor(made), generator.module(z))
