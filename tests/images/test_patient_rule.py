"""However a site has laid out its images, the patient is the unit of every protection."""

import re
from collections import Counter
from pathlib import Path

import numpy as np
import pytest

from p2pgan.config.run import RunConfig
from p2pgan.config.toml import with_settings
from p2pgan.errors import DataError
from p2pgan.images.reading.rules import ChoiceError
from p2pgan.plan.prepare import prepare
from tests.images.reading.formats import dicom, picture
from tools.defaults import best_settings

LIMIT = 16
SURNAMES = [
    a + b for a in ("Oka", "Lu", "Mwa", "Te", "Bri", "Za") for b in ["for", "nd", "ngi", "sh", "mo"]
]

CERTAIN = (
    "{kind}/MRN{id}/{n}.png",
    "{kind}/AB{id}X/visit{n}/scan.png",
    "{kind}/site2/{id}/{n}.png",
    "{kind}/p{p}/{n}.png",
    "{kind}/{name}^ADA/{n}.png",
    "{kind}/{name}/frame_{n:04}.png",
    "{kind}/patientID_{id}_{n}.png",
    "{kind}/video{p}_{n:05}.png",
    "{kind}/a{p}-frame{n}.png",
    "{kind}/S{p}_x{n}00_y256.png",
    "{kind}/{id}_slice{n}.png",
    "{kind}/wsi{p}/{n}.png",
    "{kind}/Patient.{p}.{n}.png",
    "{kind}/paciente{p}_{n}.png",
    "{kind}/op{p}.mp4_{n:04}.png",
    "{kind}/{name}_MOV-{n}_jpg.rf.0a.png",
)
DOUBTFUL = (
    "{kind}/{name}/{n}.png",
    "{kind}/k{p}/{n}.png",
    "{kind}/sample{p}/{n}.png",
    "{kind}/{name}_photos/{n}.png",
    "{kind}/{p}/{n}.png",
    "{kind}/{name}/series000{n}/1.png",
    "{kind}/{name}_tile_{n}.png",
    "{kind}/A{p}_{n}00_512.png",
    "{kind}/{id}_{n}.png",
    "{kind}/{id}-{n:04}.png",
    "{kind}/{id}.{n}.png",
    "{kind}/P{p:03}_img{n}.png",
    "{kind}/{kind}_pt{p}_left_{n}.png",
    "{kind}/Patient {name} ({n}).png",
    "{kind}/VID_20240501_{id}_{n:04}.png",
)
WAYS = {
    "a simulation": {"dataset": "folder:scans", "nodes": 2},
    "a site": {"data": "scans", "nodes": 1},
    "a private simulation": {"dataset": "folder:scans", "nodes": 2, "privacy.noise": 1.0},
    "a private site": {"data": "scans", "nodes": 1, "privacy.noise": 1.0},
}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("p2pgan.paths.usual_store", lambda: tmp_path / "store")


def write(layout, rng, rare=2, part=lambda patient, number: ""):
    """Writes 26 patients of one class and `rare` of another. A pixel holds the patient's number."""
    for p in range(26 + rare):
        kind, count = ("common", rng.integers(2, 4)) if p < 26 else ("rare", rng.integers(12, 16))
        for n in range(count):
            name = layout.format(kind=kind, id=48210 + 7 * p, p=p, name=SURNAMES[p], n=n + 1)
            pixels = rng.integers(256, size=(8, 8), dtype=np.uint8)
            pixels[0, 0] = p
            picture(Path("scans", part(p, n), name), pixels)


def planned(way="a site", **settings):
    given = {"train.conditional": True, "model": "mlp-digits", "batch_size": 2, "iterations": 1}
    if "simulation" in way:
        given["classes"] = ["common", "rare"]
    return prepare(with_settings(RunConfig(), given | WAYS[way] | settings), Path())


def patients(images):
    return {*images[:, 0, 0, 0].tolist()}


def trained(plan):
    return [patients(plan.dataset.images[shard]) for shard in plan.shards.values()]


