"""Robust rules against plain loops in float64, and against liars."""

import numpy as np
import pytest
import torch
from hypothesis import given, settings
from hypothesis import strategies as st
from scipy.optimize import minimize

from p2pgan.config.robust import FORMS
from p2pgan.errors import ConfigError
from p2pgan.mixing import robust
from p2pgan.mixing.robust import aggregate, aggregator, check_rows

SIZE = 7
ROWS, LIARS = 11, 3
ROBUST = (
    "median",
    f"trimmed-mean:{LIARS}",
    f"krum:{LIARS}",
    f"multi-krum:{LIARS},5",
    "geometric-median",
    "centred-clipping",
    "centred-clipping:2",
)
SEEDS = st.integers(0, 2**32 - 1)
few = settings(max_examples=25)


def rule(text):
    found = aggregator(text, "robust.generator")
    assert found is not None
    return found


def vectors(seed, rows=ROWS):
    values = np.random.default_rng(seed).normal(size=(rows, SIZE))
    return torch.from_numpy(values.astype(np.float32))


def shares(seed):
    return torch.from_numpy(np.random.default_rng(seed + 1).uniform(0.5, 2, ROWS))


# -- the same in plain Python ----------------------------------------------------------------------


def middle(rows, cut):
    columns = [sorted(float(row[j]) for row in rows) for j in range(SIZE)]
    return np.array([np.mean(column[cut : len(column) - cut]) for column in columns])


def closest(rows, weights, kept):
    scores = []
    for i, row in enumerate(rows):
        others = sorted(float(((row - x) ** 2).sum()) for j, x in enumerate(rows) if j != i)
        scores.append(sum(others[: len(rows) - LIARS - 2]))
    best = sorted(range(len(rows)), key=scores.__getitem__)[:kept]
    return np.average([rows[i] for i in best], 0, weights[best])


def least_distances(rows, weights, _):
    def total(point):
        return float(weights @ np.linalg.norm(np.stack(rows) - point, axis=1))

    found = minimize(total, np.mean(rows, 0), method="BFGS", options={"gtol": 1e-9})
    return np.asarray(found.x)


def clipped(rows, weights, centre, radius):
    result = centre.copy()
    for w, x in zip(weights / weights.sum(), rows, strict=True):
        result += w * (x - centre) * min(1, radius / np.linalg.norm(x - centre))
    return result


