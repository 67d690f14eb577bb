"""A site withdraws from the result of a run."""

import shutil
from pathlib import Path

import numpy as np
import pytest
import torch
from typer.testing import CliRunner

import p2pgan
from p2pgan.cli.app import app
from p2pgan.config.run import RunConfig
from p2pgan.daemon.directory import node_lock
from p2pgan.errors import CheckpointError, ConfigError, RecordError
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.models import model
from p2pgan.images.release import withdrawing
from p2pgan.plan.slots import size_table_of
from p2pgan.plan.splits import stored_splits
from p2pgan.results.saved import Run
from tests.cli.saved_runs import save_run
from tests.docs import terminal
from tests.docs.terminal import done
from tests.sites import write_shaded

QUICK = "-i 4 --set exchange_every=2 --set score.scorer=random --set score.samples=8"


def trained(root, options):
    write_shaded(root / "north", "dark", side=8)
    write_shaded(root / "south", "light", side=8)
    done(f"train {root / 'north'} {root / 'south'} --out {root / 'run'} {QUICK} {options}")
    return root / "run"


@pytest.fixture(scope="module")
def stored(tmp_path_factory, pretrained):
    return trained(tmp_path_factory.mktemp("sites"), "--model joint-8-gray --set score.times=2")


@pytest.fixture
def path(stored, tmp_path):
    return Path(shutil.copytree(stored, tmp_path / "run"))


def contents(path):
    return {file: file.read_bytes() for file in path.rglob("*") if file.is_file()}


def slots_in(path):
    """Returns the slots that any generator in any checkpoint samples, and that of `north`."""
    run, slots = Run.open(path), set()
    for file in path.rglob("*.safetensors"):
        saved = load(file, run.model)
        for generator in (saved.vectors["G"], saved.generator):
            slots |= run.model.family.slots_with_images(generator)
    return slots, {size_table_of(run.config, run.model, run.overlay).slot("0")}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("name", ["joint-8-gray", "parts-8-gray-x3", "mixture-4-gray-x3"])
def test_erasing_a_site_only_zeroes_values_and_leaves_every_other_site(name, seed):
    pair, rng = model(name), np.random.default_rng(seed)
    before = torch.from_numpy(rng.uniform(0.1, 0.9, pair.generator.size)).float()
    after, slot = before.clone(), int(rng.integers(pair.sites[1]))
    pair.family.erase_site(after, slot)
    assert pair.family.slots_with_images(after) == {*range(pair.sites[1])} - {slot}
    assert after[after != before].eq(0).all()
    if pair.kind.is_read_only:
        was, now = pair.family.parts(before), pair.family.parts(after)
        others = [*{0, 1, 2} - {slot}]
        assert not any(rows[slot].any() for rows in now)
        assert all(a[others].equal(b[others]) for a, b in zip(was, now, strict=True))


def test_a_part_stays_if_it_makes_the_images_of_another_site():
    pair = model("parts-8-gray-x3")
    generator = torch.full((pair.generator.size,), 0.5)
    parts = pair.family.parts(generator)
    parts.routes_SKJ[0, 0, 0] = 1
    pair.family.erase_site(generator, 1)
    assert parts.weights_SP[1].all()
    assert not parts.codes[1].any()


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_nothing_stored_makes_or_shows_a_site_that_has_withdrawn(tmp_path):
    path = trained(tmp_path, "--model joint-8-gray --set score.times=1")
    printed = done(f"withdraw {path} south --yes")
    assert "names of its classes" in printed.partition("cannot erase")[2]
    assert "averaged weights" in printed
    assert len(stored_splits(Run.open(path).directory)) == 1
    slots, north = slots_in(path)
    assert slots == north
    assert not any(load(file, Run.open(path).model).kept for file in path.rglob("*.safetensors"))
    left = {file.relative_to(path).as_posix() for file in contents(path)}
    assert not [name for name in left if "sample" in name or name.startswith(("state", "real"))]
    result = terminal.p2pgan(f"sample {path} --count 4 --out {tmp_path / 'samples'}")
    assert [folder.name for folder in (tmp_path / "samples").iterdir()] == ["dark"]
    assert "had arrived" not in result.stderr


@pytest.mark.slow
def test_nothing_is_erased_without_consent_or_while_a_node_runs(path):
    before, run = contents(path), p2pgan.open(path)
    assert "--yes" in str(terminal.p2pgan(f"withdraw {path} south").exception)
    with pytest.raises(ConfigError, match="force=True"):
        run.withdraw("south")
    with pytest.raises(ConfigError, match="did you mean `south`"):
        run.withdraw("sout", force=True)
    with node_lock(Run.open(path).directory, "0"), pytest.raises(RecordError, match="running"):
        run.withdraw("south", force=True)
    assert contents(path) == before


@pytest.mark.slow
def test_the_rest_of_the_run_stays_usable_but_cannot_resume_or_lose_its_last_site(path):
    run = p2pgan.open(path)
    assert run.withdraw(1, force=True).keys() == {"erased", "remaining"}
    assert (run.nodes, len(run.sample(3))) == (["0"], 3)
    assert (
        "south" in done(f"logs report {path} --out {path}.html") + Path(f"{path}.html").read_text()
    )
    with pytest.raises(CheckpointError, match="has withdrawn"):
        run.sample(node="south")
    assert "has withdrawn" in str(terminal.p2pgan(f"train --resume {path} -i 8").exception)
    with pytest.raises(ConfigError, match="none would be left"):
        run.withdraw("north", force=True)
    start = path / "nodes/0/checkpoint.safetensors"
    north = Run.open(path).config.dataset.removeprefix("sites:").split("north")[0] + "north"
    done(f"train {north} --from {start} --out {path}-2 {QUICK} --set score.times=1")


