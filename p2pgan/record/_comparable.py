"""Whether the scores of a run's nodes can be ranked."""

from collections.abc import Collection, Mapping
from typing import Final

from p2pgan.config._uncertainty import Uncertainty
from p2pgan.record.schema import Agreed, Averaged, Record, RunStarted, Scores

SAME_GENERATOR: Final = "all nodes hold the same generator"
OWN_TESTS: Final = "each node scores on its own test images"
OTHER_SAMPLES: Final = "the nodes score different numbers of samples"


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
        return ", and ".join([reason for reason, holds in reasons.items() if holds][:2])

    def _are_alike(self, scores: Mapping[str, Scores]) -> bool:
        origins = {one.after and self._origins.get(node) for node, one in scores.items()}
        return len(origins) == 1 and None not in origins


def mean_uncertainty(scores: Collection[Scores]) -> Uncertainty | None:
    """Returns the uncertainty of the nodes' mean FID, or `None` if a node's scores have none.

    The nodes share their latents and often their test images, so their errors do not average out.
    """
    each = [one.uncertainty for one in scores if one.uncertainty is not None]
    if not each or len(each) < len(scores):
        return None
    names = ("margin", "of_samples", "of_tests", "margin_all")
    columns = {name: [getattr(one, name) for one in each] for name in names}
    means = {name: sum(row) / len(row) for name, row in columns.items() if None not in row}
    return Uncertainty(draws=min(one.draws for one in each), **means)
