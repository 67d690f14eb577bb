"""What `sample` and `export` let out holds no real image and no name, and destroys nothing."""

import contextlib
import json
import re
import shutil
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from PIL import Image
from safetensors.torch import load_file

import p2pgan
from p2pgan.errors import CheckpointError, ConfigError
from p2pgan.images.audit.copying import CopyCheck
from p2pgan.images.joint.family import JointFamily
from p2pgan.images.release.withdrawing import Erasure
from p2pgan.overlay import files
from p2pgan.pixels import to_float
from p2pgan.plan import findings
from p2pgan.plan.fingerprint import digest_of
from p2pgan.record.rundir import RunDirectory
from p2pgan.results.saved import Run
from tests.docs import terminal
from tests.docs.terminal import done

pytestmark = [pytest.mark.slow, pytest.mark.filterwarnings("ignore:the training was too short")]

QUICK = "-i 2 --set score.scorer=random --set score.times=1 --set score.samples=8"
IMAGES = np.random.default_rng(0).integers(256, size=(102, 1, 8, 8), dtype=np.uint8)


@pytest.fixture(scope="module")
def stored(tmp_path_factory, pretrained):
    root = tmp_path_factory.mktemp("secret_place")
    names = ["benign"] * 50 + ["malignant"] * 50 + ["secret_patient"] * 2
    for number, (name, image) in enumerate(zip(names, IMAGES, strict=True)):
        (root / "scans" / name).mkdir(parents=True, exist_ok=True)
        Image.fromarray(image[0]).save(root / "scans" / name / f"{number}.png")
    done(f"train {root / 'scans'} --model joint-8-gray --out {root / 'secret_run'} {QUICK}")
    return root