@pytest.mark.slow
def test_an_interrupted_withdrawal_refuses_to_sample_until_it_is_finished(path, monkeypatch):
    def fail(file, *_):
        raise CheckpointError(message="the disk is full", at=str(file))

    with monkeypatch.context() as patch:
        patch.setattr(withdrawing, "save", fail)
        with pytest.raises(CheckpointError):
            p2pgan.open(path).withdraw("south", force=True)
    with pytest.raises(RecordError, match="interrupted"):
        p2pgan.open(path).sample()
    (path / "nodes/0/best.safetensors").write_bytes(b"damaged")
    p2pgan.open(path).withdraw("south", force=True)
    assert not (path / "nodes/0/best.safetensors").exists()
    slots, north = slots_in(path)
    assert slots == north


@pytest.mark.slow
def test_a_model_that_does_not_tell_sites_apart_is_refused(tmp_path):
    run = p2pgan.simulate(nodes=2, iterations=2, out=tmp_path / "run")
    with pytest.raises(ConfigError, match="nothing can be erased"):
        run.withdraw(0, force=True)


@pytest.mark.slow
def test_no_site_of_a_later_run_inherits_the_slot_of_one_that_has_withdrawn(path, tmp_path):
    before, gone = slots_in(path)
    p2pgan.open(path).withdraw("north", force=True)
    start = shutil.copy(path / "nodes/1/checkpoint.safetensors", tmp_path)
    for name in ("second", "third"):
        later = trained(tmp_path / name, f"--from {start} --set score.times=1")
        slots, first = slots_in(later)
        assert first != gone
        assert slots == (before - gone) | first
        start = later / "nodes/1/checkpoint.safetensors"


@pytest.fixture
def untrained(tmp_path):
    """A run whose two nodes have a generator of both sites, with a picture and a state."""
    config = RunConfig(model="mixture-4-gray-x3", dataset="own", nodes=2)
    run = Run.open(save_run(tmp_path / "run", config, {}))
    generator, table = (
        torch.full((run.model.generator.size,), 0.5),
        size_table_of(config, run.model, run.overlay),
    )
    for slot in {*range(run.model.sites[1])} - {*table.slots.values()}:
        run.model.family.erase_site(generator, slot)
    for node in "01":
        networks = Checkpoint(
            vectors={"G": generator}, ema=generator.clone(), run="", node=node, iterations=7
        )
        save(run.file(node), networks, run.model)
    run.directory.state.touch()
    (run.directory.path / "preview.png").touch()
    return run.directory.path


def test_a_confirmed_withdrawal_erases_the_sites_slot_checkpoint_pictures_and_state(untrained):
    before, north = slots_in(untrained)
    assert CliRunner().invoke(app, ["withdraw", str(untrained), "0"], input="y\n").exit_code == 0
    assert slots_in(untrained)[0] == before - north != before
    run = Run.open(untrained)
    assert (run.saved_nodes, run.unsaved_nodes) == (["1"], [])
    assert {*run.checkpoint("1").withdrawn_slots} == north
    assert not run.directory.state.exists()
    assert not (untrained / "preview.png").exists()
    with pytest.raises(ConfigError, match="none would be left"):
        p2pgan.open(untrained).withdraw("1", force=True)


def test_an_unconfirmed_withdrawal_changes_nothing(untrained):
    before = contents(untrained)
    result = CliRunner().invoke(app, ["withdraw", str(untrained), "0"], input="n\n")
    assert "nothing was changed" in str(result.exception)
    with pytest.raises(ConfigError, match="cannot be undone"):
        p2pgan.open(untrained).withdraw("0")
    assert contents(untrained) == before


@pytest.mark.parametrize("way", ["command", "python"])
def test_a_site_leaves_all_earlier_results_although_the_latest_run_has_none(stored, path, way):
    editions = [shutil.copytree(stored, path / f"earlier/edition-{n}") for n in (1, 2)]
    for checkpoint in path.glob("nodes/*/*.safetensors"):
        checkpoint.unlink()
    if way == "command":
        done(f"withdraw {path} north --yes")
    else:
        p2pgan.open(path).withdraw("north", force=True)
    for edition in editions:
        assert Run.open(edition).checkpoint("1").withdrawn_slots


@pytest.mark.slow
def test_no_file_in_the_folder_keeps_a_site_that_has_withdrawn(path, tmp_path):
    start = path / "nodes/0/checkpoint.safetensors"
    later = trained(tmp_path / "later", f"--from {start} --set score.times=1")
    shutil.copytree(later, tmp_path / "edition")
    shutil.copytree(tmp_path / "edition", later / "earlier/edition-1")
    done(f"export {later} --out {later / 'made.safetensors'}")
    done(f"sample {later} --count 4 --out {later / 'made'}")
    (later / "notes.txt").write_text("mine")
    done(f"withdraw {later} south --yes")
    slots, north = slots_in(later)
    assert slots == north
    assert {file.suffix for file in contents(later)}.isdisjoint((".png", ".py", ".zip"))
    assert (later / "notes.txt").is_file()
    shutil.rmtree(path)
    done(f"export {later} --out {tmp_path / 'after.safetensors'}")
    done(f"score {later}")
