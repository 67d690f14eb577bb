"""Whether the scores of a run's nodes can be ranked, and how uncertain they are."""

import math
from collections.abc import Collection, Iterable, Mapping
from typing import Any, Final

from p2pgan.config.scorers import FEW_TESTS, Uncertainty, has_risen, is_lower
from p2pgan.record.schema import Agreed, Averaged, Record, RunStarted, Scores

SAME_GENERATOR: Final = "all nodes hold the same generator"
OWN_TESTS: Final = "each node scores on its own test images"
OTHER_SAMPLES: Final = "the nodes score different numbers of samples"
BY_CHANCE: Final = "no score stands apart from the others by more than its uncertainty"


class Comparability:
    """Follows what a log says about the nodes' test images and about their last step."""

    def __init__(self) -> None:
        self._has_own_tests = False
        self._origins: dict[str, str] = {}
        """For each node that has taken the last step, the node from which its networks came."""

    def add(self, record: Record) -> None:
        match body := record.body:
            case Averaged() | Agreed():
                self._origins[record.node] = body.origin
            case RunStarted():
                kind, score = (
                    str(body.config.get("dataset")).split(":")[0],
                    body.config.get("score"),
                )
                is_pooled = isinstance(score, Mapping) and score.get("all_sites")
                self._has_own_tests |= kind == "own" or (kind == "sites" and not is_pooled)

    def obstacle(self, scores: Mapping[str, Scores], *, of_all: bool = False) -> str:
        """Returns why a lower score of these nodes shows no better generator, or else nothing.

        With `of_all`, the question is about their scores against the pooled test images.
        """
        if len(scores) < 2:
            return ""
        pools = {(one.nodes_all, one.images_all) for one in scores.values()}
        is_pooled = of_all and len(pools) == 1 and (None, None) not in pools
        reasons = {
            SAME_GENERATOR: self._are_alike(scores),
            OWN_TESTS: self._has_own_tests and not is_pooled,
            OTHER_SAMPLES: len({one.samples for one in scores.values()}) > 1,
        }
        if found := [reason for reason, holds in reasons.items() if holds]:
            return ", and ".join(found[:2])
        if lack_tests(scores.values()) and not is_pooled:
            return FEW_TESTS
        return "" if any(stand_apart(scores, of_all=is_pooled)) else BY_CHANCE

    def _are_alike(self, scores: Mapping[str, Scores]) -> bool:
        origins = {one.after and self._origins.get(node) for node, one in scores.items()}
        return len(origins) == 1 and None not in origins


def stand_apart(scores: Mapping[str, Scores], *, of_all: bool = False) -> tuple[bool, bool]:
    """Returns whether the lowest FID, and the highest, differ from all others beyond chance.

    Scores without an uncertainty, such as losses, are taken as they are.
    """
    rated = []
    for one in scores.values():
        fid, unsure = one.fid_all if of_all else one.fid, one.uncertainty
        if fid is not None and unsure is not None:
            margin = unsure.margin_all if of_all else unsure.margin
            rated.append((fid, math.inf if margin is None else margin))
    if len(rated) < 2:
        return True, True
    rated.sort()
    return (
        all(is_lower(*rated[0], *other) for other in rated[1:]),
        all(is_lower(*other, *rated[-1]) for other in rated[:-1]),
    )


def lack_tests(scores: Collection[Scores]) -> bool:
    """Returns whether none of these scores rests on enough test images to judge a generator."""
    unsure = mean_uncertainty(scores)
    return unsure is not None and unsure.margin is None


def summary_lacks_tests(summary: Mapping[str, Any]) -> bool:
    """Returns whether a `summary.json` rests on too few test images, even if they are pooled."""
    unsure = summary.get("uncertainty")
    return unsure is not None and unsure["margin"] is None and unsure["margin_all"] is None


def mean_uncertainty(scores: Collection[Scores]) -> Uncertainty | None:
    """Returns the uncertainty of the nodes' mean FID, or `None` if a node's scores have none."""
    each = [(one.fid, one.uncertainty) for one in scores if one.uncertainty is not None]
    if not each or len(each) < len(scores):
        return None
    return Uncertainty(
        draws=min(one.draws for _, one in each),
        margin=mean_margin([(fid, one.margin) for fid, one in each]),
        of_tests=mean_margin([(fid, one.of_tests) for fid, one in each]),
        of_samples=_mean(one.of_samples for _, one in each),
        margin_all=_mean(one.margin_all for _, one in each),
    )


def mean_margin(scores: Collection[tuple[float | None, float | None]]) -> float | None:
    """Returns the margin of a mean, given each FID and its margin; `None` if none has one.

    Nodes share their latents and often their test images, so their errors do not average out. An
    FID from too few test images is uncertain by its whole size.
    """
    if all(margin is None for _, margin in scores):
        return None
    return _mean(fid if margin is None else margin for fid, margin in scores)


def plus_minus(margin: float | None, name: str, deviation: float) -> float:
    """Returns what follows `±` after the score `name`, given the `margin` of the run's FID.

    In a run with margins, that sign means nothing else. Others show the `deviation` over the nodes.
    """
    if margin is None:
        return deviation
    return margin if name == "fid" else 0.0


def with_standing(
    best: dict[str, Any] | None, last: Mapping[str, Scores], *, all_sites: bool
) -> dict[str, Any] | None:
    """Adds `is_better` to the summary of the best checkpoint, if the `last` scores have margins.

    It says whether that checkpoint beats the last one of the same node beyond chance.
    """
    if best is None or (own := last.get(best["node"])) is None or own.uncertainty is None:
        return best
    unsure = own.uncertainty
    of_all = all_sites and unsure.margin_all is not None  # as the checkpoints were chosen
    fid, margin = (own.fid_all, unsure.margin_all) if of_all else (own.fid, unsure.margin)
    if fid is None or margin is None:
        return best | {"is_better": False}
    return best | {"is_better": has_risen(best["fid"], fid, margin)}


def initial_fid(scores: Collection[Scores]) -> float | None:
    """Returns the nodes' mean FID before any training, or `None` if the scores do not say."""
    return _mean(one.initial_fid for one in scores)


def _mean(values: Iterable[float | None]) -> float | None:
    known = [value for value in values if value is not None]
    return sum(known) / len(known) if known else None