@pytest.fixture(autouse=True)
def _run(stored, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    shutil.copytree(stored / "secret_run", "run", ignore=shutil.ignore_patterns("verdicts"))


@pytest.fixture
def copying(stored, monkeypatch):
    """Returns a function that makes a share of all samples copies of training images."""
    run = Run.open(stored / "secret_run")
    real = torch.from_numpy(
        to_float(run.prepared(Path(), run.config.score, None)("0").dataset.images)
    )

    def make(share):
        def images(_, vector, latents, at_once):
            rng = torch.Generator().manual_seed(int(1e6 * latents[0, 0].abs()))
            made = 2 * torch.rand(len(latents), 1, 8, 8, generator=rng) - 1
            copies = real[torch.randint(len(real), [len(made)], generator=rng)] + made / 50
            yield copies.where(torch.rand(len(made), 1, 1, 1, generator=rng) < share, made)

        monkeypatch.setattr(JointFamily, "images", images)
        monkeypatch.setattr(JointFamily, "with_masks", images)

    return make


def copies_in(images):
    flat = torch.as_tensor(images).flatten(-3).flatten(0, -2)
    return int((torch.cdist(flat, torch.from_numpy(to_float(IMAGES)).flatten(1)) < 1).sum())


def refusal(command):
    error = terminal.p2pgan(command).exception
    assert isinstance(error, ConfigError | CheckpointError), error
    return str(error)


def files_in(folder):
    return {path: path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def test_a_generator_that_copies_is_refused_and_its_accepted_samples_hold_no_copy(copying):
    copying(0.8)
    for command in ("sample run --out made", "export run --out made.safetensors"):
        assert "reproduces training images" in refusal(command)
    with pytest.raises(ConfigError, match="accept-leak"):
        p2pgan.open("run").sample()
    assert not [*Path().glob("made*")]
    done("sample run --count 200 --out still.npy --accept-leak")
    done("sample run --interpolate 2 --frames 3 --out moving.npy --accept-leak")
    assert len(np.load("still.npy")) == 200
    assert copies_in(np.load("still.npy")) == copies_in(np.load("moving.npy")) == 0
    assert copies_in(p2pgan.open("run").sample(50, accept_leak=True)) == 0
    done("export run --out made.safetensors --accept-leak")
    assert json.loads(Path("made.json").read_text())["copies"]["many"]
    copying(1)
    assert "nearly all" in refusal("sample run --out none --accept-leak")


def test_an_open_run_compares_each_generator_once_and_still_leaves_out_copies(copying, monkeypatch):
    copying(0.5)
    monkeypatch.setattr(
        "p2pgan.images.release.checking.CopyCheck", compare := Mock(wraps=CopyCheck)
    )
    run = p2pgan.open("run")
    for seed in range(3):
        made = run.sample(20, seed=seed, accept_leak=True)
        assert copies_in(made) == 0
    with pytest.raises(ConfigError, match="reproduces training images"):
        run.sample()
    assert compare.call_count == 1
    assert made.equal(p2pgan.open("run").sample(20, seed=2, accept_leak=True))
    monkeypatch.setattr("p2pgan.images.release.gate._generator", lambda *_: "trained further")
    run.sample(accept_leak=True)
    assert compare.call_count == 3


@contextlib.contextmanager
def some_images_away(stored, seed):
    paths = np.random.default_rng(seed).permutation(sorted(stored.glob("scans/[bm]*/*.png")))
    contents = {path: path.read_bytes() for path in paths[: 10 * (1 + seed)]}
    try:
        for path in contents:
            path.unlink()
        yield
    finally:
        for path, content in contents.items():
            path.write_bytes(content)


@pytest.mark.parametrize("seed", range(3))
def test_an_open_run_compares_again_if_its_images_change(stored, copying, seed, capsys):
    copying(0.5)
    run = p2pgan.open("run")
    with some_images_away(stored, seed):
        assert copies_in(run.sample(100, accept_leak=True)) > 0
    assert re.search("images have changed|split is unknown", capsys.readouterr().err)
    assert copies_in(run.sample(100, accept_leak=True)) == 0


@pytest.fixture
def _suspected(_run):
    directory = RunDirectory(Path("run"))
    findings.record(directory, findings.of_own_images(directory))


@pytest.mark.usefixtures("_suspected")
@pytest.mark.parametrize("seed", range(3))
def test_only_the_unchanged_images_clear_a_run_that_has_found_copying(stored, copying, seed):
    copying(0)
    commands = "sample run --count 2 --out made", "export run --out made.safetensors"
    with some_images_away(stored, seed):
        assert all("may copy training images" in refusal(command) for command in commands)
    for command in commands:
        done(command)


def test_one_site_does_not_clear_another(copying):
    copying(0)
    record = json.loads(Path("run/split.json").read_text())
    record["sites"].append({"node": "1", "tests": ["0" * 16], "training": "1" * 16})
    Path("run/split.json").write_text(json.dumps(record))
    directory = RunDirectory(Path("run"))
    findings.record(directory, findings.of_own_images(directory))
    assert "may copy training images" in refusal("sample run --out made")


def test_a_plot_shows_no_copy(copying, monkeypatch):
    copying(0.5)
    monkeypatch.setattr("p2pgan.views.run_figures.run_figure", lambda summary, images: images)
    assert p2pgan.open("run").plot() == {}
    monkeypatch.setattr(
        "p2pgan.images.audit.copying.CopyCheck.finds_copying", lambda *_, **__: False
    )
    assert [copies_in(images) for images in p2pgan.open("run").plot().values()] == [0]


def test_a_generator_that_copies_the_images_of_its_fine_tuning_is_refused(monkeypatch):
    others = np.random.default_rng(1).integers(256, size=(80, 1, 8, 8), dtype=np.uint8)
    for number, image in enumerate(others):
        folder = Path("more", ("benign", "malignant")[number % 2])
        folder.mkdir(parents=True, exist_ok=True)
        Image.fromarray(image[0]).save(folder / f"{number}.png")
    done("personalise run --iterations 1 --data more")

    def images(_, vector, latents, at_once):
        copies = torch.from_numpy(to_float(others))[(1e4 * latents[:, 0]).long() % len(others)]
        yield copies + latents[:, 1, None, None, None] / 100

    monkeypatch.setattr(JointFamily, "images", images)
    for command in ("sample run --out made", "export run --out made.safetensors"):
        assert "reproduces training images" in refusal(f"{command} --checkpoint personal")
    done("export run --out made.safetensors")


def test_a_withdrawal_finds_every_kind_of_sample_and_no_other_file():
    made = [Path(f"run/made.{ending}") for ending in ("gif", "npy", "npz", "png")]
    for path in made:
        done(f"sample run --count 2 --out {path}" + " --frames 1" * (path.suffix == ".gif"))
    np.save("run/real.npy", IMAGES)
    np.savez("run/real.npz", images=IMAGES)
    Image.fromarray(IMAGES[0, 0]).save("run/real.png")
    run = Run.open(Path("run"))
    found = Erasure(directory=run.directory, model=run.model, slots=[]).outputs()
    assert [path.name for path in found] == [path.name for path in made]
    assert len(np.load(made[1])) == len(np.load(made[2])["images"]) == 2
    for path in (made[0], made[3]):
        with Image.open(path) as image:
            image.load()


@pytest.mark.parametrize("scope", [{}, {"scope": "one site"}])
def test_the_leak_of_a_stored_audit_outlasts_further_training(scope):
    digest = digest_of(Run.open(Path("run")).checkpoint("0").generator)
    verdict = {"outcome": "leak", "digest": digest} | scope
    Path("run/nodes/0/audit.json").write_text(json.dumps(verdict))
    for command in ("sample run --out made", "export run --out made.safetensors"):
        assert "an audit has found a leak" in refusal(command)
    done("simulate --resume run -i 3")
    assert "p2pgan audit" in refusal("sample run --out made")
    with pytest.raises(ConfigError, match="an audit has found a leak"):
        p2pgan.open("run").generator()


def test_an_export_attacks_the_generator_unasked(monkeypatch):
    done("export run --out first.safetensors")
    about = json.loads(Path("first.json").read_text())
    assert (about["checks"]["passed"], about["checks"]["sites"]) == (1, 1)
    assert about["preparation"].items() >= {"size": 8, "site.color": "gray"}.items()
    done("simulate --resume run -i 3")
    monkeypatch.setattr("p2pgan.gan.scoring.leaks.Attack.succeeds", True)
    assert "an attack recognizes" in refusal("export run --out made.safetensors")
    assert "an attack recognizes" in refusal("sample run --out made")


@pytest.mark.parametrize("ending", [".safetensors", ".pt2"])
def test_an_export_names_no_left_out_folder_and_no_path_and_replaces_only_exports(stored, ending):
    Path("out").mkdir()
    command = f"export {stored / 'secret_run'} --out out/group{ending}"
    done(command)
    assert not [path for path, content in files_in("out").items() if b"secret_" in content]
    assert "group.json" in refusal(command)
    done(f"{command} --force")
    for path in files_in("out"):
        before = path.read_bytes()
        path.write_text('{"nodes": []}')
        assert path.name in refusal(f"{command} --force")
        assert path.read_text() == '{"nodes": []}'
        path.write_bytes(before)


def test_new_samples_replace_all_earlier_ones_and_nothing_else(stored):
    done("sample run --count 40 --out made")
    assert "--force" in refusal("sample run --count 4 --out made")
    done("sample run --count 4 --class benign --out made --force")
    assert sorted(map(str, files_in("made"))) == [f"made/benign/{n}.png" for n in range(4)]
    with Image.open("made/benign/0.png") as image:
        image.verify()
    shutil.copy(stored / "scans/benign/0.png", "made/benign/0.png")
    before = files_in("made")
    assert "no earlier sample" in refusal("sample run --out made --force")
    assert files_in("made") == before


def test_an_export_counts_the_iterations_of_all_its_runs(stored):
    done(f"train {stored / 'scans'} --from run/nodes/0/checkpoint.safetensors --out on {QUICK}")
    done("export on --out made.safetensors")
    assert json.loads(Path("made.json").read_text())["iterations"] == 4


def test_only_its_owner_can_read_the_picture_of_real_images(stored):
    assert not (stored / "secret_run/real-and-generated.png").stat().st_mode & 0o077


def test_an_export_does_not_keep_a_site_in_the_slot_of_its_name(monkeypatch):
    monkeypatch.setattr("p2pgan.results.export.follow_names", lambda *_: True)
    run = Run.open(Path("run"))
    before = run.model.family.sizes(vector := run.checkpoint("0").generator)
    assert "whoever knows" not in terminal.p2pgan("export run --out made.safetensors").output
    (after,) = (one for one in load_file("made.safetensors").values() if one.shape == before.shape)
    assert after.sum(1).equal(before.sum(1))
    assert not (after * before).any()
    assert digest_of(vector)[:8] not in Path("made.json").read_text()


def test_fine_tuning_does_not_make_a_searched_run_suspect(stored, monkeypatch):
    monkeypatch.setattr(findings, "ITERATIONS_MIN", 1)
    shutil.copytree(stored / "secret_run/verdicts", "run/verdicts")
    done("personalise run --iterations 1")
    assert not findings.findings_in(Path("run/nodes/0/personal.safetensors"))


def test_a_withdrawal_erases_the_digest_of_the_images_and_keeps_an_open_finding():
    directory, path = RunDirectory(Path("run")), Path("run/nodes/0/checkpoint.safetensors")
    findings.record(directory, finding := findings.of_own_images(directory))
    (digest,) = finding.images
    findings.forget_images(directory, [digest], "0")
    holding = [one.name for one, content in files_in("run").items() if digest.encode() in content]
    assert holding == ["split.json"]
    assert [one.sites for one in findings.findings_in(path)] == [("0",)]


def test_the_end_of_a_run_reads_its_overlay_as_often_for_any_number_of_nodes(monkeypatch):
    monkeypatch.setattr(files, "read", read := Mock(wraps=files.read))
    counts = []
    for nodes in (2, 6):
        read.reset_mock()
        done(f"simulate --nodes {nodes} --out of-{nodes} --no-pictures {QUICK}")
        done(f"sample of-{nodes} --count 6 --out {nodes}.npy")
        counts.append(read.call_count)
    assert counts[0] == counts[1] > 0
