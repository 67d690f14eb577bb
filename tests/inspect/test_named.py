"""Sites in the subfolders of one folder have their names in every view and call."""

import pytest

import p2pgan
from tests.docs.terminal import p2pgan as command
from tests.sites import write_shaded


@pytest.fixture(scope="module", params=["gossip", "fl-gan"])
def run(tmp_path_factory, request):
    root = tmp_path_factory.mktemp("sites")
    write_shaded(root / "north", "dark", side=8)
    write_shaded(root / "south", "light", side=8)
    return p2pgan.simulate(
        dataset=f"sites:{root}",
        algorithm=request.param,
        model="mlp-digits",
        iterations=2,
        exchange_every=1,
        batch_size=2,
        progress=False,
        score={"scorer": "random", "samples": 20, "times": 1, "final_samples": 0},
    )


@pytest.mark.parametrize("view", ["summary {}", "exchanges {}", "mixing {}", "node {} south"])
def test_views_show_the_names(run, view):
    result = command(f"logs {view.format(run.path)}")
    assert result.exit_code == 0, result.output
    assert "south" in result.stdout
    assert "`1`" not in result.stdout


def test_a_name_chooses_the_generator_of_its_site(run, tmp_path):
    assert (run.sample(2, node="south") == run.sample(2, node="1")).all()
    result = command(f"sample {run.path} --node south --count 2 --out {tmp_path / 'a.png'}")
    assert "of south" in result.output
