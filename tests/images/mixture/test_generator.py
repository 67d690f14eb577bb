"""The private default: what its statistics cost, and what its generator makes of them."""

import json
import math
import runpy
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from PIL import Image
from scipy import stats
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.toml import config_from
from p2pgan.data.samplers import PoissonSampler
from p2pgan.errors import ConfigError
from p2pgan.gan.models import model
from p2pgan.gan.privacy import Spending, epsilon
from p2pgan.images.mixture import release
from p2pgan.images.mixture.family import MixtureTask
from p2pgan.images.mixture.generator import MixtureGenerator
from p2pgan.pixels import to_float
from p2pgan.plan.prepare import prepare
from p2pgan.seeds import SecretStream
from tests.sites import digits, write_sites

QUICK = {"progress": False, "score": {"samples": 20, "scorer": "random"}}


def generator_of(images, labels, sigma, weights=None):
    generator = MixtureGenerator(images.shape[1], images.shape[2], 10, 2)
    weights = np.ones(len(images)) if weights is None else weights
    rng = np.random.default_rng(0)
    generator.table[0, 1] = release.released(generator, images, labels, weights, sigma, rng)
    return generator


def latents(count, label):
    noise = torch.randn(count, 32, generator=torch.Generator().manual_seed(0))
    return torch.cat([noise, torch.eye(10)[[label] * count]], 1)


@pytest.mark.parametrize(("sigma", "expected"), [(3.7306, 1), (0.4999, 10)])
def test_a_single_release_costs_the_exact_epsilon_of_the_gaussian_mechanism(sigma, expected):
    halves = Spending(noise=sigma * math.sqrt(2), rate=1.0, steps=2)
    assert epsilon([halves], 1e-5) == pytest.approx(expected, rel=1e-3)


@pytest.mark.always
@pytest.mark.parametrize("sigma", [0.05, 1.0], ids=["clusters", "one Gaussian"])
@pytest.mark.parametrize("count", [1, 5], ids=["image", "patient"])
def test_one_more_image_or_patient_moves_all_sums_by_at_most_one_deviation(
    monkeypatch, sigma, count
):
    """The second release gets the first one's answers, as in the proof of adaptive composition."""
    data, noisy, told, moved = digits(), release._Sums.noisy, [], []

    def recorded(self, exact, reach, share):
        told.append((exact, noisy(self, exact, reach, share)))
        return told[-1][1]

    def replayed(self, exact, reach, share):
        noisy(self, exact, reach, share)
        before, answer = told[len(moved)]
        moved.append(np.square(exact - before).sum() * (sigma / answer[1]) ** 2)
        return answer

    monkeypatch.setattr(release._Sums, "noisy", recorded)
    generator_of(data.images, data.labels, sigma)
    monkeypatch.setattr(release._Sums, "noisy", replayed)
    outliers = np.full((count, 1, 8, 8), 255, np.uint8)
    weights = np.r_[np.ones(len(data.images)), np.full(count, 1 / count)]
    generator_of(np.r_[data.images, outliers], np.r_[data.labels, [3] * count], sigma, weights)
    assert len(moved) == len(told)
    assert 0.5 < sum(moved) <= 1


@pytest.mark.parametrize("sigma", [0.05, 0.3])
def test_samples_have_the_mean_and_the_greys_of_their_class(sigma):
    data = digits()
    generator = generator_of(data.images, data.labels, sigma)
    means = np.stack([to_float(data.images[data.labels == one]).mean(0) for one in range(10)])
    for label in range(10):
        made = generator(latents(200, label)).numpy()
        assert np.square(means - made.mean(0)).sum((1, 2, 3)).argmin() == label
        assert made.std() == pytest.approx(
            to_float(data.images[data.labels == label]).std(), rel=0.1
        )


def test_a_negative_class_value_counts_as_zero():
    data = digits()
    generator, asked = generator_of(data.images, data.labels, 0.05), latents(50, 3)
    noisy = asked.clone()
    noisy[:, -4:] = -0.2
    assert torch.equal(generator(noisy), generator(asked))


def test_each_kind_of_image_and_each_class_keeps_its_look_and_its_share():
    """The first class is large enough for clusters, and the second gets one Gaussian."""
    kinds = np.kron(np.eye(4).reshape(4, 1, 2, 2), np.ones((4, 4))) * 150 + 50
    which = np.repeat(range(4), [450, 300, 150, 100])
    images = kinds[which] + np.random.default_rng(0).normal(0, 5, (1000, 1, 8, 8))
    generator = generator_of(images.astype(np.uint8), (which == 3).astype(np.int64), 0.15)
    made = generator(latents(1000, 0) * (torch.arange(42) < 32)).numpy()  # of any class
    errors = np.abs(made[:, None] - to_float(kinds.astype(np.uint8))).mean((2, 3, 4))
    assert np.median(errors.min(1)) < 0.1
    assert np.bincount(errors.argmin(1)) == pytest.approx(np.bincount(which), abs=40)