@pytest.mark.parametrize("layout", CERTAIN + DOUBTFUL)
def test_no_class_under_the_limit_is_learned_and_no_patient_is_divided(layout):
    seed = (CERTAIN + DOUBTFUL).index(layout)
    write(layout, np.random.default_rng(seed))
    for way in WAYS:
        try:
            plan = planned(way)
        except ChoiceError as question:
            assert layout in DOUBTFUL and "site.together" in str(question)  # noqa: PT017, PT018
            continue
        every = set().union(*trained(plan))
        assert max(every) < 26, way
        assert len(every) >= LIMIT
        assert every.isdisjoint(patients(plan.dataset.test_images))
        if "private" in way:
            assert plan.dataset.unit == "patient"
            assert sum(map(len, trained(plan))) == len(every), "each spends ε at one node"


@pytest.mark.parametrize("layout", DOUBTFUL)
def test_doubtful_names_are_taken_for_patients_if_that_costs_nothing(layout):
    write(layout, np.random.default_rng(0), rare=0)
    assert (
        len({*planned(**{"train.conditional": False, "classes": ["common"]}).dataset.patients})
        <= 26
    )


@pytest.mark.parametrize(("answer", "learns_rare"), [(0, False), (1, True)])
def test_each_answer_that_the_question_offers_ends_it(answer, learns_rare):
    write(DOUBTFUL[0], np.random.default_rng(0))
    with pytest.raises(ChoiceError) as question:
        planned()
    together = re.findall(r"site\.together=(\w+)", str(question.value))[answer]
    assert (26 in trained(planned(**{"site.together": together}))[0]) == learns_rare


@pytest.mark.parametrize(
    "layout",
    [
        "{kind}/{p}_{n}.png",
        "{kind}/images/{p}-{n}.png",
        "{kind}/batch_{n}/{p}.png",
        "{kind}/site{n}/IMG_2024050{n}_{id}.png",
        "{kind}/{n}0X/{p}.png",
    ],
)
def test_other_names_make_no_patients(layout):
    write(layout, np.random.default_rng(0))
    assert {26, 27} <= trained(planned())[0]


ORDINARY = (
    "{kind}/IMG_{count:04}.jpg",
    "{kind}/{kind}.{n}.jpg",
    "{synset}/{synset}_{count}.JPEG",
    "{kind}/{synset}_{n}.JPEG",
    "{k:03}/{count}.png",
    "{k:02}000/{count}.png",
    "{k:05}/{k:05}_{half:05}_{n:05}.png",
    "{kind}/c{k}_{n}.png",
    "{kind}/r_{n}_100.jpg",
    "{kind}/cam{half}_{n}.png",
    "{kind}/{kind}_patch_{n}.png",
    "{kind}/{kind}_1024_{n}.png",
    "{kind}/Scan_2024-05-01_{n:03}.png",
    "{kind}/1.2.826.0.1.3680043.{count}.png",
    "{kind}/{kind}_photos/{n}.png",
    "{kind}/1920x1080/{n}.png",
    "{kind}/resized_256/{n}.png",
    "{kind}/batch_000{half}/{n}.png",
)


def planned_unasked(path="scans"):
    given = {"data": path, "nodes": 1, "batch_size": 2, "score.scorer": "random"}
    config = with_settings(RunConfig(), given)
    return prepare(with_settings(config, best_settings(config, given, "daemon", Path())), Path())


@pytest.mark.parametrize("layout", ORDINARY)
def test_ordinary_layouts_raise_no_question_and_lose_no_image(layout):
    rng = np.random.default_rng(0)
    for count in range(60):
        k, n = divmod(count, 20)
        names = {"kind": ("daisy", "iris", "rose")[k], "synset": f"n0{1440764 + 911 * k}"}
        name = layout.format(k=k, n=n, half=n % 2, count=count, **names)
        picture(Path("scans", name), rng.integers(256, size=(8, 8), dtype=np.uint8))
    data = planned_unasked().dataset
    assert (len(data.images) + len(data.test_images), data.patients) == (60, None)


