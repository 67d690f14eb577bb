"""A daemon beside a training script: it gossips in the background while a classifier trains.

Both sites are here so that it runs on one machine. Real ones each start their own node, with keys.

python examples/node_beside_training.py
"""

import socket
from tempfile import TemporaryDirectory

import networkx as nx
import torch
from sklearn.datasets import load_digits
from torch import nn

import p2pgan


def train_classifier(images: torch.Tensor, labels: torch.Tensor) -> float:
    classifier = nn.Sequential(nn.Flatten(), nn.Linear(64, 10))
    optimizer = torch.optim.Adam(classifier.parameters(), lr=0.01)
    for _ in range(300):
        loss = nn.functional.cross_entropy(classifier(images), labels)
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
    return loss.item()


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"tcp://127.0.0.1:{probe.getsockname()[1]}"


digits = load_digits()
images, labels = torch.tensor(digits.images / 16).float(), torch.tensor(digits.target)
overlay = nx.Graph([("ours", "theirs")])
nx.set_node_attributes(overlay, {site: free_address() for site in overlay}, "address")

with (
    TemporaryDirectory() as out,
    p2pgan.Node("theirs", overlay=overlay, data=images[900:], iterations=400, out=out),
    p2pgan.Node("ours", overlay=overlay, data=images[:900], iterations=400, out=out) as node,
):
    print(f"the classifier's loss: {train_classifier(images[:900], labels[:900]):.3f}")
    print(f"the node's iterations meanwhile: {node.status()['iterations']}")
    run = node.wait()
    print(run, run.sample(8).shape, sep="\n")
