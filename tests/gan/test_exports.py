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

WITHOUT_P2PGAN = "import sys; sys.modules['p2pgan'] = None\n"
"""Whoever imports it from here on gets an error."""

CHECK = """
import numpy
latents = numpy.load("latents.npy")
made = {made}
numpy.save("images.npy", made)
print(images.shape, float(images.max()) <= 1)
"""


def generator(pair: Model) -> PlainGenerator:
    vector_P = pair.generator.initial_vector(np.random.default_rng(0), "he")
    return plain_generator(pair, vector_P, conditional=bool(pair.classes))


@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: str(pair.name))
@pytest.mark.parametrize("ending", KINDS)
def test_three_lines_load_it(pair: Model, ending: str, tmp_path: Path) -> None:
    """And what they load makes the same images, in batches of any size."""
    made = generator(pair)
    path = Path("it's a generator").with_suffix(ending)
    files = encode(made, ending, '{"model": "é"}')
    assert set(files) == {*endings(ending)}
    for other, content in files.items():
        (tmp_path / path).with_suffix(other).write_bytes(content)
    lines = usage(made, path, label=2, note="a remark")
    assert len(lines.splitlines()) == 3

    latents = np.random.default_rng(1).normal(size=(5, made.latent)).astype(np.float32)
    np.save(tmp_path / "latents.npy", latents)
    labels = ", torch.full((5,), 2)" if made.classes else ""
    call = f"generator(torch.from_numpy(latents){labels}).numpy()"
    if ending == ".onnx":
        labels = ", 'labels': numpy.full(5, 2)" if made.classes else ""
        call = f"generator.run(None, {{'latents': latents{labels}}})[0]"
    program = WITHOUT_P2PGAN + lines + CHECK.format(made=call)
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr
    assert "True" in done.stdout
    inputs = [torch.from_numpy(latents), torch.full((5,), 2)][: len(made.inputs)]
    images = np.load(tmp_path / "images.npy")
    np.testing.assert_allclose(images, made.module(*inputs).numpy(), rtol=1e-4, atol=1e-5)


@pytest.mark.filterwarnings("ignore:The given buffer is not writable")  # within torch 2.10
def test_a_file_says_what_it_is(tmp_path: Path) -> None:
    import onnx

    about = '{"model": "é"}'
    for ending in KINDS:
        (tmp_path / f"g{ending}").write_bytes(encode(generator(DIGITS), ending, about)[ending])
    found = {"about": ""}
    torch.export.load(tmp_path / "g.pt2", extra_files=found)
    assert found["about"] == about
    with safe_open(tmp_path / "g.safetensors", framework="pt") as file:
        assert file.metadata() == {"about": about}
    (entry,) = onnx.load(tmp_path / "g.onnx").metadata_props
    assert (entry.key, entry.value) == ("about", about)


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
