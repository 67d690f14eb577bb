"""Checkpoints: what is saved comes back, and nothing else is taken for it."""

import dataclasses
import json
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import safetensors.torch
import torch

from p2pgan.errors import CheckpointError
from p2pgan.gan.checkpoint import (
    METADATA_KEY,
    Checkpoint,
    about_of,
    load,
    mark,
    save,
    to_bytes,
    to_tensor,
)
from p2pgan.gan.checkpoint_header import Rating
from p2pgan.gan.models import model
from p2pgan.types import NETS

DIGITS = model("mlp-digits")


def some_checkpoint(seed=0):
    rng = np.random.default_rng(seed)
    return Checkpoint(
        vectors={net: DIGITS.networks[net].initial_vector(rng, "he") for net in NETS},
        run="run-1",
        node="node-é",
        iterations=300,
    )


@pytest.fixture
def path(tmp_path):
    return tmp_path / "nodes" / "0" / "checkpoint.safetensors"


def test_what_is_saved_comes_back(path):
    saved = some_checkpoint()
    save(path, saved, DIGITS)
    loaded = load(path, DIGITS)
    assert (loaded.run, loaded.node, loaded.iterations) == ("run-1", "node-é", 300)
    assert all(torch.equal(loaded.vectors[net], saved.vectors[net]) for net in NETS)


@pytest.mark.skipif(not Path("/proc/self/maps").exists(), reason="only Linux lists mapped files")
def test_a_loaded_checkpoint_does_not_keep_its_file_mapped(path):
    """Windows could not replace the file, so a resumed node would lose its further training."""
    save(path, some_checkpoint(), DIGITS)
    loaded = load(path, DIGITS)
    assert loaded.vectors
    assert str(path) not in Path("/proc/self/maps").read_text()


def test_a_running_mean_is_the_generator_that_counts(path):
    mean = torch.randn(DIGITS.generator.size)
    saved = dataclasses.replace(some_checkpoint(), ema=mean)
    save(path, saved, DIGITS)
    loaded = load(path, DIGITS)
    assert loaded.ema is not None
    assert torch.equal(loaded.ema, mean)
    assert torch.equal(loaded.generator, mean)
    assert all(torch.equal(loaded.vectors[net], saved.vectors[net]) for net in NETS)
    assert set(safetensors.torch.load_file(path)) == {"G", "D", "G_ema"}


def test_without_a_running_mean_the_generator_counts(path):
    save(path, some_checkpoint(), DIGITS)
    loaded = load(path, DIGITS)
    assert loaded.ema is None
    assert torch.equal(loaded.generator, loaded.vectors["G"])


@pytest.mark.parametrize("net", NETS)
def test_one_network_alone_comes_back(path, net):
    """MD-GAN's coordinator has the generator, its workers a discriminator each."""
    both = some_checkpoint()
    save(path, dataclasses.replace(both, vectors={net: both.vectors[net]}), DIGITS)
    loaded = load(path, DIGITS)
    assert loaded.vectors.keys() == {net}
    assert torch.equal(loaded.vectors[net], both.vectors[net])
    assert set(safetensors.torch.load_file(path)) == {net}


def test_who_has_no_generator_says_who_has(path):
    both = some_checkpoint()
    alone = dataclasses.replace(both, vectors={"D": both.vectors["D"]})
    with pytest.raises(CheckpointError, match="only a discriminator") as caught:
        alone.generator  # noqa: B018
    assert caught.value.at == "checkpoint of node `node-é`"
    assert "coordinator" in caught.value.hint


def test_another_running_mean_is_noticed(path):
    """The digest is of all vectors."""
    save(path, dataclasses.replace(some_checkpoint(), ema=torch.ones(SIZES["G"])), DIGITS)
    with safetensors.safe_open(path, "pt") as file:
        metadata = file.metadata()
    tensors = safetensors.torch.load_file(path)
    tensors["G_ema"][5] = 2
    safetensors.torch.save_file(tensors, path, metadata)
    with pytest.raises(CheckpointError, match=r"SHA-256"):
        load(path, DIGITS)


def test_a_row_of_a_cohorts_matrix_is_saved_alone(path):
    """Not the whole matrix that it is a view of."""
    matrices = {net: torch.randn(40, DIGITS.networks[net].size) for net in NETS}
    rows = {net: matrix[17] for net, matrix in matrices.items()}
    save(path, Checkpoint(vectors=rows, run="r", node="17", iterations=1), DIGITS)
    loaded = load(path, DIGITS)
    assert all(torch.equal(loaded.vectors[net], rows[net]) for net in NETS)
    assert path.stat().st_size < 4 * sum(len(row) for row in rows.values()) + 2000


