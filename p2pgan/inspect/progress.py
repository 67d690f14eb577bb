"""The time that a run has left, as the dashboard, the report and the terminal show them."""

import math

from p2pgan.text.wording import duration_text


def time_left_s(done: float, total: float, spent_s: float) -> float | None:
    """Seconds until `total` at the pace at which `done` was reached; `None`: nothing is done."""
    return max(total - done, 0) * spent_s / done if done > 0 else None


def left_text(left_s: float) -> str:
    """An estimate without false precision: `8 s`, `12 min`, `2 h 5 min`."""
    if left_s < 100:
        return f"{math.ceil(left_s)} s"
    return f"{left_s / 60:.0f} min" if left_s < 3600 else duration_text(left_s)