def test_the_question_offers_the_sign_that_ends_the_ids():
    write("{kind}/P{p:03}_{n}.png", np.random.default_rng(0))
    with pytest.raises(ChoiceError, match=r"site\.together=name:_`"):
        planned()
    assert max(trained(planned(**{"site.together": "name:_"}))[0]) < 26


@pytest.mark.parametrize("layout", ["MRN{id}/{kind}{n}.png", "{name}^ADA/{kind}{n}.png"])
def test_top_folders_are_patients_in_a_run_without_classes(layout):
    write(layout, np.random.default_rng(0))
    with pytest.raises(DataError, match=r"30 patients.* has 2[0-8]"):
        planned(**{"train.conditional": False, "site.min_patients": 30})


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("seed", range(2))
def test_a_marked_split_that_divides_a_patient_loses_those_test_images(seed, way):
    rng = np.random.default_rng(seed)
    divided, tests = rng.permutation(26)[:8].reshape(2, 4).tolist()

    def part(patient, number):
        return "test" if patient in tests or (patient in divided and number) else "train"

    write(CERTAIN[seed], rng, part=part)
    data = planned(way).dataset
    assert patients(data.test_images) == {*tests}
    assert [Counter(data.images[:, 0, 0, 0].tolist())[one] for one in divided] == [1] * 4


SCREENS = {
    "a screenshot": lambda n, pixels: picture(Path(f"scans/Screenshot {n}.png"), pixels),
    "ultrasound": lambda n, pixels: dicom(Path(f"scans/u{n}.dcm"), np.uint16(pixels), "US"),
    "a capture": lambda n, pixels: dicom(
        Path(f"scans/c{n}.dcm"), np.uint16(pixels), "OT", SOPClassUID="1.2.840.10008.5.1.4.1.1.7"
    ),
}


@pytest.mark.parametrize("kind", SCREENS)
@pytest.mark.parametrize("count", [1, 12])
def test_images_that_may_show_a_name_are_not_trained_on_unasked(kind, count):
    rng = np.random.default_rng(count)
    for n in range(30):
        picture(Path(f"scans/{n}.png"), rng.integers(256, size=(8, 8), dtype=np.uint8))
    for n in range(count):
        SCREENS[kind](n, rng.integers(256, size=(8, 8), dtype=np.uint8))

    def read(choice):
        data = planned(**{"train.conditional": False, "site.burned_in_text": choice}).dataset
        return len(data.images) + len(data.test_images)

    assert (read("skip"), read("keep")) == (30, 30 + count)
    if count == 1:
        assert read("ask") == 30
    else:
        with pytest.raises(ChoiceError, match=r"patient's name.*site\.burned_in_text"):
            read("ask")


@pytest.mark.parametrize("listed", [1, 0.4])
def test_a_table_of_patients_is_never_dropped_in_silence(listed):
    write("{kind}{p}-{n}.png", np.random.default_rng(0))
    names = sorted((path.name for path in Path("scans").iterdir()), reverse=True)
    rows = [f"{name},{name.split('-')[0]}" for name in names[: int(listed * len(names))]]
    table = Path("scans/people.csv")
    table.write_text("\n".join(["file,patient", *rows]))
    data = planned(**{"train.conditional": False}).dataset
    assert len({*data.patients, *data.test_patients}) <= len(names) - 22
    table.write_text("\n".join(["file,patient", *rows, f"{names[0]},other"]))
    with pytest.raises(ChoiceError, match="listed twice"):
        planned(**{"train.conditional": False})


PEOPLE = ["Anna Smith", "John Miller", "Maria Garcia"]