def test_saving_again_replaces_the_file_and_leaves_no_part(path):
    save(path, some_checkpoint(0), DIGITS)
    newer = some_checkpoint(1)
    save(path, newer, DIGITS)
    assert torch.equal(load(path, DIGITS).vectors["G"], newer.vectors["G"])
    assert list(path.parent.iterdir()) == [path]


def test_a_disk_that_refuses_is_one_clear_error(tmp_path):
    (tmp_path / "file").write_text("")
    with pytest.raises(CheckpointError, match="choose another path"):
        save(tmp_path / "file" / "checkpoint.safetensors", some_checkpoint(), DIGITS)


def test_equal_networks_make_equal_files(path):
    save(path, some_checkpoint(), DIGITS)
    first = path.read_bytes()
    save(path, some_checkpoint(), DIGITS)
    assert path.read_bytes() == first


def test_a_missing_file(path):
    with pytest.raises(CheckpointError, match=r"not exist.*checkpoint\.safetensors"):
        load(path, DIGITS)


def test_every_truncation_is_noticed(path):
    save(path, some_checkpoint(), DIGITS)
    data = path.read_bytes()
    for length in (0, 1, 7, 8, 100, len(data) // 2, len(data) - 1):
        path.write_bytes(data[:length])
        with pytest.raises(CheckpointError, match="cannot read"):
            load(path, DIGITS)


@pytest.mark.parametrize("offset", [-1, -1000, -120_000])
def test_a_flipped_bit_in_a_weight_is_noticed(path, offset):
    """The format itself checks no more than sizes."""
    save(path, some_checkpoint(), DIGITS)
    data = bytearray(path.read_bytes())
    data[offset] ^= 0x10
    path.write_bytes(data)
    with pytest.raises(CheckpointError, match=r"SHA-256"):
        load(path, DIGITS)


def test_rubbish_is_noticed(path):
    path.parent.mkdir(parents=True)
    path.write_bytes(bytes(range(256)) * 20)
    with pytest.raises(CheckpointError, match="cannot read"):
        load(path, DIGITS)


def test_a_checkpoint_of_another_model_names_both(path):
    save(path, some_checkpoint(), DIGITS)
    with pytest.raises(CheckpointError, match=r"model `mlp-digits` .*run uses `mlp-mnist`"):
        load(path, model("mlp-mnist"))


ABOUT = {
    "model": DIGITS.name,
    "layout": DIGITS.digest(),
    "run": "r",
    "node": "0",
    "iterations": 5,
    "sha256": "",
}


def metadata_of(**changes):
    return {METADATA_KEY: json.dumps(ABOUT | changes)}


GOOD = metadata_of()


def write(path, sizes, metadata):
    path.parent.mkdir(parents=True, exist_ok=True)
    tensors = {name: torch.zeros(size) for name, size in sizes.items()}
    safetensors.torch.save_file(tensors, path, metadata)


SIZES = {"G": DIGITS.generator.size, "D": DIGITS.discriminator.size}


@pytest.mark.parametrize(
    ("sizes", "metadata", "message"),
    [
        (SIZES, None, "such as an export, and no checkpoint"),
        (SIZES, metadata_of(layout="other"), "architecture hash `other`"),
        (SIZES, metadata_of(iterations="many"), "cannot read"),
        (SIZES | {"G": 3}, GOOD, r"28992 float32 weights .* shape \(3,\)"),
        (SIZES | {"G_ema": 3}, GOOD, r"28992 float32 weights .* shape \(3,\)"),
        ({"other": 3}, GOOD, "no generator or discriminator"),
    ],
    ids=[
        "no-metadata",
        "other-layout",
        "bad-count",
        "short-vector",
        "short-mean",
        "missing-network",
    ],
)
def test_a_file_that_is_no_checkpoint_of_ours(path, sizes, metadata, message):
    write(path, sizes, metadata)
    with pytest.raises(CheckpointError, match=message):
        load(path, DIGITS)


def test_other_number_types_are_refused(path):
    path.parent.mkdir(parents=True)
    tensors = {net: torch.zeros(SIZES[net], dtype=torch.float64) for net in NETS}
    safetensors.torch.save_file({str(n): t for n, t in tensors.items()}, path, GOOD)
    with pytest.raises(CheckpointError, match=r"float32 weights .* got a torch\.float64"):
        load(path, DIGITS)


def test_one_network_is_enough_and_what_goes_with_it_comes_back(path):
    """A coordinator of MD-GAN has no discriminator, and goes on from more than its generator."""
    vectors = {"G": some_checkpoint().vectors["G"]}
    kept = {"moments": torch.arange(6.0).view(2, 3), "a.b": torch.zeros(0)}
    saved = dataclasses.replace(
        some_checkpoint(), vectors=vectors, kept=kept, state=b"\x00\xff any bytes"
    )
    save(path, saved, DIGITS)
    loaded = load(path, DIGITS)
    assert set(loaded.vectors) == {"G"}
    assert loaded.state == saved.state
    assert loaded.kept.keys() == kept.keys()
    assert all(torch.equal(loaded.kept[name], kept[name]) for name in kept)


@pytest.mark.parametrize("change", [{"state": "AAAA"}, {"state": "no base 64"}])
def test_another_state_is_seen(path, change):
    save(path, dataclasses.replace(some_checkpoint(), state=b"state"), DIGITS)
    with safetensors.safe_open(path, framework="pt") as file:
        about = json.loads(file.metadata()[METADATA_KEY])
        tensors = {name: file.get_tensor(name) for name in ("G", "D")}
    safetensors.torch.save_file(tensors, path, {METADATA_KEY: json.dumps(about | change)})
    with pytest.raises(CheckpointError, match=r"SHA-256|cannot read"):
        load(path, DIGITS)


def test_the_rating_and_the_withdrawn_sites_come_back_also_from_the_header_alone(path):
    rating = Rating(fid=12.5, scorer="random", samples=300)
    save(
        path, dataclasses.replace(some_checkpoint(), rating=rating, withdrawn_slots=(0, 7)), DIGITS
    )
    for found in (load(path, DIGITS), about_of(path)):
        assert (found.rating, found.withdrawn_slots, found.iterations) == (rating, (0, 7), 300)
    path.write_bytes(path.read_bytes()[:50])
    assert about_of(path) is None


def test_a_changed_tensor_that_resuming_needs_is_noticed(path):
    save(path, dataclasses.replace(some_checkpoint(), kept={"moments": torch.ones(3)}), DIGITS)
    with safetensors.safe_open(path, "pt") as file:
        metadata = file.metadata()
    tensors = safetensors.torch.load_file(path) | {"kept.moments": torch.zeros(3)}
    safetensors.torch.save_file(tensors, other := path.with_name("other"), metadata)
    with pytest.raises(CheckpointError, match="SHA-256"):
        load(other, DIGITS)


def test_moments_are_stored_in_order_as_little_endian_float32():
    stored = to_bytes([torch.tensor([1.0]).double(), torch.tensor([-2.0]).double()])
    assert stored == bytes.fromhex("0000803f 000000c0")
    assert to_tensor(stored).tolist() == [1, -2]
    assert to_tensor(stored).dtype == torch.float32


def test_a_folder_is_no_checkpoint(tmp_path):
    with pytest.raises(CheckpointError, match="a folder") as caught:
        load(tmp_path, DIGITS)
    assert caught.value.at == str(tmp_path)


def own_model(name, *outline):
    """Stands in for a user's model with these layers."""
    about = {"name": name, "outline": outline, "place": "nets.py", "step": "", "_settings": {}}
    return SimpleNamespace(**about, networks=DIGITS.networks, digest=lambda: name)


def test_a_users_model_is_known_by_its_layers_and_not_by_its_name(path):
    save(path, some_checkpoint(), own_model("first", "Linear", "ReLU"))
    assert load(path, own_model("renamed", "Linear", "ReLU")).iterations == 300
    with pytest.raises(CheckpointError, match="saved for the model `first`") as caught:
        load(path, DIGITS)
    assert caught.value.at == str(path)


@pytest.mark.parametrize(
    ("layers", "saved", "named"),
    [
        (("Linear", "Tanh"), "ReLU", "Tanh"),
        (("Linear",), "ReLU", "nothing more"),
        (("Linear", "ReLU", "Tanh"), "nothing more", "Tanh"),
    ],
)
def test_the_first_layer_in_which_a_users_model_differs_is_named(path, layers, saved, named):
    save(path, some_checkpoint(), own_model("own", "Linear", "ReLU"))
    with pytest.raises(CheckpointError, match=f"`{saved}` where the code has `{named}`") as caught:
        load(path, own_model("own", *layers))
    assert caught.value.at == "nets.py"


@pytest.mark.parametrize(("step", "local"), [("own", b"state"), ("", b"")])
def test_a_task_s_local_state_comes_back_and_an_outcome_stays_in_the_header(path, step, local):
    task = own_model("task", "Linear")
    task.step = step
    save(path, dataclasses.replace(some_checkpoint(), local=b"state", outcome={"status": 3}), task)
    loaded = load(path, task)
    assert (loaded.local, loaded.outcome, about_of(path).outcome) == (local, None, {"status": 3})


@pytest.mark.parametrize("length", range(8))
def test_a_marked_file_equals_one_that_was_saved_with_the_mark(tmp_path, length):
    """The lengths give every padding of the file's table."""
    outcome = {"text": 'é "\\\n' + "x" * length}
    marked, saved = tmp_path / "marked", tmp_path / "saved"
    save(marked, some_checkpoint(), DIGITS)
    mark(marked, outcome=outcome)
    save(saved, dataclasses.replace(some_checkpoint(), outcome=outcome), DIGITS)
    assert marked.read_bytes() == saved.read_bytes()
