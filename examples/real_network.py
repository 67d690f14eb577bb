"""Compares four ways to train on a real network, through a planned partition and churn.

python examples/real_network.py

Abilene was the backbone of the universities of the United States. The places of its nodes give
the delays, and any other map can take its place. This needs pandas, and takes two minutes.
"""

from collections.abc import Sequence
from pathlib import Path

import networkx as nx
import pandas as pd
from torch import Tensor

import p2pgan


def halfway(at: p2pgan.Exchange, own: Tensor, arrivals: Sequence[p2pgan.Arrival]) -> Tensor:
    """Moves half as far toward each partner as gossip does."""
    return own + sum(one.weight / 2 * (one.vector - own) for one in arrivals)


def main() -> None:
    network = nx.read_gml(Path(__file__).with_name("abilene.gml"))
    scenario = [
        "0.5 split Seattle Sunnyvale 'Los Angeles' Denver",
        "1.5 heal",
        "2 sleep Houston",
        "2.5 sleep Chicago",
        "3 return Houston",
        "3.5 return Chicago",
    ]
    found = p2pgan.compare(
        algorithms=["gossip", "fl-gan", "md-gan", p2pgan.Algorithm(mix=halfway)],
        overlay=network,
        clock="virtual",
        virtual={"scenario": scenario, "score_every_s": 0.5},
        iterations=300,
        seeds=3,
        score={"samples": 200, "final_samples": 500},
        out="runs/real-network",
    )
    print(found)
    print("Quality against traffic:", found.figures["traffic"], "and", found.figures["frontier"])

    # Until their last mean, the nodes differ. Does a central node do better?
    runs = [run for run in found.runs.values() if run.settings["algorithm"] == "gossip"]
    scores = pd.concat(pd.DataFrame(run.scores).assign(seed=run.settings["seed"]) for run in runs)
    own = scores[scores["after"].isna()].groupby(["node", "seed"])["fid"].last()
    table = own.groupby("node").mean().to_frame()
    table["centrality"] = pd.Series(nx.closeness_centrality(network))
    print(table.sort_values("centrality").round(2))
    print("Rank correlation:", round(table.corr("spearman").loc["fid", "centrality"], 2))


if __name__ == "__main__":
    main()
