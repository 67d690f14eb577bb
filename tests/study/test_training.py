"""What each site contributes to a study's generator."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

import p2pgan
from p2pgan.compression.codec import Codec
from p2pgan.config.toml import config_from
from p2pgan.gan.exports import plain_generator
from p2pgan.gan.models import model
from p2pgan.gan.sites._parts.layout import Parts
from p2pgan.node.saving import NodePlace
from p2pgan.run.prepare import prepare
from p2pgan.study.replica import Replica
from p2pgan.study.training import Means, SiteTrainer
from tests.docs.terminal import done
from tests.sites import write_shaded
from tests.study.processes import free_address, parts_of_both
from tests.study.world import founded, signer


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
def test_a_study_of_parts_of_64_pixels_ends_with_both_parts_and_goes_on(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_shaded(Path("images/a"), "dark", 40, side=64)
    write_shaded(Path("images/b"), "light", 40, side=64)
    address = free_address()
    small = "-i 24 --set exchange_every=8 --set score.scorer=random --set score.samples=32"
    small += " --set score.times=1"
    done(f"study new a --data images/a --name a --address {address} {small} --set revision=5")
    ticket = done("study invite a b").strip()
    parts = parts_of_both("run a", f"join b {ticket} --data images/b --address none --yes")
    assert sorted(parts.iterations()) == [0] * 6 + [24, 24]
    brightness = p2pgan.open("b").sample(60).mean((1, 2, 3))
    assert 0.25 < float((brightness > 0.2).float().mean()) < 0.75
    assert float((brightness.abs() > 0.2).float().mean()) > 0.9
    assert sorted(parts_of_both("extend a --iterations 8", "run b").iterations())[-2:] == [32, 32]

    # The sites have equally many images, and each must still go on from its own part.
    small = small.replace("-i 24", "-i 1 --from a")
    done(f"study new a2 --data images/a --name a --address {address} {small}")
    joining = f"join b2 {done('study invite a2 b').strip()} --data images/b --address none --yes"
    assert min(sorted(parts_of_both("run a2", f"{joining} --from b").iterations())[-2:]) > 32
    assert 0.25 < float((p2pgan.open("b2").sample(60).mean((1, 2, 3)) > 0.2).float().mean()) < 0.75


def test_two_private_sites_that_were_given_one_slot_both_reach_the_result():
    mixture, members = model("mixture-4-gray-x3"), founded("abc")
    size, table = mixture.generator.size, members.size_table(mixture.sites)
    codec = Codec.of("int8", size, size)
    replicas = [Replica(members, signer(name), codec, lambda: None, print) for name in "abc"]
    for value, replica in enumerate(replicas, 1):
        release = torch.zeros(size)
        table.view(release)[0, table.slot("b" if replica.name == "c" else replica.name)] = value
        replica.contribute(release, 1, is_exact=True)
        replicas[0].take_parcel(replica.contributions[replica.name].parcel())
    means = Means(SimpleNamespace(model=mixture), {})
    means.follow(replicas[0])
    slots = table.view(means.generator(replicas[0]))[0]
    assert [slots[table.slot(name)].unique().tolist() for name in "abc"] == [[1], [2], [3]]


@pytest.mark.parametrize("name", ["parts-8-gray-x3", "mixture-4-gray-x3", "pixel-16-gray"])
def test_the_result_makes_no_images_of_a_removed_site(name):
    pair, members = model(name), founded("abc")
    table, has_parts = members.size_table(pair.sites), name.startswith("parts")
    size = pair.generator.size // 3 if has_parts else pair.generator.size
    codec = Codec.of("int8", size, size)
    replicas = [Replica(members, signer(site), codec, lambda: None, print) for site in "abc"]
    for replica in replicas:
        own = torch.ones(size) if has_parts else table.only(torch.ones(size), replica.name)
        replica.contribute(own, 1, is_exact=True)
        replicas[0].take_parcel(replica.contributions[replica.name].parcel())
    members.change(signer("a"), "b", None)
    means = Means(SimpleNamespace(model=pair), {})
    means.follow(replicas[0])
    result = means.generator(replicas[0])
    assert [bool(table.view(result)[:, table.slot(site)].any()) for site in "abc"] == [1, 0, 1]
    if has_parts:
        assert not Parts.of(result, pair.sites).one(table.slot("b")).any()


@pytest.fixture
def averaged(tmp_path, request):
    """A run whose generator all sites average, and a function that trains its first round."""
    write_shaded(tmp_path / "images", "dark", 40, side=16)
    settings = {"data": str(tmp_path / "images"), "model": "pixel-16-gray", "batch_size": 4}
    if classes := getattr(request, "param", ()):
        settings |= {"classes": classes, "train": {"conditional": True}}
    plan = prepare(
        config_from(settings | {"nodes": 1, "algorithm": "gossip-sites"}, at="test"), tmp_path
    )
    place = NodePlace(node="0", run="run", checkpoint=tmp_path / "saved", boot="", resumption=None)

    def change(teachers, sites):
        return SiteTrainer(plan, place).train(plan.first_vectors["G"], 4, teachers, sites, 1)[0]

    return plan, change


@pytest.mark.always
def test_the_sites_average_their_changes_but_not_their_image_counts(averaged):
    plan, change = averaged
    alone, among_four = change([], 1), change([], 4)
    trained = plan.model.generator.parameters
    assert alone[:trained].any()
    assert alone[trained:].any()
    assert torch.equal(4 * among_four[:trained], alone[:trained])
    assert torch.equal(among_four[trained:], alone[trained:])


@pytest.mark.always
@pytest.mark.parametrize(
    "averaged", [[], ["dark", "light"]], indirect=True, ids=["plain", "classes"]
)
def test_a_site_keeps_making_the_images_of_one_that_is_away(averaged):
    plan, change = averaged
    teacher = plan.first_vectors["G"].clone()
    classes = plan.model.classes
    sizes = torch.zeros(max(1, classes), plan.model.sites[2])
    sizes[-1] = 1  # of several classes, the one that this site lacks
    plan.size_table.write(plan.size_table.view(teacher), "away", sizes)
    latents = torch.randn(16, plan.model.latent - classes)

    def images(vector):
        own = plan.size_table.only(vector, "away")
        return plain_generator(plan.model, own, conditional=bool(classes)).native(latents)

    def forgotten(teachers):
        return (images(teacher + change(teachers, 1)) - images(teacher)).abs().mean()

    assert forgotten([teacher]) < forgotten([]) / 2
