"""The line with which `--help` explains each built-in algorithm."""

from typing import Final

ABOUT: Final = {
    "standalone": "Each node trains alone: the baseline to beat.",
    "centralised": "One node has all images: the baseline to reach.",
    "gossip": "Neighbors average generator and discriminator.",
    "gossip-ind": "Gossip, with another neighbor for each network.",
    "gossip-sites": "Gossip of generators; discriminators stay at home.",
    "gossip-swap": "Generators are averaged, discriminators swapped.",
    "gossip-feedback": "Generators learn from neighbors' discriminators too.",
    "gossip-samples": "Neighbors exchange generated images, not networks.",
    "gosgd": "Networks are pushed with a share of a weight (GoSGD).",
    "push-sum": "An exact mean over one-way links (gradient push).",
    "ad-psgd": "Random pairs average, each at its own pace.",
    "gossipgrad": "Partners in turn: 1, 2, 4, … nodes ahead.",
    "braintorrent": "In each round, one node averages its neighbors.",
    "fl-gan": "A coordinator averages all nodes' networks (FedAvg).",
    "asgd": "A coordinator applies each update as it arrives.",
    "adacomp": "Like asgd, with only the largest 1 % of each update.",
    "md-gan": "One generator at a coordinator; nodes discriminate.",
}