def test_the_fine_detail_of_a_mean_image_is_not_the_noise_of_its_release(monkeypatch):
    brightness = np.random.default_rng(0).uniform(0, 100, (200, 1, 1, 1))
    images = (brightness + np.linspace(0, 150, 32) * np.ones((32, 1))).astype(np.uint8)

    def roughness():
        generator = generator_of(images, np.zeros(200, np.int64), 1.0)
        return generator(latents(50, 0)).mean(0).diff(dim=1).square().mean()

    filtered = roughness()
    monkeypatch.setattr(release, "_filtered", lambda values, bands, noise: values)
    assert filtered < roughness() / 4


def test_a_node_writes_its_release_once_and_only_into_its_own_slot():
    """After a resume the noise is new, and a second release would spend the budget again."""
    table = torch.zeros(1, 1, 3, 2)
    block = SimpleNamespace(generator=SimpleNamespace(tensors=[table]))
    MixtureTask([2, 1], [torch.ones(2), torch.tensor([1.0, 5.0])]).train(block, None, [1], 1)
    table /= 2
    MixtureTask([2, 1], [torch.ones(2), torch.tensor([1.0, 7.0])]).train(block, None, [1], 1)
    assert table[0, 0].tolist() == [[0, 0], [0.5, 2.5], [0, 0]]


@pytest.mark.parametrize("weight", [1 / 37, 1e-9], ids=["near", "many hops away"])
def test_averaging_with_empty_tables_changes_no_image(weight):
    generator = generator_of(digits().images, digits().labels, 0.3)
    before = generator(latents(20, 4))
    generator.table.mul_(weight)
    torch.testing.assert_close(generator(latents(20, 4)), before, atol=1e-3, rtol=0)


