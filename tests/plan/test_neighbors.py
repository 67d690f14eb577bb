"""Private runs on two data sets that differ in one unit differ only in their noised sums."""

import json
import shutil
from collections import Counter

import numpy as np
import pytest
from PIL import Image

import p2pgan
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.gan.privacy import PrivacyTerms
from p2pgan.images.mixture import release
from p2pgan.mixing.algorithms import ALGORITHMS
from p2pgan.plan.prepare import prepare
from p2pgan.plan.promise import promised
from tools.defaults import best_settings

SETTINGS = {"size": 8, "site.color": "gray", "classes": ["common", "rare"], "privacy.epsilon": 9}
LIMIT = 4
"""A limit on patients that these small sites reach."""
SLICES = 3


def stack_of(rng, count, white):
    """Smooth images `(count, 12, 12)` with values up to `white`."""
    rows, columns = rng.uniform(0.2, 1, (2, count, 12))
    return white * rows[:, :, None] * columns[:, None, :]


def write_pictures(path, images, kind):
    ending, dtype = kind
    for number, image in enumerate(images):
        Image.fromarray(image.astype(dtype)).save(f"{path}_{number}.{ending}")


def write_pages(path, images, dtype):
    first, *others = (Image.fromarray(image.astype(dtype)) for image in images)
    first.save(f"{path}_0.tif", save_all=True, append_images=others)


def write_nifti(path, images, dtype):
    nibabel = pytest.importorskip("nibabel")
    volume = nibabel.Nifti1Image(images.T.astype(dtype), np.diag([1, 1, 5, 1]))
    nibabel.save(volume, f"{path}_0.nii")


def write_dicom(path, images, dtype):
    pydicom = pytest.importorskip("pydicom")
    scan = pydicom.Dataset()
    scan.SOPClassUID = pydicom.uid.MRImageStorage
    scan.set_pixel_data(images.astype(dtype), "MONOCHROME2", 16)
    scan.save_as(f"{path}_0.dcm", enforce_file_format=True)


FILES = {
    "png": (write_pictures, ("png", np.uint8), 255),
    "jpeg": (write_pictures, ("jpg", np.uint8), 255),
    "16-bit png": (write_pictures, ("png", np.uint16), 65535),
    "float tiff": (write_pictures, ("tif", np.float32), 1e4),
    "tiff pages": (write_pages, np.uint8, 255),
    "16-bit tiff pages": (write_pages, np.uint16, 65535),
    "nifti": (write_nifti, np.float32, 1e4),
    "dicom frames": (write_dicom, np.uint16, 65535),
    "zip": (write_pictures, ("png", np.uint16), 65535),
}
ARRAYS = {"8-bit array": (np.uint8, 255), "16-bit array": (np.uint16, 65535)}
ARRAYS["float array"] = (np.float32, 1.0)


def write_site(folder, form, unit, seed, *, has_more):
    """Writes dim images of 12 patients, and with `has_more` one more unit that is far brighter.

    One more image joins the last patient's file. One more file or patient has the class `rare`.
    """
    rng, white = np.random.default_rng(seed), (FILES | ARRAYS)[form][-1]
    patients = [("common", stack_of(rng, SLICES, white / 20)) for _ in range(12)]
    bright = stack_of(rng, SLICES, white)
    if has_more and unit == "image":
        patients[-1] = "common", np.concatenate([bright[:1], patients[-1][1]])
    elif has_more:
        patients.append(("rare", bright))
    folder.mkdir()
    if form in ARRAYS:
        rows = [(name, f"p{n}") for n, (name, images) in enumerate(patients) for _ in images]
        labels, groups = map(np.array, zip(*rows, strict=True))
        images = np.concatenate([images for _, images in patients]).astype(ARRAYS[form][0])
        np.savez(folder / "scans.npz", images=images, labels=labels, groups=groups)
        return folder / "scans.npz"
    write, kind, _ = FILES[form]
    for number, (name, images) in enumerate(patients):
        (folder / name).mkdir(exist_ok=True)
        write(folder / name / f"patient{number}", images, kind)
    if has_more and unit == "image" and form == "png":  # it is also larger, and has color
        picture = Image.fromarray(rng.integers(0, 256, (40, 30, 3), np.uint8))
        picture.save(folder / "common/patient11_0.png")
    return shutil.make_archive(folder, "zip", folder) if form == "zip" else folder


def units_of(plan):
    """Returns the multiset of a plan's units, each as the labels and pixels of its images."""
    data, units = plan.dataset, {}
    patients = data.patients_of(np.arange(len(data.images)))
    for patient, label, image in zip(patients, data.labels, data.images, strict=True):
        units.setdefault(patient, []).append((label, image.tobytes()))
    return Counter(tuple(sorted(images)) for images in units.values())


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("form", "unit"),
    [
        *((form, unit) for form in (*FILES, *ARRAYS) for unit in ("image", "patient")),
        *((form, "file") for form in ("16-bit tiff pages", "nifti", "dicom frames")),
    ],
)
def test_one_more_unit_changes_one_training_unit_and_no_setting(tmp_path, form, unit):
    for seed in range(2):
        plans = []
        for has_more in (False, True):
            place = write_site(tmp_path / f"{seed}{has_more}", form, unit, seed, has_more=has_more)
            given = SETTINGS | {"data": str(place), "nodes": 1, "score.scorer": "random"}
            given["site.together"] = "none" if unit == "image" else unit
            given["site.min_patients"] = LIMIT
            config = with_settings(RunConfig(), given)
            config = with_settings(config, best_settings(config, given, "all nodes", tmp_path))
            plans.append(prepare(config, tmp_path))
        fewer, more = plans
        assert fewer.config == more.config
        assert fewer.config.privacy.from_images == ()
        assert promised(fewer) == promised(more)
        assert promised(more).unit == unit
        assert not units_of(fewer) - units_of(more), seed
        assert (units_of(more) - units_of(fewer)).total() <= 1, seed  # 0 if it is held out


