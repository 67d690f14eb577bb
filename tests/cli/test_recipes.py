"""Recipes on the command line."""

import json

import pytest
from typer.testing import CliRunner

from p2pgan.cli.app import app
from p2pgan.cli.config import print_recipes
from p2pgan.comparison.grid import names
from p2pgan.comparison.grids import recipe_layers, recipe_named
from p2pgan.errors import ConfigError
from p2pgan.request.sources import Sources


def test_the_list_has_every_recipe_and_its_size(capsys):
    print_recipes(as_json=False)
    text = capsys.readouterr().out
    *entries, usage = text.split("\n\n")
    assert [entry.splitlines()[0] for entry in entries] == names()
    assert entries[names().index("gossip-scaling")].endswith(
        "20,000 iterations\n    simulate: 10 nodes; compare: 39 runs of 1, 2, 10, 100 nodes"
    )
    assert "`p2pgan simulate NAME`" in usage
    assert max(map(len, text.splitlines())) <= 80


def test_json_is_one_document(capsys):
    print_recipes(as_json=True)
    document = json.loads(capsys.readouterr().out)
    assert [about["name"] for about in document] == names()
    by_name = {about["name"]: about for about in document}
    assert by_name["gossip-scaling"]["model"] == "cnn-mnist-ch4"
    assert by_name["gossip-scaling"]["simulated_nodes"] == 10
    assert by_name["attacks"]["simulated_nodes"] == 20


def test_every_other_source_is_above_a_recipe():
    layers = recipe_layers("gossip-scaling")
    assert Sources({}).config(*layers).iterations == 20_000
    assert Sources({"iterations": 5}).config(*layers).iterations == 5
    period = Sources({}, environment={"P2PGAN_EXCHANGE_EPOCHS": "2"}).config(*layers)
    assert (period.exchange_epochs, period.exchange_every) == (2.0, None)


def test_without_a_name_there_is_none():
    assert recipe_named(None) is None
    assert recipe_layers(None) == ()


def test_an_unknown_one_is_told_the_nearest():
    with pytest.raises(ConfigError, match="did you mean `quickstart`"):
        recipe_layers("quickstrat")


def test_an_unknown_one_is_told_where_the_list_is():
    with pytest.raises(ConfigError, match="that `p2pgan recipes` lists"):
        recipe_layers("nothing")


def test_a_folder_in_place_of_one_is_told_its_option(tmp_path):
    with pytest.raises(ConfigError, match="images with `--data`"):
        recipe_layers(str(tmp_path))


def test_a_printed_recipe_works_as_a_file(tmp_path):
    def printed(*words):
        return CliRunner().invoke(app, ["recipes", *words]).stdout

    (copy := tmp_path / "quickstart.toml").write_text(printed("quickstart"))
    assert json.loads(printed(str(copy), "--json")) in json.loads(printed("--json"))
