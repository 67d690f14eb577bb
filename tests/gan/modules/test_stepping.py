"""Every kind of module trains as in a plain loop, on every way to run, and across a restart."""

from contextlib import chdir
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

import p2pgan
from p2pgan.plan.own_step import example_batches
from p2pgan.record.rundir import RunDirectory, records_of
from p2pgan.record.schema import RoundFinished
from tests.daemon.forked import Forked
from tests.gan.modules import kinds

pytestmark = pytest.mark.slow

SOURCE = f"{kinds.__file__}:Every"
MODEL = f"--model {SOURCE}"
EVERY, ITERATIONS = 3, 12
SETTINGS = f"--set exchange_every={EVERY} --set score.times=1"
GRAYS = {"dark": 20, "light": 235, "mid": 128}


def write_sites():
    """Writes the images of two sites, of which the second lacks the first class."""
    rng = np.random.default_rng(0)
    for site, names in {"a": [*GRAYS], "b": [*GRAYS][1:]}.items():
        for name in names:
            (folder := Path("images", site, name)).mkdir(parents=True)
            for number in range(16):
                pixels = rng.integers(GRAYS[name] - 20, GRAYS[name] + 20, (8, 8), np.uint8)
                Image.fromarray(pixels).save(folder / f"{number}.png")


def finished(command):
    with Forked("-m", "p2pgan", *command.split()) as process:
        assert process.wait() == 0, process.output


def simulate():
    both = {"model": SOURCE, "progress": False}
    settings = {"dataset": "sites:images", "exchange_every": EVERY, "score": {"times": 1}}
    p2pgan.simulate(iterations=6, out="run", **settings, **both)
    yield [("run", "0"), ("run", "1")]
    p2pgan.simulate(resume="run", iterations=ITERATIONS, **both)
    yield [("run", "0"), ("run", "1")]


def up():
    finished(f"up --dataset sites:images {MODEL} {SETTINGS} -i 6 --out run")
    yield [("run", "0"), ("run", "1")]
    finished(f"up --resume run {MODEL} -i {ITERATIONS}")
    yield [("run", "0"), ("run", "1")]


def outcome(path, node):
    """Returns what a node has logged and saved, and the same from a plain loop."""
    run = p2pgan.open(path, model=SOURCE)
    trained = run.task(node)
    plain, steps = kinds.Every(), []
    with torch.no_grad():
        plain.kinds["Lazy"].eval()(torch.zeros(1, kinds.WIDTH))
    plain.train()

    def load(tensors):
        with torch.no_grad():
            for name, own in plain.shared().items():
                own.copy_(tensors[name])

    plan = run._saved.prepared(Path(), run._saved.config.score, None)(node)
    load(trained.steps[0][1])  # local copies begin as the initial weights
    plain.kinds["Teacher"].build()
    plain.kinds["MovingAverage"].build()
    for number, (batch, before, _) in enumerate(trained.steps):
        if number % EVERY == 0:  # an exchange may have changed them
            load(before)
        steps.append(plain.step(batch))
    load(trained.shared())
    held_out = [one.own for one in example_batches(plan, node, 1000, is_held_out=True)]
    with torch.no_grad(), torch.random.fork_rng():
        torch.manual_seed(3)
        samples = plain.eval().sample(5)
        metrics = plain.evaluate([torch.cat(part) for part in zip(*held_out, strict=True)])
    rounds = [
        record.body.metrics
        for record in records_of(RunDirectory(Path(path)))
        if record.node == node and isinstance(record.body, RoundFinished)
    ]
    logged = [row["metrics"] for row in run.scores if row["node"] == node]
    return {
        "steps": ([losses for *_, losses in trained.steps], steps),
        "samples": (run.sample(5, node=node, seed=3), samples),
        "scored": (run.score()["nodes"][node]["metrics"], metrics),
        "logged": logged[-1] if logged else None,
        "rounds": rounds,
        "labels": trained.labels,
        "shared": {entry.names[0] for entry in run._saved.model.generator.layers[0].entries},
    }


@pytest.fixture(scope="module", params=[simulate, up], ids=lambda way: way.__name__)
def outcomes(request, tmp_path_factory):
    """The outcomes of the nodes before a restart, followed by those after it."""
    with chdir(tmp_path_factory.mktemp("kinds")):
        write_sites()
        return [outcome(*place) for places in request.param() for place in places]


@pytest.mark.parametrize("kind", kinds.KINDS)
def test_step_sample_and_evaluate_agree_with_the_plain_loop(outcomes, kind):
    column = [*kinds.KINDS].index(kind)
    for one in outcomes:
        found, wanted = ([losses[kind] for losses in steps] for steps in one["steps"])
        assert found == pytest.approx(wanted, rel=1e-4)
        torch.testing.assert_close(*(samples[:, column] for samples in one["samples"]))
        scored, metrics = one["scored"]
        assert scored[kind] == pytest.approx(float(metrics[kind]), rel=1e-4)
    last = outcomes[-1]
    assert len(last["steps"][0]) >= ITERATIONS
    assert last["logged"][kind] == pytest.approx(last["scored"][0][kind], rel=1e-4)
    first_round = np.mean([losses[kind] for losses in last["steps"][0][:EVERY]])
    assert last["rounds"][0][kind] == pytest.approx(first_round, rel=1e-4)


def test_all_sites_number_their_classes_alike_and_share_what_is_optimized(outcomes):
    assert set().union(*(one["labels"] for one in outcomes)) == {(-1, 0), (1, 1), (0, 2)}
    shared = outcomes[0]["shared"]
    assert {"kinds.InList.layers.0.weight", "kinds.InList.gains.a.b"} <= shared
    assert shared & {"kinds.Normalized.norm.weight", "kinds.Normalized.norm.running_var"} == {
        "kinds.Normalized.norm.weight"
    }
