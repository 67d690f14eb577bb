"""Nothing that is meant for sharing holds a patient's id, a name or a path, and nor does traffic.

Two sites have marked images in different layouts. Each has two classes with enough patients, and
one whose many images are of only two.
"""

import csv
import re
import zipfile
from pathlib import Path

import numpy as np
import pytest
from PIL import Image
from pydicom.dataset import Dataset, FileMetaDataset
from pydicom.uid import ExplicitVRLittleEndian, MRImageStorage, generate_uid

import p2pgan
from tests.daemon.forked import Forked
from tests.docs.terminal import done
from tests.ports import free_ports

pytestmark = [
    pytest.mark.slow,
    pytest.mark.usefixtures("pretrained", "blank_figures", "rough_audits", "no_forecasts"),
]

MARK = re.compile(rb"(?i)zqmark\w+|MRN48\d{3}")
SITES, RARE = ("north", "south"), "zqmarkrare"
PATIENTS = {"dark": (24, 2), "light": (24, 2), RARE: (2, 20)}
"""The number of patients of each class, and of images of each."""

SMALL = "--set score.scorer=random --set score.samples=8 --set score.times=1"
PRIVATE = "--set privacy.epsilon=50 --set train.conditional=true"

OVERHEARD = """
import runpy, zmq
heard, send = open("traffic", "ab", buffering=0), zmq.Socket.send
def overheard(socket, data, *arguments, **named):
    heard.write(bytes(data))
    return send(socket, data, *arguments, **named)
zmq.Socket.send = overheard
runpy.run_module("p2pgan", run_name="__main__")
"""
"""Runs a command, and keeps all that it sends, before that is encrypted."""

LAYOUTS = {
    "patient folders": "{label}/{patient}/{number}.png",
    "ids in names": "{label}/{patient}_slice{number}.png",
    "table": "zqmarkscans/zqmarkfile{serial}.png",
    "dicom": "{label}/zqmarkfile{serial}.dcm",
}


def write_dicom(path, pixels, patient):
    data = Dataset()
    data.file_meta = FileMetaDataset()
    data.file_meta.TransferSyntaxUID = ExplicitVRLittleEndian
    data.SOPClassUID, data.Modality = MRImageStorage, "MR"
    data.SOPInstanceUID = generate_uid(entropy_srcs=[str(path)])
    data.PatientID, data.PatientName, data.InstitutionName = patient, "Zqmarkname^A", "Zqmarkplace"
    data.set_pixel_data(pixels, "MONOCHROME2", 8)
    data.save_as(path, enforce_file_format=True)


def write_site(folder, layout, rng):
    ids, rows = iter(rng.permutation(1000)), []
    for shade, (label, (patients, each)) in zip((60, 190, 125), PATIENTS.items(), strict=True):
        for patient in (f"MRN48{next(ids):03}" for _ in range(patients)):
            for number in range(each):
                name = LAYOUTS[layout].format(
                    label=label, patient=patient, number=number, serial=len(rows)
                )
                (path := folder / name).parent.mkdir(parents=True, exist_ok=True)
                pixels = (shade + rng.integers(-50, 50, (20, 20))).astype(np.uint8)
                if layout == "dicom":
                    write_dicom(path, pixels, patient)
                else:
                    Image.fromarray(pixels).save(path)
                rows.append((name, label, patient))
    if layout == "table":
        with (folder / "metadata.csv").open("w", newline="") as file:
            csv.writer(file).writerows([("file_name", "label", "patient_id"), *rows])


def train_together(root, options):
    paths = " ".join(str(root / site / "scans") for site in SITES)
    done(f"train {paths} --out {root / 'run'} --set engine.threads=1 {options}")
    return root / "run", []


def train_as_group(root, options):
    """Also returns the traffic, the group file, and the logs, which sites may send each other."""
    ports = free_ports(2)
    lines = (
        done(f"keys new {site} --host 127.0.0.1:{port} --out {root / site / 'keys'}")
        for site, port in zip(SITES, ports, strict=True)
    )
    (root / "sites.txt").write_text("".join(lines))
    done(f"overlay new --sites {root / 'sites.txt'} --out {root / 'group.json'} {options}")

    def start(site):
        own = ("--data", root / site / "scans", "--out", root / site / "run")
        words = ("node", "start", "--overlay", root / "group.json", *own)
        return Forked("-c", OVERHEARD, *words, cwd=root / site)

    with start("north") as north, start("south") as south:
        for node in (north, south):
            assert node.wait() == 0, node.output
    traffic = [root / site / "traffic" for site in SITES]
    assert all(b"light" in path.read_bytes() for path in traffic)
    logs = root.glob("*/run/nodes/*/events.jsonl")
    return root / "north" / "run", [*traffic, root / "group.json", *logs]


def write_shared(run):
    """Writes each kind of file that is meant for sharing into the folder `shared`."""
    Path("shared").mkdir()
    for command in (
        f"sample {run} --count 4 --out shared/samples",
        f"sample {run} --count 4 --out shared/samples.npz",
        f"export {run} --out shared/generator.safetensors",
        f"audit {run} --out shared/audit.html",
        f"logs report {run} --out shared/report.html",
        f"logs export {run} --format csv --out shared/tables",
        f"logs export {run} --format chrome-trace --out shared/trace.json",
    ):
        done(command)
    return [*filter(Path.is_file, Path("shared").rglob("*"))]


def marks_in(path):
    contents = [path.read_bytes(), b"" if path.is_absolute() else bytes(path)]
    if path.suffix == ".npz":
        with zipfile.ZipFile(path) as archive:
            contents += [archive.read(name).replace(b"\0", b"") for name in archive.namelist()]
    return {found for content in contents for found in MARK.findall(content)}


@pytest.mark.parametrize("is_private", [False, True], ids=["plain", "private"])
@pytest.mark.parametrize("train", [train_together, train_as_group])
def test_no_mark_and_no_small_class_leaves_a_site(train, is_private, tmp_path, monkeypatch):
    """Every layout is trained together and in a group, and with and without privacy."""
    monkeypatch.chdir(tmp_path)
    root, rng = tmp_path / "zqmarkhome", np.random.default_rng(int(is_private))
    first = 2 * (is_private != (train is train_as_group))
    for site, layout in zip(SITES, [*LAYOUTS][first : first + 2], strict=True):
        write_site(root / site / "scans", layout, rng)
    run, sent = train(root, f"{SMALL} {PRIVATE if is_private else '-i 4'}")
    figures = (run / "pictures").glob("*.svg")
    found = {path.name: marks_in(path) for path in (*sent, *figures, *write_shared(run))}
    assert not any(found.values()), str({name: marks for name, marks in found.items() if marks})
    assert {path.name for path in Path("shared/samples").glob("*/")} == {"dark", "light"}
    assert p2pgan.open(run).outcome.status == 0
