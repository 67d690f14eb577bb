"""Files of a generator, opened by three lines where p2pgan cannot be imported."""

import importlib.util
import runpy
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from safetensors import safe_open
from torch import nn

from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.gan.exports import KINDS, encode, endings, is_export, usage
from p2pgan.gan.latents import ask_for
from p2pgan.gan.layers import Linear, MinibatchDiscrimination
from p2pgan.gan.model import Network
from p2pgan.gan.models import MODELS, model
from p2pgan.gan.plain_module import (
    Conditional,
    PlainGenerator,
    plain_discriminator,
    plain_generator,
    translated,
)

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


def generator(pair):
    vector_P = pair.generator.initial_vector(np.random.default_rng(0), "he")
    return plain_generator(pair, vector_P, conditional=bool(pair.classes))


def write_program(pair, ending, folder):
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


@pytest.mark.slow
@pytest.mark.parametrize("pair", [DIGITS, CONV], ids=lambda pair: str(pair.name))
@pytest.mark.parametrize("ending", KINDS)
def test_three_lines_load_it(pair, ending, exported):
    """And what they load makes the same images, in batches of any size."""
    made, folder = generator(pair), exported / f"{pair.name}{ending}"
    latents = np.load(folder / "latents.npy")
    inputs = [torch.from_numpy(latents), torch.full((5,), 2)][: len(made.inputs)]
    images = np.load(folder / "images.npy")
    np.testing.assert_allclose(images, made.module(*inputs).numpy(), rtol=1e-4, atol=1e-5)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:The given buffer is not writable")  # within torch 2.10
def test_a_file_says_what_it_is(exported):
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
def test_without_its_packages_onnx_is_refused(missing, monkeypatch):
    there = importlib.util.find_spec
    monkeypatch.setattr(
        "p2pgan.gan.exports.find_spec", lambda name: None if name == missing else there(name)
    )
    with pytest.raises(ConfigError, match=rf"`{missing}`.*p2pgan\[onnx\]"):
        encode(generator(DIGITS), ".onnx", "{}")


@pytest.mark.slow
@pytest.mark.parametrize("ending", [".pt2", ".onnx"])
def test_a_users_module_that_calls_len_takes_any_batch(ending, tmp_path):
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


def vector(pair, seed=0):
    """Weights near those of a start, and running statistics that are not: variances above 0."""
    rng = np.random.default_rng(seed)
    vector_P = pair.generator.initial_vector(rng, "he")
    noise = rng.uniform(0.01, 0.2, pair.generator.size).astype(np.float32)
    return vector_P + torch.from_numpy(noise)


def latents(count, size):
    return torch.from_numpy(np.random.default_rng(1).normal(size=(count, size))).float()


def own_images(pair, vector_P, z_BZ):
    views = pair.generator.views(vector_P[None])
    return pair.generator.apply(views, z_BZ[None], training=False)[0]


@pytest.mark.sampled
@pytest.mark.parametrize("name", MODELS)
def test_it_makes_the_same_images(name):
    pair = model(name)
    generator = plain_generator(pair, vector(pair), conditional=False)
    z_BZ = latents(3, pair.latent)
    wanted = own_images(pair, vector(pair), z_BZ)
    torch.testing.assert_close(generator.module(z_BZ), wanted, rtol=1e-4, atol=1e-5)
    assert (generator.latent, generator.classes) == (pair.latent, 0)


@pytest.mark.sampled
@pytest.mark.parametrize("name", [name for name in MODELS if model(name).classes])
def test_it_is_asked_for_classes_by_number(name):
    pair = model(name).with_classes(4)
    generator = plain_generator(pair, vector(pair), conditional=True)
    labels, z_BZ = torch.tensor([3, 0, 2]), latents(3, pair.latent)
    images = generator.module(z_BZ[:, :-4], labels)
    ask_for(labels, z_BZ, 4)
    wanted = own_images(pair, vector(pair), z_BZ)
    torch.testing.assert_close(images, wanted, rtol=1e-4, atol=1e-5)
    assert (generator.latent, generator.classes) == (pair.latent - 4, 4)
    for wrong in (4, -1):
        with pytest.raises(IndexError, match=f"from 0 to 3, got {wrong}"):
            generator.module(z_BZ[:, :-4], torch.tensor([0, 1, wrong]))


def test_tensors_are_named_and_laid_out_as_pytorchs_own():
    generator = plain_generator(CONV, vector(CONV), conditional=False)
    by_hand = nn.Sequential(
        *(nn.Linear(6, 16), nn.BatchNorm1d(16), nn.ReLU(), nn.Unflatten(1, (4, 2, 2))),
        *(nn.ConvTranspose2d(4, 3, 4, 2, 1), nn.BatchNorm2d(3), nn.ReLU()),
        *(nn.Conv2d(3, 1, 3, 1, 1), nn.Tanh()),
    )
    by_hand.load_state_dict(generator.layers.state_dict())
    z_BZ = latents(5, 6)
    assert torch.equal(by_hand.eval()(z_BZ), generator.module(z_BZ))


def test_a_generator_that_has_diverged_is_refused():
    pair = model("mlp-digits")
    for value in (torch.nan, torch.inf):
        vector_P = vector(pair)
        vector_P[7] = value
        with pytest.raises(CheckpointError, match="diverged"):
            plain_generator(pair, vector_P, conditional=False)


def test_a_layer_without_a_counterpart_is_our_own_mistake():
    with pytest.raises(NotImplementedError, match="MinibatchDiscrimination"):
        translated(Network((Linear(3, 4), MinibatchDiscrimination(4, 2, 2))))


