"""Which images count as one patient's."""

import numpy as np
import pytest

from p2pgan.data.datasets import Dataset
from p2pgan.errors import DataError
from p2pgan.images.reading.fitting import FittedImages
from p2pgan.images.reading.held_out import Sparing, with_enough_tests
from p2pgan.images.reading.patients import PatientIds, grouped, tell
from p2pgan.images.reading.rules import Rules
from p2pgan.images.reading.tree import ImageEntry
from p2pgan.images.reading.words import may_be_patients
from p2pgan.text.notes import unheard


def groups(tags, together, **rules):
    """Returns the groups of images, given the patient ids in their DICOM tags."""
    files = [ImageEntry((f"{n}.dcm",), (0, 0, 0), "", None, (), "") for n in range(len(tags))]
    found = FittedImages(
        np.zeros((len(tags), 1, 1, 1)), files, [], [], [], Rules(**rules), patients=tags
    )
    return grouped("scans", found, together, unheard)


@pytest.mark.parametrize("together", ["auto", "patient"])
def test_with_privacy_one_more_patient_changes_no_other_image_s_group(together):
    tags = ["a"] * 12 + ["b"] * 12 + ["c"] * 12
    whole = groups(tags, together, is_private=True)
    for count in (12, 24):
        fewer = groups(tags[:count], together, is_private=True)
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
        ("Wanjiru_Mwangi Tuva_Lund Chidi_Okafor", True),
        ("wanjiru_mwangi tuva_lund", True),
        ("OkaforChidi LundTuva MwangiWanjiru normal", True),
        ("AnnualCrop Forest HerbaceousVegetation Highway PermanentCrop SeaLake", False),
        ("Fuji_Apple Gala_Apple", False),
        ("golden_retriever german_shepherd", False),
        ("Acer_rubrum Quercus_alba", False),
        ("n01440764 n02102040 n02979186 n03000684 n03028079", False),
        ("no_tumor glioma_tumor pituitary_tumor", False),
        ("basal_cell_carcinoma actinic_keratosis", False),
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
    split = Sparing([*map(str, labels)], [*map(str, patients)], [rng.bytes(8) for _ in labels])
    chosen = np.isin(patients, rng.choice(patients, 3))
    is_test = split.spared(chosen, 6, keeps_small=keeps_small)
    assert is_test.sum() >= 2
    for label, count in enumerate(counts):
        if keeps_small or count >= 6:
            assert len({*patients[~is_test & (labels == label)]}) >= min(6, count)
    assert counts.max() <= 6 or not {*patients[is_test]} & {*patients[~is_test]}


def groups_at(paths, together, tags=None, patient=""):
    """Returns the groups of images at these paths, whose folders are neither splits nor classes."""
    parts = [tuple(path.split("/")) for path in paths]
    files = [ImageEntry(one, (0, 0, 0), "", None, one[:-1], patient) for one in parts]
    found = FittedImages(
        np.zeros((len(files), 1, 1, 1)),
        files,
        [],
        [],
        [],
        Rules(),
        patients=tags or [""] * len(files),
    )
    return grouped("scans", found, together, unheard)


@pytest.mark.parametrize(
    ("together", "one", "same", "other"),
    [
        ("patient", "Patient_007/a.png", "x/patient7_b.png", "patient70.png"),
        ("patient", "sub-siteA3/anat/a.png", "sub-siteA3_T2.png", "sub-siteB3_T2.png"),
        ("patient", "B_01/B_01_t1.nii", "B_01/B_01_t2.nii.gz", "B_02/B_02_t1.nii"),
        ("patient", "imagesTr/liver_1_0000.png", "imagesTr/liver_1_0001.png", "liver_02_0001.nii"),
        ("folder", "ann/left/a.png", "ann/right/b.png", "bob/left/a.png"),
        ("name:_", "x/17_left_a.png", "y/17_right.png", "x/170_left_a.png"),
    ],
)
def test_the_names_of_files_and_folders_tell_a_patients_images(together, one, same, other):
    found = groups_at([one, same, other], together)
    assert found.names[0] == found.names[1] != found.names[2]
    assert found.unit == "patient"


def test_a_table_overrules_a_dicom_tag_and_a_tag_overrules_a_name():
    paths = ["patient1.dcm", "patient2.dcm", "patient3.dcm"]
    assert groups_at(paths, "patient", ["a", "b", "study c"]).names == ["a", "b", "patient-3"]
    assert groups_at(paths, "patient", [*"abc"], patient="listed").names == ["listed"] * 3


def test_patients_are_not_certain_while_an_image_lacks_an_id_but_its_file_stays_whole():
    paths = ["patient1.png", "showcase1.tif", "showcase1.tif", "single.png"]
    found = groups_at(paths, "patient", [""] * 4)
    assert found.names == ["patient-1", "file showcase1.tif", "file showcase1.tif", ""]
    assert found.unit == "file"
    assert groups_at(["1_a.png", "1_b.png", "2.png"], "name:_").unit != "patient"


@pytest.mark.parametrize(("together", "words"), [("patient", "no patient ids"), ("name", "SEPAR")])
def test_a_grouping_that_cannot_be_followed_is_refused(together, words):
    with pytest.raises(DataError, match=words):
        groups_at(["a.png", "b.png"], together)


@pytest.mark.parametrize(("others", "together"), [(1, "none"), (2, "patient")])
def test_patients_stay_together_only_if_the_largest_leaves_two_images_for_tests(others, together):
    assert groups(["a"] * 9 + ["b"] * others, "auto").together == together


@pytest.mark.parametrize(
    ("names", "words"),
    [
        (["a", "a", "b", "b"], "each of 2 patients stay together"),
        (["a", "b", "b", "c"], "divides 1 of the 3 patients or volumes, such as `b`"),
        (["a", "b", "c", "d"], "no two images belong"),
        (["a", "a", "b", ""], "1 of 4 images have no patient id"),
    ],
)
def test_the_user_is_told_what_the_split_really_keeps_together(names, words):
    said, found = [], PatientIds("patient", names, [name and "folders" for name in names])
    tell(found, [True, True, False, False], said.append)
    assert [words in line for line in said] == [True]


def test_duplicates_return_from_the_tests_together():
    digests = [bytes([number]) for number in (0, 1, 1, 2, 3, 4, 5, 6)]
    split = Sparing([*"xxyyyyyy"], [""] * 8, digests)
    is_test = split.spared(np.isin(range(8), [1, 2]), 2, keeps_small=False)
    assert not is_test[:3].any()
    assert is_test.sum() == 2


@pytest.mark.parametrize("tests", [0, 1, 2])
def test_missing_test_images_are_training_images_with_their_patients_and_a_warning(tests):
    own, held, said = np.arange(5), np.arange(10, 10 + tests), []
    data = Dataset("own", own, own + 20, held, held + 20, 99, patients=own, test_patients=held)
    found = with_enough_tests(data, said.append)
    assert found.test_images.tolist() == [*held, 0, 1][:2]
    assert found.test_patients.tolist() == (found.test_labels - 20).tolist() == [*held, 0, 1][:2]
    assert ["too good" in line for line in said] == [True] * (tests < 2)