def write_sites(folder, north, south):
    """Writes two sites with these training images, and equal held-out ones."""
    folder.mkdir()
    tests = stack_of(np.random.default_rng(9), 6, 255).astype(np.uint8)
    for name, images in (("north", north), ("south", south)):
        np.savez(folder / f"{name}.npz", x_train=images.astype(np.uint8), x_test=tests)
    return f"sites:{folder}"


def outputs(folder, dataset, **settings):
    """Runs a private simulation, and returns its exported files, networks and messages."""
    quick = {"progress": False, "score": {"samples": 4, "scorer": "random", "every": 0}}
    run = p2pgan.simulate(dataset=dataset, out=folder / "run", **quick, **settings)
    run.export(folder / "g.safetensors")
    files = [*folder.glob("g.*"), *folder.glob("run/nodes/*/checkpoint.safetensors")]
    records = map(json.loads, (folder / "run/events.jsonl").read_text().splitlines())
    sent = [one | {"wall": 0, "time_s": 0} for one in records if one["kind"].startswith("vector_")]
    return {path.relative_to(folder): path.read_bytes() for path in files}, sent


@pytest.fixture
def repeatable_noise(monkeypatch):
    """Makes the secret noise repeat, so that two runs can be compared."""
    for module in ("images.mixture.family", "plan.batches"):
        monkeypatch.setattr(f"p2pgan.{module}.SecretStream", lambda: np.random.default_rng(0))


@pytest.mark.slow
@pytest.mark.usefixtures("repeatable_noise")
@pytest.mark.parametrize(
    ("algorithm", "clock"),
    [
        *((name, "lockstep") for name in ("gossip-sites", "gossip", "centralised", "standalone")),
        ("gossip", "virtual"),
    ],
)
def test_given_the_same_noised_sums_a_mixture_sends_and_exports_the_same(
    tmp_path, monkeypatch, algorithm, clock
):
    """The second run gets the first one's answers, as in the proof of adaptive composition."""
    noisy, told, moved = release._Sums.noisy, [], []

    def recorded(self, exact, reach, share):
        told.append((exact, noisy(self, exact, reach, share)))
        return told[-1][1]

    def replayed(self, exact, reach, share):
        noisy(self, exact, reach, share)
        before, answer = told[len(moved)]
        moved.append(np.square(exact - before).sum() * (self.sigma / answer[1]) ** 2)
        return answer

    north, south = stack_of(np.random.default_rng(0), 126, 60).reshape(2, 63, 12, 12)
    settings = {"algorithm": algorithm, "clock": clock, "privacy": {"epsilon": 9}, "size": 8}
    found = []
    for more, sums in ((north[:0], recorded), (np.full((1, 12, 12), 255), replayed)):
        monkeypatch.setattr(release._Sums, "noisy", sums)
        (folder := tmp_path / sums.__name__).mkdir()
        dataset = write_sites(folder / "sites", np.concatenate([north, more]), south)
        found.append(outputs(folder, dataset, **settings))
    assert found[0] == found[1]
    assert len(moved) == len(told)
    assert 0.3 < sum(moved) <= 1


@pytest.mark.sampled
@pytest.mark.usefixtures("repeatable_noise")
@pytest.mark.parametrize("algorithm", sorted(ALGORITHMS.keys() - {"gossip-samples"}))
def test_without_its_clipped_gradients_dp_sgd_knows_nothing_of_the_images(
    tmp_path, monkeypatch, algorithm
):
    """The number of images is not covered, so it is equal. `test_dpsgd` checks the clipping."""
    shares = PrivacyTerms.shares

    def without_real(self, lengths_NB):
        shares_NB = shares(self, lengths_NB)
        shares_NB[:, : self.present_NB.shape[1]] = 0
        return shares_NB

    monkeypatch.setattr(PrivacyTerms, "shares", without_real)
    settings = {"algorithm": algorithm, "model": "mlp-digits", "privacy": {"noise": 1}}
    settings |= {"iterations": 4, "batch_size": 4, "site": {"min_patients": LIMIT}}
    if algorithm not in ("standalone", "centralised"):
        settings["exchange_every"] = 2
    found = []
    for white in (60, 255):
        (folder := tmp_path / str(white)).mkdir()
        images = stack_of(np.random.default_rng(white), 30, white)
        dataset = write_sites(folder / "sites", images[:12], images[12:])
        found.append(outputs(folder, dataset, **settings))
    assert found[0] == found[1]