def of_three_patients(key, values):
    """Writes 75 images of three patients, whom a column or an array names, and plans a run."""
    images = np.random.default_rng(0).integers(256, size=(75, 8, 8), dtype=np.uint8)
    if key.endswith("[]"):
        np.savez(path := "scans.npz", images=images, **{key[:-2]: values * 25})
    else:
        for n, pixels in enumerate(images):
            picture(Path(path := "scans", f"{n}.png"), pixels)
        rows = (f"{n}.png,{values[n % 3]}" for n in range(75))
        Path("scans/labels.csv").write_text("\n".join([f"file,{key}", *rows]))
    return planned_unasked(path)


@pytest.mark.parametrize(
    "key",
    [
        *("patient_code", "Patient Identifier", "Record No", "patient_ids[]", "subjects[]"),
        *("pt_id", "donor", "slide_id", "video_id", "StudyInstanceUID", "mrn[]", "slide_ids[]"),
    ],
)
def test_patients_are_found_under_the_names_that_people_give_them(key):
    with pytest.raises(DataError, match="at least 16 patients"):
        of_three_patients(key, ["a7", "b9", "c3"])


@pytest.mark.parametrize("source", ["path", "column", "table"])
def test_the_slides_of_one_patient_count_once(source):
    write(
        "{kind}/" + ("patient{p}_{n}.png" if source == "path" else "{p}-{n}.png"),
        np.random.default_rng(0),
    )
    files = [path.relative_to("scans") for path in Path("scans").rglob("*.png")]
    slides = ["file,slide_id", *(f"{file},q{n}" for n, file in enumerate(files))]
    people = ["patient", *(file.name.split("-")[0] for file in files)]
    if source == "column":
        slides = [*map(",".join, zip(slides, people, strict=True))]
    elif source == "table":
        rows = map("{},{}".format, ["file", *files], people, strict=True)
        Path("scans/who.csv").write_text("\n".join(rows))
    Path("scans/about.csv").write_text("\n".join(slides))
    assert max(trained(planned())[0]) < 26


def test_patients_in_merged_cells_raise_a_question():
    write("{p}-{n}.png", np.random.default_rng(0))
    names = sorted(path.stem.split("-") for path in Path("scans").iterdir())
    rows = (f"{p}-{n}.png,{p * (n == '1')}" for p, n in names)
    Path("scans/metadata.csv").write_text("\n".join(["file,patient", *rows]))
    with pytest.raises(ChoiceError, match="patient above"):
        planned_unasked()


@pytest.mark.parametrize(
    ("key", "values"),
    [
        ("name", PEOPLE),
        ("who", ["Wanjiru Mwangi", "Tuva Lund", "Chidi Okafor"]),
        ("id", ["48210", "48377", "50012"]),
        ("label", PEOPLE),
        ("labels[]", PEOPLE),
    ],
)
def test_names_and_ids_in_a_table_or_an_array_become_no_classes_unasked(key, values):
    with pytest.raises(ChoiceError, match="patients or classes"):
        of_three_patients(key, values)


@pytest.mark.parametrize(
    ("key", "values"), [("finding", ["cyst", "polyp", "normal"]), ("label", ["A1", "B2", "C3"])]
)
def test_other_labels_raise_no_question(key, values):
    assert len({*of_three_patients(key, values).dataset.labels}) == 3


@pytest.mark.parametrize("name", ["metadata.csv", "people.csv"])
@pytest.mark.parametrize("flaw", [b'x.png,"p1', b"x.png,p1,too,many", b"x.png,\x81\x8d"])
def test_an_unreadable_table_stops_a_run_without_classes_only_if_it_has_patients(name, flaw):
    write("{kind}{p}-{n}.png", np.random.default_rng(0))
    rows = [f"{path.name},{path.name.split('-')[0]}".encode() for path in Path("scans").iterdir()]
    Path("scans", name).write_bytes(b"\n".join([b"file,patient", *rows, flaw]))
    with pytest.raises(ChoiceError, match=name):
        planned(**{"train.conditional": False})
    Path("scans", name).write_bytes(b"\n".join([b"file,remark", *rows, flaw]))
    assert planned(**{"train.conditional": False}).dataset.patients is None