@pytest.mark.parametrize("classes", [0, 3])
@pytest.mark.parametrize("name", ["joint-8", "parts-8-x2", "pixel-8", "mixture-4-gray-x2"])
def test_latents_of_a_wrong_width_are_refused(name, classes, tmp_path):
    made = generator(model(name).with_classes(classes))
    for ending, content in encode(made, ".safetensors", "{}").items():
        (tmp_path / f"g{ending}").write_bytes(content)
    for module in (runpy.run_path(str(tmp_path / "g.py"))["generator"], made.module):
        assert len(module(latents=latents(2, made.latent))) == 2
        for width in (made.latent - 1, made.latent + 1):
            with pytest.raises(ValueError, match=rf"{made.latent}\], got \[2, {width}\]"):
                module(latents(2, width))


@pytest.mark.slow
def test_onnx_makes_no_image_of_a_refused_class_even_if_no_index_is_checked():
    import onnx

    onnxruntime = pytest.importorskip("onnxruntime")

    made = replace(generator(CONV), missing=(1,))
    exported = onnx.load_from_string(encode(made, ".onnx", "{}")[".onnx"])
    labels = np.array([0, 1, 2, -1, made.classes])
    inputs = {"latents": latents(5, made.latent).numpy(), "labels": labels}
    with pytest.raises(Exception, match="Gather"):
        onnxruntime.InferenceSession(exported.SerializeToString()).run(None, inputs)
    # With one more row, the look-up succeeds as it does in such a provider.
    (lookup,) = (node for node in exported.graph.node if node.op_type.startswith("Gather"))
    codes = np.eye(made.classes + 1, made.classes, dtype="f4")
    exported.graph.initializer.append(onnx.numpy_helper.from_array(codes, "longer"))
    lookup.input[0] = "longer"
    (images,) = onnxruntime.InferenceSession(exported.SerializeToString()).run(None, inputs)
    assert np.isnan(images).reshape(5, -1).mean(1).tolist() == [0, 1, 0, 1, 1]


def test_without_labels_the_learned_classes_take_turns():
    codes = Conditional(nn.Identity(), 4, missing=(1,))(torch.zeros(5, 0))
    assert codes.argmax(1).tolist() == [0, 2, 3, 0, 2]


def test_a_class_that_was_not_learned_is_refused():
    made = replace(generator(CONV), missing=(0, 2))
    assert made.inputs["labels"].tolist() == [1, 1]
    assert made.module(*made.inputs.values()).isfinite().all()
    with pytest.raises(ValueError, match="not learned"):
        made.module(latents(2, made.latent), torch.tensor([1, 2]))


def test_exported_code_has_the_weights_the_aspect_and_the_missing_classes(tmp_path):
    made = replace(
        plain_generator(CONV, vector(CONV), conditional=True, aspect="2:1"), missing=(1,)
    )
    for ending, content in encode(made, ".safetensors", ABOUT).items():
        (tmp_path / f"g{ending}").write_bytes(content)
    loaded, z = runpy.run_path(str(tmp_path / "g.py"))["generator"], latents(3, made.latent)
    images = loaded(z)
    torch.testing.assert_close(images, made.module(z))
    assert images.shape[3] == 2 * images.shape[2]
    assert loaded.missing == (1,)
    with safe_open(tmp_path / "g.safetensors", framework="pt") as file:
        assert file.metadata() == {"about": (tmp_path / "g.json").read_text("utf-8")}


@pytest.mark.parametrize(
    ("ending", "loads", "call"),
    [
        (".pt2", 'load("g.pt2")', "torch.randn(16, 7), torch.full((16,), 2))"),
        (".safetensors", 'run_path("g.py")', "torch.randn(16, 7), torch.full((16,), 2))"),
        (".onnx", 'Session("g.onnx")', '(16, 7).astype("float32"), "labels": numpy.full(16, 2)'),
    ],
)
def test_the_usage_names_the_file_the_latent_size_and_the_class(ending, loads, call):
    made, path = PlainGenerator(nn.Identity(), "", 7, 3), Path(f"g{ending}")
    _, second, third = usage(made, path, label=2, note="a cat").splitlines()
    assert loads in second
    assert call in third
    assert third.endswith("# a cat")
    assert "full" not in usage(replace(made, classes=0), path)


def test_the_usage_of_a_single_network_names_its_inputs():
    made = PlainGenerator(nn.Identity(), "", 1, 0, input_shape=(3, 5))
    lines = usage(made, Path("n.safetensors"))
    assert '["network"]' in lines
    assert "network(x)  # x: float32, such as (16, 3, 5)" in lines
    assert 'network.run(None, {"inputs": x})' in usage(made, Path("n.onnx"))


def test_a_plain_discriminator_gives_the_logits_of_its_weights():
    network, images = CONV.discriminator, latents(2, 16).view(2, 1, 4, 4)
    weights = network.initial_vector(np.random.default_rng(0), "he")
    expected = network.apply(network.views(weights[None]), images[None], training=False)[0]
    module = plain_discriminator(CONV, weights)
    weights.zero_()
    torch.testing.assert_close(module(images), expected)


@pytest.mark.parametrize("name", ["a.json", "a.py", "a.onnx", "a.pt2", "a.safetensors"])
@pytest.mark.parametrize("content", [b"", b"[" * 10**5, b'{"a":' * 10**5, b"\xff\xfe"], ids=len)
def test_a_strange_file_is_no_export(tmp_path, name, content):
    (tmp_path / name).write_bytes(content)
    assert not is_export(tmp_path / name)
