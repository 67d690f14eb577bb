"""The one interface through which the core reaches `images/`.

Write `image_product.NAME` where a run has a user's images, or one of the models for them. A name is
imported at its first use, so that other runs import nothing of `images/`.
"""

import importlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from p2pgan.images.given import held_data
    from p2pgan.images.joint.family import JointFamily, has_critic
    from p2pgan.images.joint.lanes import LANES_MAX
    from p2pgan.images.joint.md_joint import (
        JointCoordinator,
        JointPayloads,
        joint_workers,
        judge_of,
    )
    from p2pgan.images.joint.networks import JointGenerator
    from p2pgan.images.joint.site_table import move_sites
    from p2pgan.images.loading import one_data_set, own_images, resized
    from p2pgan.images.mask_check import route_lines, unlike_masks
    from p2pgan.images.min_patients import protected, small_sites, trained_classes, unlisted_classes
    from p2pgan.images.mixture.family import MixtureFamily, MixtureTask
    from p2pgan.images.reading.briefing import without_plan
    from p2pgan.images.reading.mask_survey import agreed_labels, shortened
    from p2pgan.images.reading.own import site_places
    from p2pgan.images.reading.units import encoded, in_units
    from p2pgan.images.release.checking import check_at_site, check_samples
    from p2pgan.images.surveying import (
        check_folders,
        folder_classes,
        mask_marks_of,
        plan_without,
        surveys_of,
    )
else:  # hidden from type checkers, which would accept any name because of `__getattr__`
    _NAMES = {
        "given": ("held_data",),
        "joint.family": ("JointFamily", "has_critic"),
        "joint.lanes": ("LANES_MAX",),
        "joint.md_joint": ("JointCoordinator", "JointPayloads", "joint_workers", "judge_of"),
        "joint.networks": ("JointGenerator",),
        "joint.site_table": ("move_sites",),
        "loading": ("one_data_set", "own_images", "resized"),
        "mask_check": ("route_lines", "unlike_masks"),
        "min_patients": ("protected", "small_sites", "trained_classes", "unlisted_classes"),
        "mixture.family": ("MixtureFamily", "MixtureTask"),
        "reading.briefing": ("without_plan",),
        "reading.mask_survey": ("agreed_labels", "shortened"),
        "reading.own": ("site_places",),
        "reading.units": ("encoded", "in_units"),
        "release.checking": ("check_at_site", "check_samples"),
        "surveying": (
            "check_folders",
            "folder_classes",
            "mask_marks_of",
            "plan_without",
            "surveys_of",
        ),
    }
    _HOMES = {name: home for home, names in _NAMES.items() for name in names}

    def __getattr__(name: str) -> object:
        if name not in _HOMES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(f"p2pgan.images.{_HOMES[name]}"), name)
