"""The next edition of a group file: what the organizer gets, and what holds on at a site."""

import itertools
import os
import shutil
from contextlib import nullcontext
from pathlib import Path

import numpy as np
import pytest
import torch
from msgspec import to_builtins
from PIL import Image

from p2pgan.config.run import RunConfig
from p2pgan.daemon.directory import keep_local
from p2pgan.daemon.network.site_lines import read_sites
from p2pgan.daemon.start.arrival import AgreedStart, EditionAtSite
from p2pgan.daemon.start.node_options import NodeOptions
from p2pgan.daemon.start.node_plan import plan_node
from p2pgan.daemon.startup import keyring_of
from p2pgan.errors import P2PGanError
from p2pgan.gan.checkpoint import Checkpoint, load, save
from p2pgan.gan.models import model
from p2pgan.images.mixture.generator import MixtureGenerator
from p2pgan.node.ledger import ledger_of
from p2pgan.overlay import files
from p2pgan.overlay.group_file import code_of, history_of
from p2pgan.plan.promise import shared_sums
from p2pgan.plan.slots import size_table_of
from p2pgan.record.rundir import RunDirectory, earlier_runs
from p2pgan.record.schema import RunOutcome
from p2pgan.request.sources import Sources
from p2pgan.types import Role
from tests.docs.terminal import done, p2pgan
from tools.reliability.group_lives import live

FIRST = "overlay new --sites sites.txt --out group.json"
NEXT = "overlay new group.json --out group.json"
DIGITS = "--set dataset=digits --set daemon.wait_s=1"
"""With `daemon.wait_s`, a node that begins a new generator opens no socket while it plans."""

OWN = "--set daemon.wait_s=1 --set classes=x,y --set train.conditional=true"

RUN = RunDirectory(Path("run"))


def line_of(name, port=9):
    return done(f"keys new '{name}' --host 127.0.0.1:{port} --out '{name}'")


