"""The manual's table of what leaves a site agrees with the messages that nodes really send."""

import re
from pathlib import Path

import numpy as np
import pytest

from p2pgan.compression.formats import numbers
from p2pgan.gan.size_table import SIZE_UNIT
from p2pgan.sim.virtual.network import Endpoint
from p2pgan.types import COORDINATOR
from tests.docs.terminal import done

PAGE = (Path(__file__).parents[2] / "docs" / "security.md").read_text()
SECTION = PAGE.partition("## What leaves a site")[2].partition("\n## ")[0]
ROWS = [line.strip("| ").split(" | ") for line in SECTION.splitlines() if line.startswith("| `")]

COUNTS, ROUNDED = (17, 20), (16, 2**4.25)
MODELS = {"`mixture-`": "mixture-8-gray-x3", "`mlp-`": "mlp-digits"}
WORDS = {"G": "generator", "D": "discriminator", "masked": "blinded update", "shares": "key shares"}


def has_class_sizes(data):
    """Returns whether a payload begins with the rounded sizes, or has them in a row or table."""
    for start in range(4):
        values = numbers(data[start : start + (len(data) - start) // 4 * 4])
        if values[:2].tolist() == pytest.approx(ROUNDED):
            return True
        are_first, are_second = ((SIZE_UNIT * values - size).abs() < 1e-4 for size in ROUNDED)
        if (are_first[:-1] & are_second[1:]).any():
            return True
        # The mean of three workers' tables holds a third of each count.
        for unit in (SIZE_UNIT, 3 * SIZE_UNIT):
            lone = unit * values[:-2][(values[1:-1] == 0) & (values[2:] == 0)]
            if all(((lone - size).abs() < 0.05).any() for size in ROUNDED):
                return True
    return False


def write_site(path, seed):
    images = np.random.default_rng(seed).integers(256, size=(sum(COUNTS) + 4, 8, 8), dtype="u1")
    training = {"x_train": images[4:], "y_train": np.repeat([0, 1], COUNTS)}
    np.savez(path, **training, x_test=images[:4], y_test=[0, 0, 1, 1])


def model_of(models):
    family = models.partition(",")[0]
    return MODELS.get(family, f"{family.strip('`')}8-gray")


def count_among(told):
    """Says in the table's words what these numbers show of a site's number of images."""
    forms = {sum(COUNTS): "exact", 38: "rounded up", 32: "a power of two", 64: "a power of two"}
    return next((form for number, form in forms.items() if number in told), "no")


@pytest.mark.slow
@pytest.mark.usefixtures("pretrained")
@pytest.mark.parametrize("row", ROWS, ids=lambda row: f"{row[0]} {row[1]}")
def test_a_row_lists_what_its_messages_hold(tmp_path, monkeypatch, row):
    models, settings, receivers, payloads, total, classes, _ = row
    for site in range(3):
        write_site(tmp_path / f"{site}.npz", site)
    sent, send = [], Endpoint.send_vector

    def overheard(endpoint, order, data, chunk_bytes):
        sent.append((endpoint._node, order, bytes(data)))
        return send(endpoint, order, data, chunk_bytes)

    monkeypatch.setattr(Endpoint, "send_vector", overheard)
    model, (algorithm, *words) = model_of(models), re.findall("`(.+?)`", settings)
    words += ["train.conditional=true", "exchange_every=1", "engine.threads=1", "batch_size=2"]
    words += ["score.scorer=random", "score.samples=8", "score.times=1"]
    done(
        f"simulate --clock virtual --dataset sites:{tmp_path} --model {model} -i 2 "
        f"--algorithm {algorithm} --out {tmp_path / '.run'} --set {' --set '.join(words)}"
    )
    orders = [order for node, order, _ in sent if node != COORDINATOR]
    kinds = {
        kind
        for one in orders
        for kind in ([one.purpose] if one.purpose in WORDS else one.nets or [one.purpose])
    }
    told = {number for one in orders for number in (one.number, one.weight)}
    found = (
        {"coordinator" if one.peer == COORDINATOR else "peers" for one in orders},
        {WORDS.get(kind, kind) for kind in kinds},
        count_among(told),
        # The mean that a coordinator sends back shows what masked updates have told it.
        any(has_class_sizes(data) for _, _, data in sent),
    )
    assert found == ({*receivers.split(", ")}, {*payloads.split(", ")}, total, classes == "rounded")