@pytest.mark.slow
def test_epsilon_alone_gives_one_generator_of_all_sites_that_exports(tmp_path):
    sites = write_sites(tmp_path / "sites", {"a": (0, 1), "b": (2,)}, count=150)
    run, again = (
        p2pgan.train(*sorted(sites.iterdir()), privacy={"epsilon": 20}, **QUICK) for _ in "12"
    )
    assert (run.summary["model"], run.summary["privacy"]["epsilon"] // 1) == (
        "mixture-8-gray-x2",
        19,
    )
    assert not np.allclose(run.sample(8, seed=0), again.sample(8, seed=0)), (
        "the seed gave the noise"
    )
    for ending in ("pt2", "safetensors"):
        run.export(tmp_path / f"{ending}.{ending}")
    about = json.loads((tmp_path / "pt2.json").read_text())
    assert (about["privacy"]["epsilon"] // 1, about["scores"], about["copies"]) == (19, None, None)
    assert b"p2pgan/gan" not in (tmp_path / "pt2.pt2").read_bytes()
    inputs = torch.randn(30, 32), torch.arange(30) % 3
    made = torch.export.load(tmp_path / "pt2.pt2").module()(*inputs)
    torch.testing.assert_close(
        runpy.run_path(tmp_path / "safetensors.py")["generator"](*inputs), made
    )
    real = np.stack([to_float(digits().images[digits().labels == one]).mean(0) for one in range(3)])
    for label in range(3):
        assert np.square(real - made[label::3].mean(0).numpy()).sum((1, 2, 3)).argmin() == label


def test_what_cannot_be_private_is_refused(tmp_path):
    with pytest.raises(ConfigError, match="budget alone"):
        p2pgan.simulate(privacy={"budget": 3}, **QUICK)
    with pytest.raises(ConfigError, match=r"at privacy\.budget"):
        p2pgan.simulate(privacy={"epsilon": 10, "budget": 1}, **QUICK)
    with pytest.raises(ConfigError, match=r"at privacy\.epsilon"):
        p2pgan.simulate(model="mixture-8-gray-x10", **QUICK)


@pytest.mark.slow
def test_a_run_says_beforehand_that_its_images_are_too_few(tmp_path):
    command = f"simulate --set privacy.epsilon=0.5 --out {tmp_path}/run --no-pictures"
    result = CliRunner().invoke(app, command.split())
    assert result.exit_code in (0, 1), result.exception
    assert "with about 16 images of a class at a site, expect noise" in result.output
    assert (tmp_path / "run/summary.json").is_file()


@pytest.mark.parametrize("kind", ["files", "array"])
def test_with_privacy_one_bright_image_changes_no_other(tmp_path, kind):
    scans = np.random.default_rng(0).integers(0, 4096, (41, 8, 8), np.uint16)
    scans[40], read = 4096, []
    for count in (40, 41):
        (folder := tmp_path / str(count)).mkdir()
        for number, scan in enumerate(scans[: count * (kind == "files")]):
            Image.fromarray(scan).save(folder / f"{number}.png")
        np.save(tmp_path / f"{count}.npy", scans[:count])
        place = folder if kind == "files" else tmp_path / f"{count}.npy"
        tables = {
            "data": str(place),
            "model": "mixture-8-gray-x1",
            "nodes": 1,
            "privacy": {"epsilon": 9},
        }
        data = prepare(config_from(tables, at="test"), tmp_path).dataset
        read.append({image.tobytes() for image in data.images})
    assert read[0] <= read[1]


@pytest.mark.slow
def test_patients_are_counted_and_drawn_instead_of_images(tmp_path):
    for number, image in enumerate(digits().images[:200]):
        Image.fromarray(image[0]).save(tmp_path / f"p{number // 4}_{number}.png")
    tables = {"data": str(tmp_path), "model": "mlp-digits", "nodes": 1, "batch_size": 8}
    private = {"site": {"together": "name:_"}, "privacy": {"noise": 1.0}}
    plan = prepare(config_from(tables | private, at="test"), tmp_path)
    assert 4 * plan.units("0") == len(plan.shards["0"])
    patients = np.arange(40) % 10
    sampler = PoissonSampler(np.arange(40), 5, SecretStream(), patients)
    batches = [sampler.next() for _ in range(2000)]
    assert all(len({*patients[batch]}) == len(batch) for batch in batches)
    assert np.bincount(np.concatenate(batches)) == pytest.approx(np.full(40, 250), rel=0.4)


def test_secret_noise_is_normal_and_never_repeats():
    first, second = (SecretStream().standard_normal(20_000) for _ in range(2))
    assert stats.kstest(first, "norm").statistic < 0.025
    assert not {*first} & {*second}


@pytest.mark.always
def test_one_more_image_in_a_shared_folder_changes_one_shard_at_most(tmp_path):
    shards = []
    for count in (300, 301):
        (folder := tmp_path / str(count)).mkdir()
        for number, image in enumerate(digits().images[:count]):
            Image.fromarray(image[0]).save(folder / f"{count - number}.png")
        tables = {"dataset": f"folder:{folder}", "model": "mixture-8-gray-x3", "nodes": 3}
        plan = prepare(config_from(tables | {"privacy": {"epsilon": 1}}, at="test"), tmp_path)
        images = plan.dataset.images
        shards.append({(n, one.tobytes()) for n in plan.nodes for one in images[plan.shards[n]]})
    assert len(shards[0] ^ shards[1]) <= 1


@pytest.mark.slow
def test_a_class_that_the_noise_hides_is_named_and_left_out(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_sites(tmp_path, {"a": (0, 1, 2)}, count=150)
    for file in sorted(tmp_path.glob("a/digit-2/*"))[2:]:
        file.unlink()
    settings = "--set privacy.epsilon=3 --set site.min_patients=1 --set score.samples=20"
    commands = {
        f"train a {settings} --out run": "may be left out",
        "sample run --count 10 --out samples": "makes no images of `digit-2`",
        "export run --out g.safetensors": "makes no images of `digit-2`",
    }
    for command, told in commands.items():
        result = CliRunner().invoke(app, command.split())
        assert (result.exit_code, told in result.output) == (0, True), result.output
    assert len([*tmp_path.glob("samples/digit-[01]/*.png")]) == 10


def test_an_export_tells_neither_the_sites_order_nor_their_weights_in_the_average():
    pair = model("mixture-4-gray-x2").with_classes(2)
    vector = torch.zeros(pair.generator.size)
    rows = pair.family.sizes(vector).view(2, MixtureGenerator.rows_of(2, 2), -1)
    rows[:, 0, :3] = torch.tensor([[0.25, 2, 1], [0.5, 1, 3]])  # the presence, and two classes
    pair.family.anonymize(vector, lambda values: str(int(values[1])))
    assert rows[:, 0, :3].tolist() == [[1, 2, 6], [1, 8, 4]]
    rows[0, 0, 1] = 1
    assert pair.family.class_sizes(vector)[:2].sum(1).tolist() == [9, 10]