def clipped_at_the_median(rows, weights, centre):
    distances = [float(np.linalg.norm(x - centre)) for x in rows]
    return clipped(rows, weights, centre, sorted(distances)[len(rows) // 2])


REFERENCES = {
    "median": lambda x, w, v: np.median(x, 0),
    f"trimmed-mean:{LIARS}": lambda x, w, v: middle(x, LIARS),
    f"krum:{LIARS}": lambda x, w, v: closest(x, w, 1),
    f"multi-krum:{LIARS},5": lambda x, w, v: closest(x, w, 5),
    "geometric-median": least_distances,
    "centred-clipping": clipped_at_the_median,
    "centred-clipping:2": lambda x, w, v: clipped(x, w, v, 2),
}


@pytest.mark.parametrize("at_once", [robust.VALUES_AT_ONCE, 3 * ROWS])
@pytest.mark.parametrize("text", ROBUST)
def test_a_rule_is_its_definition(text, at_once, monkeypatch):
    """In float64, in one part and in several, with weights and a centre."""
    monkeypatch.setattr(robust, "VALUES_AT_ONCE", at_once)
    for seed in range(5):
        vectors_KP, weights_K, centre_P = vectors(seed), shares(seed), vectors(seed + 99, 1)[0]
        made_P = aggregate(rule(text), vectors_KP, weights_K, centre_P)
        rows = list(vectors_KP.double().numpy())
        wanted = REFERENCES[text](rows, weights_K.numpy(), centre_P.double().numpy())
        slack = 0.03 if text == "geometric-median" else 1e-5  # which has only a few steps
        np.testing.assert_allclose(made_P.numpy(), wanted, atol=slack)


@pytest.mark.parametrize("rows", range(1, 24))
def test_the_median_of_any_number_of_rows(rows):
    """Its sorting is our own."""
    vectors_KP = vectors(rows, rows)
    made_P = aggregate(rule("median"), vectors_KP)
    np.testing.assert_allclose(made_P.numpy(), np.median(vectors_KP.numpy(), 0), atol=1e-6)


# -- what holds for all of them --------------------------------------------------------------------


@pytest.mark.parametrize("text", ROBUST)
@few
@given(seed=SEEDS)
def test_the_order_of_rows_does_not_matter(text, seed):
    vectors_KP, weights_K = vectors(seed), shares(seed)
    order = np.random.default_rng(seed).permutation(ROWS)
    made_P = aggregate(rule(text), vectors_KP, weights_K)
    again_P = aggregate(rule(text), vectors_KP[order], weights_K[order])
    torch.testing.assert_close(again_P, made_P, rtol=1e-4, atol=1e-5)


@pytest.mark.parametrize("text", ROBUST)
def test_equal_rows_are_the_result(text):
    """Also where the centre is one of them, and nothing is any distance away."""
    same_P = vectors(0, 1)[0]
    for centre_P in (same_P, same_P + 0.1):
        made_P = aggregate(rule(text), same_P.repeat(ROWS, 1), None, centre_P)
        torch.testing.assert_close(made_P, same_P, rtol=1e-5, atol=1e-6)


@pytest.mark.parametrize("text", ROBUST)
@few
@given(seed=SEEDS)
def test_what_is_moved_as_a_whole_moves_the_result_as_far(text, seed):
    vectors_KP, centre_P, by_P = vectors(seed), vectors(seed + 1, 1)[0], 4 * vectors(seed + 2, 1)[0]
    made_P = aggregate(rule(text), vectors_KP, None, centre_P)
    moved_P = aggregate(rule(text), vectors_KP + by_P, None, centre_P + by_P)
    torch.testing.assert_close(moved_P, made_P + by_P, rtol=1e-4, atol=1e-4)


@pytest.mark.parametrize("text", ROBUST)
@few
@given(
    seed=SEEDS,
    size=st.sampled_from([1.0, 10.0, 1e3, 1e6, 1e18, 1e30, 3e38, np.inf, np.nan]),
    together=st.booleans(),
)
def test_liars_move_the_result_by_a_bounded_amount(text, seed, size, together):
    """F of K, however large what they send and whether or not they agree; the mean goes along."""
    vectors_KP = vectors(seed)
    honest_KP = vectors_KP[LIARS:].clone()
    lies_KP = vectors_KP[:1].sign() if together else vectors_KP[:LIARS].sign()
    vectors_KP[:LIARS] = (lies_KP.double() * size).float()
    made_P = aggregate(rule(text), vectors_KP)
    spread = float((honest_KP - honest_KP.mean(0)).norm(dim=1).max())
    assert float((made_P - honest_KP.mean(0)).norm()) <= 3 * spread


@pytest.mark.parametrize("text", ROBUST)
def test_vectors_are_left_as_they_came(text):
    vectors_KP, weights_K = vectors(0), shares(0)
    aggregate(rule(text), vectors_KP, weights_K).add_(1)
    assert torch.equal(vectors_KP, vectors(0))
    assert torch.equal(weights_K, shares(0))


# -- fewer than there should be --------------------------------------------------------------------


@pytest.mark.parametrize("text", ["trimmed-mean:3", "krum:3", "multi-krum:3,5"])
def test_too_few_vectors_have_their_geometric_median(text):
    """Members are lost while a run is under way, and nobody is there to change its settings."""
    few_KP = vectors(0, rule(text).rows_min - 1)
    middle_P = aggregate(rule("geometric-median"), few_KP)
    assert torch.equal(aggregate(rule(text), few_KP), middle_P)


def test_without_an_honest_majority_the_result_is_a_number_still():
    """Of two, one of which is a lie beyond the squares of float32."""
    both_KP = torch.stack([torch.ones(SIZE), torch.full((SIZE,), 1e30)])
    assert aggregate(rule("geometric-median"), both_KP).isfinite().all()


def test_where_nobody_makes_sense_nothing_moves():
    nothing_KP, centre_P = torch.full((3, SIZE), torch.nan), vectors(0, 1)[0]
    assert torch.equal(aggregate(rule("median"), nothing_KP, None, centre_P), centre_P)
    assert not aggregate(rule("median"), nothing_KP).any()


@pytest.mark.parametrize(
    ("text", "least"),
    [("median", 1), ("trimmed-mean:2", 5), ("krum:2", 7), ("multi-krum:2,9", 11)],
)
def test_a_rule_says_how_many_it_needs(text, least):
    check_rows(text, "robust.generator", least, "workers")
    if least > 1:
        with pytest.raises(ConfigError, match=rf"at least {least} workers .* got `{least - 1}`"):
            check_rows(text, "robust.generator", least - 1, "workers")


def test_the_mean_has_a_path_of_its_own():
    assert aggregator("mean", "robust.generator") is None
    check_rows("mean", "robust.generator", 1, "workers")


def test_every_name_has_a_rule():
    for name, forms in FORMS.items():
        for form in forms:
            text = f"{name}:{','.join('1' for _ in form.split(','))}" if form else name
            is_of_others = name in ("mean", "clipped-gossip")  # `p2pgan.mixing.robust`
            assert is_of_others or aggregator(text, "robust.generator") is not None


def test_a_vector_that_is_not_finite_is_dropped_with_its_weight():
    vectors_KP = torch.tensor([[torch.nan], [0.0], [4.0]])
    made_P = aggregate(rule("centred-clipping:9"), vectors_KP, torch.tensor([50.0, 1.0, 3.0]))
    assert made_P.tolist() == [3.0]
