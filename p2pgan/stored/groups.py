"""Reads which edition of a group a run folder holds, whichever version has written it.

A study counts as the first edition of a group, so its sites go on with a second one.
"""

from itertools import combinations
from pathlib import Path
from typing import Any

from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.config.toml import config_from, flat, merge, nested, read_settings, value_of
from p2pgan.overlay import files
from p2pgan.overlay.graph import Overlay, RawEdge, RawGraph, RawNode, assemble
from p2pgan.overlay.group_file import CODE, Slots, as_group, caller_address, code_of, with_slots
from p2pgan.record.rundir import RunDirectory
from p2pgan.stored.settings import FORMAT, revision_of
from p2pgan.stored.studies import SLOTS, Study, addresses_in, study_in
from p2pgan.user_code import is_own


def edition_in(run: RunDirectory) -> Overlay | None:
    """Returns the group file with which a run was begun, or `None` if the folder holds no run.

    Raises:
        P2PGanError: if it is damaged.
    """
    if study := study_in(run.path):
        return _first_edition(study, run.path)
    return files.read(run.overlay_json) if run.overlay_json.is_file() else None


def edition_of_record(folder: Path) -> Overlay | None:
    """Returns the study in a folder as a first edition, or `None` if it holds none."""
    study = study_in(folder)
    return _first_edition(study, folder) if study else None


def is_unmarked_first(run: RunDirectory, group: Overlay, first_code: str) -> bool:
    """Returns whether a run of 0.6.0 with the overlay `group` is the edition `first_code`.

    Such a run may have been resumed with a changed file, of which it has no copy, so it is known by
    its members.
    """
    if run.run_toml.is_file() and run.read_run_toml().get("edition"):
        return False
    return code_of(group).rpartition("-")[0] == first_code.rpartition("-")[0]


def keeps_all_networks(run: RunDirectory) -> bool:
    """Returns whether the version that wrote a run kept earlier editions whole."""
    return revision_of(run.read_run_toml()) < FORMAT


def names_start(config: RunConfig, path: Path) -> bool:
    """Returns whether a run of 0.6.0, which has stored no digest of `--from`, was given `path`."""
    return not config.edition and config.start_from == str(path)


def _first_edition(study: Study, folder: Path) -> Overlay:
    at, addresses, nodes = str(folder), addresses_in(folder, study), []
    for name in study.current:
        key = study.admitted[name].public_key
        address = addresses.get(name) or caller_address(key)
        nodes.append(RawNode(name, {"address": address, "public_key": key}, at))
    edges = [RawEdge(*pair, {}, at) for pair in combinations(study.current, 2)]
    # The sites may know of different members, but all have the same terms.
    graph = assemble(RawGraph({CODE: f"1-{study.id[:8]}-{study.id[8:16]}"}, nodes, edges), at)
    group = as_group(Overlay(f"group-{len(graph)}", graph), _group_settings(study, folder))
    return with_slots(group, Slots(sites=study.slots(SLOTS))) if study.has_keyed_slots else group


def _group_settings(study: Study, folder: Path) -> dict[str, Any]:
    """Returns the settings that decide what is trained and what leaves a site.

    The others served the study's own way of exchanging, so a group takes its defaults for them.
    """
    run_toml = RunDirectory(folder).run_toml
    tables = read_settings(run_toml) if run_toml.is_file() else study.settings
    config = config_from({k: v for k, v in tables.items() if k != "revision"}, at=str(folder))
    kind = model_kind(config.model)
    keys = ["minutes" if config.minutes else "iterations", "algorithm", "masks"]
    keys += ["score.scorer", "score.shared"]
    values = {key: value_of(config, key) for key in keys}
    if config.privacy.is_on:  # as it was asked for, since each site derives its own noise
        values |= flat({"privacy": study.settings["privacy"]})
        values.pop("privacy.from_images", None)
    if kind.traits.is_private:  # the group chooses the mixture for its number of sites
        values |= {"size": kind.side, "site.color": "gray" if kind.is_gray else "color"}
        values |= {key: value_of(config, key) for key in ("classes", "train.conditional")}
    elif not is_own(config.model or ""):
        values["model"] = config.model
    values = {key: value for key, value in values.items() if value != value_of(RunConfig(), key)}
    listed = {key: [*one] if isinstance(one, tuple) else one for key, one in values.items()}
    return merge({"dataset": "own"}, *(nested(key, value) for key, value in listed.items()))