@pytest.fixture(autouse=True)
def _sites(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("sites.txt").write_text("".join(line_of(name, n) for n, name in enumerate("abcd", 1)))
    Path("e.txt").write_text(line_of("e"))


def write_scans():
    rng = np.random.default_rng(0)
    for name, number in itertools.product("xy", range(40)):
        Path("scans", name).mkdir(parents=True, exist_ok=True)
        Image.fromarray(rng.integers(256, size=(8, 8), dtype=np.uint8)).save(
            f"scans/{name}/{number}.png"
        )


def begun(*settings, said=None, file="group.json", resume=False, run=RUN):
    """Plans the node `a`, and leaves what its start would."""
    sources = Sources({"overlay": file, "keys": "a"}, None, settings)
    options = NodeOptions(None, Role.auto, None, None, None, run.path, resume, None, False)
    plan, experiment = plan_node(sources, options, None, ([] if said is None else said).append)
    keep_local(run, "a", plan.local, print)
    run.node_events("a").touch()
    return plan, experiment


@pytest.mark.parametrize("seed", range(10))
@pytest.mark.thinned
def test_a_groups_life_keeps_its_rules(seed):
    assert live(seed)


def test_a_chain_keeps_its_edges_and_stays_connected():
    done(f"{FIRST} path {DIGITS}")
    printed = done(f"{NEXT} --add e.txt --remove b")
    group = files.read("group.json")
    assert (group.components(), len(group.neighbors("e")) > 1) == ([(*"acde",)], True)
    assert group.graph.has_edge("c", "d")
    assert "  `e` joins\n  `b` leaves, and its images are no longer generated\n" in printed
    done(f"{NEXT} --graph complete --unset daemon.wait_s")
    assert files.read("group.json").graph.number_of_edges() == 6
    assert "settings: dataset=digits\nedition 3 continues" in done("overlay show group.json")


def test_a_new_address_alone_is_no_new_edition():
    done(f"{FIRST} {DIGITS}")
    before = code_of(files.read("group.json"))
    Path("b.txt").write_text(line_of("b", 77))
    assert "still edition 1\n  `b` moves to tcp://127.0.0.1:77" in done(f"{NEXT} --add b.txt")
    assert code_of(files.read("group.json")) == before


def test_a_former_sites_images_are_kept_until_it_is_removed_again():
    done(FIRST)
    assert "its images are still generated" in done(f"{NEXT} --remove d --keep-images d")
    assert "still makes the images of `d`" in done(NEXT)
    assert "the images of `d` are no longer generated" in done(f"{NEXT} --remove d")
    assert not history_of(files.read("group.json")).kept


def test_no_newcomer_takes_the_slot_of_an_earlier_site():
    def table():
        return size_table_of(RunConfig(), model("joint-8"), files.read("group.json"))

    done(f"{FIRST} {DIGITS}")
    before, empty = table(), type(table()).of((1, 256), [], is_trusting=True)
    rival = next(f"A{n}" for n in range(9999) if empty.slot(f"A{n}") == before.slot("d"))
    Path("e.txt").write_text(line_of(rival))
    done(f"{NEXT} --add e.txt --remove d")
    assert table().slot(rival) not in before.slots.values()
    assert table().slots.items() >= before.slots.items()


@pytest.mark.parametrize(
    ("change", "told"),
    [
        ("--set size=64", "cannot change its size: `size` was 32, and is now 64"),
        ("--set masks=true", "cannot change whether it makes masks"),
        ("--set privacy.epsilon=3", "cannot change whether it has differential privacy"),
        ("--remove z", "a site of the group"),
        ("--remove a --remove b --remove c", "at least two sites"),
        ("--add sites.txt --remove a", "cannot both add and remove `a`"),
        ("--keep-images a", "with `--remove` too"),
        ("--remove a --keep-images a --set model=res-32", "takes a `joint-` model"),
        ("--set site.burned_in_text=keep", "which each site chooses for itself"),
        ("--unset seed", "a setting of the group"),
        ("--sites e.txt", "`--add` takes only"),
    ],
)
def test_a_wrong_change_leaves_the_last_edition(change, told):
    done(f"{FIRST} --set size=32")
    before = Path("group.json").read_bytes()
    assert told in str(p2pgan(f"{NEXT} {change}").exception)
    assert Path("group.json").read_bytes() == before
    if told.startswith("cannot change"):
        assert "begins a new generator" in done(f"{NEXT} {change} --fresh")


@pytest.mark.parametrize(("model", "adds"), [("res-32", False), ("joint-32", True)])
def test_only_a_joint_model_gets_an_edition_with_more_classes(model, adds):
    done(f"{FIRST} --set model={model} --set classes=x,y")
    done(f"{NEXT} --set classes=y,x")
    refusal = p2pgan(f"{NEXT} --set classes=x,y,z").exception
    assert (refusal is None) if adds else ("cannot change its classes" in str(refusal))


def test_the_organizer_is_told_how_to_take_back_a_size_that_only_the_sites_can_check():
    done(FIRST)
    assert "`--unset size`" in p2pgan(f"{NEXT} --set size=32").output
    assert "`size` is unset, and was 32" in done(f"{NEXT} --unset size")


def test_sites_that_only_dial_out_need_one_that_listens():
    callers = [done(f"keys new {name} --dials-out --out {name}") for name in "ab"]
    Path("sites.txt").write_text("".join([*callers, line_of("c")]))
    assert "cannot all meet" in str(p2pgan(f"{FIRST} path").exception)
    assert "site `a`: (dials-out)" in done(f"{FIRST} {DIGITS}")
    assert begun()[0].address == "tcp://127.0.0.1:*"


BEFORE = (
    *("• ", "◦\t", "o\t", "– ", "+ ", "* ", "-", ">", ">>", "> > ", "&gt; ", "| ", "- [x] ", "👉 "),
    *("1. ", "12) ", "(3) ", "[4] ", "b) ", "iv. ", "2.1. ", "[10:32] Ann Lee: ", "Our line: "),
)
AROUND = ("{}", '"{}"', "“{}”", "„{}“", "«{}»", "'{}',", "`{}`.", "**{}**", "_{}_", "<{}>", "{} |")


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.thinned
def test_a_line_survives_mail_and_chat(seed):
    rng, path = np.random.default_rng(seed), Path("pasted.txt")
    for name in ("north", "St. Mary", "3", "3rd-floor", "o", "Zürich (old)", "東京"):
        path.write_text(line := line_of(name).strip(), "utf-8")
        (wanted,) = read_sites(path)
        assert wanted.id == name
        for _ in range(40):
            text = line.replace(" public", rng.choice([" ", "\u00a0\u200b", "\n> "]) + "public")
            path.write_text(
                rng.choice(["", "> "]) + rng.choice(BEFORE) + rng.choice(AROUND).format(text),
                "utf-8",
            )
            assert read_sites(path) == [wanted], path.read_text("utf-8")


def test_a_key_file_admits_its_owner_only_if_it_is_written_during_the_run():
    done(f"{FIRST} {DIGITS}")
    file = shutil.copy("e/authorized_keys/e.key", "a/authorized_keys")
    for resume in (False, True):
        plan, _ = begun(resume=resume, said=(said := []))
        keys = keyring_of(plan, files.read("group.json"), print)
        assert (sorted(keys.nodes()), said[1]) == ([*"abcd"], "may connect: `b`, `c` and `d`")
    os.utime(file, (1, 1))
    assert {*keys.look()} == {"e"}
    begun(resume=True, said=(said := []))
    assert said[1].endswith("by their key files also `e`")


def test_old_key_files_in_the_runs_own_folder_admit_nobody_either():
    done(f"{FIRST} {DIGITS}")
    begun()
    done(f"{NEXT} --fresh")
    shutil.copytree("a", RUN.keys)
    shutil.copy("e/authorized_keys/e.key", RUN.keys / "authorized_keys")
    sources = Sources({"overlay": "group.json"}, None, ["keys=auto"])
    options = NodeOptions("a", Role.auto, None, None, None, RUN.path, False, None, False)
    plan, _ = plan_node(sources, options, None, (said := []).append)
    assert sorted(keyring_of(plan, files.read("group.json"), print).nodes()) == [*"abcd"]
    assert "may connect: `b`, `c` and `d`" in said


def test_a_sites_limit_on_patients_holds_and_a_weaker_one_needs_its_consent():
    done(f"{FIRST} {DIGITS}")
    begun("site.min_patients=20")
    done(f"{NEXT} --fresh")
    assert begun()[0].config.site.min_patients == 20
    done(f"{NEXT} --fresh --set site.min_patients=18")
    with pytest.raises(P2PGanError, match="stricter than its group file, but not weaker"):
        begun("site.min_patients=17")
    with pytest.raises(P2PGanError, match=r"18 instead of 20.*`--set site\.min_patients=18`"):
        begun()
    assert begun("site.min_patients=18")[0].config.site.min_patients == 18


WEAKER = {
    "site.min_patients=8": "site.min_patients=16",
    "site.together=none": "site.together=patient",
    "score.shared=true": "score.shared=false",
    "robust.guard=false": "robust.guard=true",
    "algorithm=gossip": "algorithm=gossip-sites",
}
"""A setting that protects less, and one that protects more."""


@pytest.mark.parametrize(("weak", "strong"), [*WEAKER.items()])
def test_no_edition_weakens_a_site_that_has_not_agreed(weak, strong):
    done(f"{FIRST} {DIGITS} --set {strong}")
    begun()
    before = RUN.run_toml.read_bytes()
    done(f"{NEXT} --fresh --set {weak}")
    with pytest.raises(P2PGanError, match=f"less protected.*`--set {weak}`"):
        begun()
    assert RUN.run_toml.read_bytes() == before
    begun(weak)
    done(f"{NEXT} --fresh")
    begun()
    done(f"{NEXT} --fresh --set {strong}")
    begun()


def test_a_site_must_agree_to_another_way_of_finding_its_patients():
    done(f"{FIRST} {DIGITS}")
    begun()
    done(f"{NEXT} --fresh --set site.together=name:_")
    with pytest.raises(P2PGanError, match=r"less protected.*name:_ instead of auto"):
        begun()
    begun("site.together=name:_")


def test_a_site_that_resumes_keeps_the_budget_that_it_has_chosen():
    done(f"{FIRST} {DIGITS} -i 20 --set model=mlp-digits --set privacy.epsilon=3")
    begun("privacy.epsilon=1")
    with pytest.raises(P2PGanError, match=r"`privacy\.budget` is 3 instead of 1"):
        begun(resume=True)
    assert begun("privacy.epsilon=1", resume=True)[0].config.privacy.budget == 1
    assert begun("privacy.budget=2", resume=True)[0].config.privacy.budget == 2


def test_a_site_stops_if_the_generator_to_continue_is_not_found():
    done(f"{FIRST} {DIGITS}")
    done(NEXT)
    edition = EditionAtSite(files.read("group.json"), "a", RUN.path)
    with pytest.raises(P2PGanError, match=r"no site has found it.*--fresh"):
        AgreedStart(RunConfig(), edition, print).agree("", ())


def test_the_terms_are_told_first_and_again_only_if_they_change():
    def told():
        begun("data=scans", said=(said := []))
        return "\n".join(said)

    write_scans()
    done(f"{FIRST} {OWN} --set model=mlp-digits --set algorithm=gossip-sites")
    first = told()
    assert "for `b`, `c` and `d`: the weights of the generator, " in first
    assert first.index("stays here: images") < first.index("plan: ")
    done(f"{NEXT} --fresh -i 7")
    assert "terms" not in told()
    done(f"{NEXT} --fresh --add e.txt")
    assert "have changed:\n  leaves this machine, for `b`, `c`, `d` and `e`" in told()
    done(f"{NEXT} --fresh --set site.min_patients=4")
    begun("data=scans", "site.min_patients=4", said=(said := []))
    assert "  a class is learned from as few as 4 patients" in said


@pytest.mark.parametrize("mishap", ["other folder", "moved", "deleted"])
@pytest.mark.parametrize("is_next", [False, True])
def test_no_start_spends_a_sites_budget_twice(mishap, is_next):
    def sent(run):
        _, experiment = begun("data=scans", run=run)
        blank = experiment.model.family.blank_release(experiment.model.sites[1])
        offered = torch.rand_like(blank) + 1
        return ledger_of(experiment, "a", run.checkpoint("a")).once(offered)

    write_scans()
    done(f"{FIRST} {OWN} --set privacy.epsilon=3 --set size=8")
    first, far = sent(RUN), RunDirectory(Path("far/away"))
    if is_next:
        done(f"{NEXT} --fresh")
    far.path.parent.mkdir()
    if mishap == "moved":
        RUN.path.rename(far.path)
    elif mishap == "deleted":
        shutil.rmtree(RUN.path)
    if is_next and mishap != "deleted":
        assert torch.equal(sent(far), first)
    else:
        with pytest.raises(P2PGanError, match="is lost" if mishap == "deleted" else "--resume"):
            sent(far)


def test_a_private_site_shares_the_same_test_statistics_in_every_start():
    def sent(resume=False):
        _, experiment = begun("data=scans", resume=resume)
        blank = experiment.model.family.blank_release(experiment.model.sites[1])
        release = torch.ones_like(blank)
        ledger_of(experiment, "a", RUN.checkpoint("a")).once(release)
        assert experiment.sums("a") != experiment.sums("a")
        return shared_sums(experiment, "a", RUN.checkpoint("a").parent)

    write_scans()
    done(f"{FIRST} {OWN} --set privacy.epsilon=3 --set size=8 --set score.scorer=random")
    first = sent()
    assert sent(resume=True) == first
    done(f"{NEXT} --fresh")
    assert sent() == first


def test_an_earlier_edition_keeps_its_result_and_log_and_little_else():
    done(f"{FIRST} {DIGITS}")
    nobody = {"confirmed": [], "sites": [], "missing": [], "problems": []}
    outcome = to_builtins(RunOutcome(state="finished", status=0, iterations=1, **nobody))
    results, last = [], RUN.checkpoint("a")
    for number in range(4):
        trained = begun()[1].model
        vectors = {net: torch.rand(one.size) for net, one in trained.networks.items()}
        results.insert(0, torch.rand_like(vectors["G"]))
        state = {"state": b"resuming", "kept": {"moments": torch.rand(9)}, "ema": results[0]}
        saved = Checkpoint(
            vectors=vectors, run="", node="a", iterations=1, outcome=outcome, **state
        )
        for name in (last.name, "best.safetensors", "checkpoint.previous.safetensors"):
            save(last.with_name(name), saved, trained)
        for part in (last.with_name(f".{last.name}.0a.part"), RUN.path / ".run.toml.0a.part"):
            part.write_text(str(number))
        done(f"{NEXT} --fresh")
    begun()
    assert not [*RUN.path.rglob("*.part")]
    for place, (run, result) in enumerate(zip(earlier_runs(RUN), results, strict=True)):
        (path,) = run.path.rglob("*.safetensors")
        kept = load(path, trained)
        assert (kept.generator.equal(result), kept.state, kept.kept) == (True, b"", {})
        assert ([*kept.vectors], run.node_events("a").exists()) == (
            ["G", "D"][: 2 - bool(place)],
            True,
        )


def test_a_folder_takes_only_a_file_that_was_made_from_its_own():
    done(f"{FIRST} {DIGITS}")
    shutil.copy("group.json", "old.json")
    done("overlay new group.json --fresh -i 7 --out fork.json")
    done(f"{NEXT} --fresh")
    begun()
    refusals = {"old": "has begun edition 2", "fork": "was not made", "group": "with `--resume`"}
    for name, told in refusals.items():
        with pytest.raises(P2PGanError, match=told):
            begun(file=f"{name}.json")


@pytest.mark.slow
def test_one_privacy_budget_covers_all_editions():
    def ledger(*own):
        return ledger_of(begun(*own)[1], "a", RUN.checkpoint("a"))

    done(f"{FIRST} {DIGITS} -i 20 --set model=mlp-digits --set privacy.epsilon=3")
    ledger().spend(20)
    done(f"{NEXT} --fresh")
    with pytest.raises(P2PGanError, match="earlier editions have spent"):
        begun()
    done(f"{NEXT} --fresh --set privacy.budget=6")
    assert ledger("privacy.budget=6").epsilon == pytest.approx(3, abs=0.05)
    done(f"{NEXT} --fresh --unset privacy.budget --unset privacy.epsilon")
    with pytest.raises(P2PGanError, match="this edition has none"):
        begun()


def test_the_organizer_is_told_of_a_budget_above_the_last_epsilon():
    done(f"{FIRST} {DIGITS} -i 20 --set model=mlp-digits --set privacy.epsilon=3")
    assert "weaker" not in p2pgan(f"{NEXT} --set privacy.budget=3").output
    done(f"{NEXT} --unset privacy.budget")
    told = p2pgan(f"{NEXT} --set privacy.budget=6").output
    assert "weaker protection when it starts: `privacy.budget` is 6 instead of 3" in told


@pytest.mark.parametrize(
    ("change", "is_refused"),
    [
        ("--set privacy.epsilon=2", True),
        ("--set privacy.delta=1e-7", True),
        ("--unset privacy.epsilon", True),
        ("--set model=mlp-digits", True),
        ("--set batch_size=16", True),
        ("--set train.conditional=false", True),
        ("--set train.conditional=true", False),
        ("--add e.txt", False),
        ("--set seed=5", False),
    ],
)
def test_the_organizer_is_told_what_a_privacy_account_holds_fixed(change, is_refused):
    done(f"{FIRST} {DIGITS} --set privacy.epsilon=3")
    _, experiment = begun()
    blank = experiment.model.family.blank_release(experiment.model.sites[1])
    release = torch.ones_like(blank)
    ledger_of(experiment, "a", RUN.checkpoint("a")).once(release)
    told = p2pgan(f"{NEXT} --fresh {change}")
    assert told.exit_code == 0
    assert "keep their privacy accounts" in told.output
    with pytest.raises(P2PGanError, match="new account") if is_refused else nullcontext():
        begun()


def test_a_site_cannot_raise_its_budget_above_the_files_epsilon():
    done(f"{FIRST} {DIGITS} -i 20 --set model=mlp-digits --set privacy.epsilon=3")
    with pytest.raises(P2PGanError, match=r"not weaker: `privacy\.budget` is 100 instead of 3"):
        begun("privacy.budget=100")


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_private_site_sends_its_first_statistics_whoever_joins_or_leaves(is_damaged):
    def sent():
        """Returns the rows that `a` sends. Each call offers other values for a first release."""
        _, experiment = begun()
        blank = experiment.model.family.blank_release(experiment.model.sites[1])
        offered = blank.clone().view(
            MixtureGenerator.rows_of(experiment.model.classes, experiment.model.sites[1]), -1
        )
        offered[:3] = torch.rand(3, offered.shape[1]) + 1
        rows = ledger_of(experiment, "a", RUN.checkpoint("a")).once(offered.flatten())
        return experiment.model.sites[1], rows.view_as(offered)[:4]

    done(f"{FIRST} {DIGITS} --set privacy.epsilon=3")
    _, first = sent()
    if is_damaged:
        path = RUN.checkpoint("a").with_name("released.bin")
        backup = path.read_bytes()
        path.write_bytes(backup[: len(backup) // 2])
        done(f"{NEXT} --fresh --remove d")
        with pytest.raises(P2PGanError, match=f"missing or damaged - at .*{path}"):
            sent()
        path.write_bytes(backup)
        Path("e.txt").write_text(line_of("e") + line_of("f", 10))
    for change, sites in (("--add e.txt", 5), ("--remove b --remove c", 3)):
        done(f"{NEXT} --fresh {change}")
        slots, rows = sent()
        assert (slots, torch.equal(rows, first)) == (sites, True)
