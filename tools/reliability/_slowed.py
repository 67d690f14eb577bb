"""Runs `p2pgan` as on a machine whose iterations take at least so many seconds.

    python -m tools.reliability._slowed SECONDS node start NAME ...

Sites that share a core thus keep their speeds, as long as the core has time to spare.
"""

import sys
import time
from unittest import mock

from p2pgan.cli import app
from p2pgan.node.work.gossip import CohortWork


def main() -> None:
    iteration_s, train = float(sys.argv.pop(1)), CohortWork.train

    def slowed(work: CohortWork, iterations: int) -> tuple[float, float]:
        end_s = time.monotonic() + iterations * iteration_s
        losses = train(work, iterations)
        time.sleep(max(0, end_s - time.monotonic()))
        return losses

    with mock.patch.object(CohortWork, "train", slowed):
        app.main()


if __name__ == "__main__":
    main()
