"""Which images count as one patient's."""

import numpy as np
import pytest

from p2pgan.data.images._patients import grouped
from p2pgan.data.images._sparing import Split
from p2pgan.data.images._words import may_be_patients
from p2pgan.data.images.decode import APART
from p2pgan.data.images.fitting import FittedImages, silent
from p2pgan.data.images.tree import ImageEntry


def groups(tags, together):
    """Returns the groups of images, given the patient ids in their DICOM tags."""
    files = [ImageEntry((f"{n}.dcm",), (0, 0, 0), "", None, (), "") for n in range(len(tags))]
    found = FittedImages(np.zeros((len(tags), 1, 1, 1)), files, [], [], [], patients=tags)
    return grouped("scans", found, together, silent)


@pytest.fixture
def private():
    token = APART.set(True)
    yield
    APART.reset(token)


@pytest.mark.usefixtures("private")
@pytest.mark.parametrize("together", ["auto", "patient"])
def test_with_privacy_one_more_patient_changes_no_other_image_s_group(together):
    tags = ["a"] * 12 + ["b"] * 12 + ["c"] * 12
    whole = groups(tags, together)
    for count in (12, 24):
        fewer = groups(tags[:count], together)
        assert (fewer.names, fewer.unit) == (whole.names[:count], whole.unit)


def test_without_privacy_an_id_that_all_images_share_names_no_patient():
    assert {*groups(["anonymous"] * 12, "auto").sources} == {""}
    assert {*groups(["a", "b"] * 12, "auto").sources} == {"DICOM tags"}


@pytest.mark.parametrize(
    ("names", "is_doubtful"),
    [
        ("s1 s2 s3 s4 s5", True),
        ("X_5200 X_5237 X_B3KD", True),
        ("3fa9c2 9bdeaf 77c01e a41f0b 5e5e21", True),
        ("1 2 3 4 5 6 7 8 9 10 11", True),
        ("0 1 2 3 4 5 6 7 8 9", False),
        ("alice bob chidi", True),
        ("Jürgen_Müller AnnaOkafor Wanjiru_Mwangi Tuva_Lund", True),
        ("OKAFOR^CHIDI Lund,Tuva", True),
        ("Mrs_Okafor Mrs_Lund", True),
        ("Anna_Smith_tumor Bob_Lee_cyst", True),
        ("Kim_Ara Kim_Bo Kim_Dae Kim_Eun Kim_Ha Kim_Ji Kim_Min", True),
        ("daisy rose iris lily violet jasmine poppy heather", False),
        ("martin robin jay wren", False),
        ("Clark_I Clark_II Clark_III Clark_IV Clark_V", False),
        ("Weber_A Weber_B Weber_C", False),
        ("ANA_positive ANA_negative", False),
        ("Smith_fracture Jones_fracture normal", False),
        ("Pneumonia,Viral Pneumonia,Bacterial Normal", False),
        ("10^3 10^4", False),
        ("Viral_Pneumonia Lung_Opacity Wilson_Disease", False),
        ("T1 T2 FLAIR", False),
        ("grade_0 grade_1 grade_2 grade_3 grade_4", False),
        ("01_TUMOR 02_STROMA 03_COMPLEX 04_LYMPHO 05_DEBRIS", False),
        ("covid2019 normal", False),
    ],
)
def test_codes_may_be_patients_and_words_are_classes(names, is_doubtful):
    assert may_be_patients(names.split()) == is_doubtful


@pytest.mark.parametrize("seed", range(40))
def test_the_test_split_pushes_no_class_below_the_limit(seed):
    rng = np.random.default_rng(seed)
    counts, keeps_small = rng.integers(3, 9, rng.integers(1, 4)), bool(seed % 2)
    patients = np.repeat(range(counts.sum()), rng.integers(2, 5, counts.sum()))
    labels = np.repeat(range(len(counts)), counts)[patients]
    split = Split([*map(str, labels)], [*map(str, patients)], [rng.bytes(8) for _ in labels])
    chosen = np.isin(patients, rng.choice(patients, 3))
    is_test = split.spared(chosen, 6, keeps_small=keeps_small)
    assert is_test.sum() >= 2
    for label, count in enumerate(counts):
        if keeps_small or count >= 6:
            assert len({*patients[~is_test & (labels == label)]}) >= min(6, count)
    assert counts.max() <= 6 or not {*patients[is_test]} & {*patients[~is_test]}
