"""Lists the values of options, for help texts, listings and shell completion.

The tables of algorithms, models and overlays take seconds to import, so `tools/make_reference.py`
copies their names into `built_in.json`. Nothing is validated against that copy.
"""

import json
import re
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path
from typing import Any, Final

import typer

BUILT_IN: Final = Path(__file__).with_name("built_in.json")


@cache
def built_in() -> Any:
    """Returns the pregenerated lists of setting values, overlay graphs and recipes.

    They are read from `built_in.json`, so that help and shell completion need no slow imports.
    """
    return json.loads(BUILT_IN.read_text("utf-8"))


def values(key: str) -> list[str]:
    """Returns the named values that a setting accepts."""
    if key in built_in()["values"]:
        return list(built_in()["values"][key])
    if key == "device":  # a pattern, so the setting declares no choices
        return ["auto", "cpu", "mps", "cuda"]
    from p2pgan.config.reference import settings

    return [choice for setting in settings() if setting.key == key for choice in setting.choices]


def values_of(key: str) -> Callable[[str], list[str]]:
    """Returns a shell-completion function that offers the values of the setting `key`.

    In a comma-separated list, it completes the last item.
    """

    def complete(incomplete: str) -> list[str]:
        before, comma, _ = incomplete.rpartition(",")
        return [before + comma + value for value in values(key)]

    return complete


def recipe_names() -> list[str]:
    """Returns the names of the built-in recipes (ready-made experiments), for shell completion."""
    return [recipe["name"] for recipe in built_in()["recipes"]]


def record_kinds() -> list[str]:
    """Returns the names of all kinds of log record, for shell completion."""
    from p2pgan.record.schema import KINDS

    return list(KINDS)


def assignments(context: typer.Context, incomplete: str) -> list[str]:
    """Returns shell completions for a `KEY=VALUE` setting: first its key, then its value."""
    from p2pgan.config.toml import keys

    for earlier in (*(context.params.get("set") or ()), *(context.params.get("vary") or ())):
        if earlier.endswith("="):  # from `rejoined`
            return values_of(earlier[:-1])(incomplete)
    key, equals, value = incomplete.partition("=")
    matches = [key] if equals else [name for name in keys() if name.startswith(key)]
    if len(matches) != 1:
        return matches
    # A shell adds a space after a single candidate; with several, it inserts their common prefix.
    endings = values_of(matches[0])(value) or ([] if equals else ["", "VALUE"])
    return [f"{matches[0]}={ending}" for ending in endings]


def rejoined(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns bash's completion variables, after rejoining words that bash split at `=` and `:`.

    Bash replaces only the part after the last `=`, so that part stays a separate word: `--set
    KEY=VA` becomes `--set KEY= --set VA`, and `--model=VA` becomes `--model VA`.
    """
    if environment.get("_P2PGAN_COMPLETE") != "complete_bash":
        return {}
    typed = environment["COMP_WORDS"].split("\n")[: int(environment["COMP_CWORD"]) + 1]
    *words, last = re.sub(r"\n([=:])(\n|$)", r"\1", "\n".join(typed)).split("\n")
    key, equals, value = last.rpartition("=")
    if equals:
        words += [key] if key.startswith("-") else [f"{key}=", words[-1]]
    return {"COMP_WORDS": "\n".join([*words, value]), "COMP_CWORD": str(len(words))}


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
