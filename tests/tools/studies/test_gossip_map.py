"""The map of where gossip pays: fair stops, paired ratios, and no run made twice."""

import json

import pytest

from tools.studies import gossip_map


def result(way, seed, fid):
    cell = {"dataset": "digits", "shards": "iid", "nodes": 4, "each": 25, "minutes": 2.0}
    return json.dumps(cell | {"way": way, "seed": seed, "fid": fid, "copies": 0.01, "mb": 3.0})


def test_ratios_pair_the_seeds_that_both_ways_have(tmp_path):
    runs = [("gossip", 1, 10), ("gossip", 2, 30), ("gossip", 3, 99)]
    runs += [("fl-gan", 2, 40), ("fl-gan", 1, 40)]
    (tmp_path / "results").write_text("\n".join(result(*one) for one in runs))
    table = gossip_map.table(gossip_map.read(tmp_path / "results"))
    assert "| fl-gan | 2 | 40.0 | 1.0% | 3.0 | 0.50 (0.25–0.75) |" in table


@pytest.mark.slow
@pytest.mark.usefixtures("blank_figures")
def test_a_small_map_is_measured_once_and_drawn(tmp_path, monkeypatch):
    monkeypatch.setattr(gossip_map, "SAMPLES", 50)
    monkeypatch.setattr(gossip_map, "STOPS", 2)
    words = f"{tmp_path} --datasets digits --nodes 2 --each 25 1000 --shards iid --seeds 1"
    for ways in ("gossip", "gossip alone"):
        gossip_map.main([*words.split(), "--minutes", "0.2", "--ways", *ways.split()])
    lines = [*map(json.loads, (tmp_path / "results.jsonl").read_text().splitlines())]
    gossip, ended, stopped = lines
    assert [one["way"] for one in lines] == ["gossip", gossip_map.ALONE, gossip_map.STOPPED]
    assert gossip["iterations"] <= ended["iterations"] == 80
    assert stopped["fid"] <= ended["fid"]
    assert (tmp_path / "map.png").is_file()
