"""Distributions of speeds, latencies and bandwidths in virtual time, and their notation.

    0.05                  a number, always the same
    uniform:0.01,0.2      anything between two numbers
    lognormal:0.05,0.5    around a median; SIGMA is the standard deviation of the logarithm

Some keys accept other forms too, such as `overlay` or `file:PATH`. Every parser raises a
`ConfigError` that names the key, the allowed forms or range, and the given text.
"""

import math
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from p2pgan.errors import ConfigError

if TYPE_CHECKING:
    import numpy as np

SIGMA_MAX: Final = 5.0
"""The largest σ of a log-normal distribution. At this σ, the largest of a thousand draws is about
ten million times the median."""

SHARES_SUM_SLACK: Final = 1e-6
"""Tolerance for the sum of class shares, so that three times 0.333333 counts as 1."""


@dataclass(frozen=True)
class Constant:
    """A distribution that always gives the same value."""

    value: float

    @property
    def mean(self) -> float:
        """The expected value."""
        return self.value

    def draw(self, rng: np.random.Generator) -> float:
        """Returns the value without consuming random numbers."""
        del rng
        return self.value


@dataclass(frozen=True)
class Uniform:
    """A uniform distribution between `low` and `high`."""

    low: float
    high: float

    @property
    def mean(self) -> float:
        """The expected value."""
        return (self.low + self.high) / 2

    def draw(self, rng: np.random.Generator) -> float:
        return float(rng.uniform(self.low, self.high))


@dataclass(frozen=True)
class LogNormal:
    """A log-normal distribution: most values lie near the median, and a few are far larger."""

    median: float
    sigma: float

    @classmethod
    def of_mean(cls, mean: float, sigma: float) -> LogNormal:
        """Returns the distribution with this mean, which is `exp(σ²/2)` times its median."""
        return cls(mean / math.exp(sigma**2 / 2), sigma)

    @property
    def mean(self) -> float:
        """The expected value."""
        return self.median * math.exp(self.sigma**2 / 2)

    def draw(self, rng: np.random.Generator) -> float:
        return self.median * math.exp(self.sigma * float(rng.standard_normal()))


Distribution = Constant | Uniform | LogNormal
"""A distribution with a `mean` and a `draw` method."""


@dataclass(frozen=True)
class Classes:
    """Groups of simulated machines: the fraction of the nodes in each group, and its speed."""

    shares: tuple[float, ...]
    speeds: tuple[float, ...]


@dataclass(frozen=True)
class Home:
    """A machine's internet link in Mbit/s, shared by all of its downloads and uploads."""

    down_mbps: float
    up_mbps: float


@dataclass(frozen=True)
class Sessions:
    """The durations of a machine's alternating online and offline periods."""

    on_s: LogNormal
    off_s: LogNormal


@dataclass(frozen=True)
class PerEdge:
    """Marks that each link's latency or bandwidth is read from its edge in the overlay graph."""


@dataclass(frozen=True)
class FromFile:
    """The path of a CSV file that lists each simulated machine's speed or online periods."""

    path: str


UNLIMITED: Final = Constant(math.inf)
"""Infinite bandwidth: transfers take no time."""


def latency(given_as: float | str, key: str) -> Distribution | PerEdge:
    """Parses a latency setting in seconds, such as `0.05` or `uniform:0.01,0.2`.

    `key` names the setting in errors.

    Raises:
        ConfigError: for an unknown form or a negative latency.
    """
    given = _Given(
        str(given_as),
        key,
        "a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA` or `overlay`, in seconds",
    )
    return PerEdge() if given.is_word("overlay") else given.distribution(may_be_zero=True)


def bandwidth(given_as: float | str, key: str) -> Distribution | PerEdge | Home:
    """Parses a bandwidth setting in Mbit/s, such as `100`, `unlimited` or `home:50,10`.

    `key` names the setting in errors.

    Raises:
        ConfigError: for an unknown form or a bandwidth that is not positive.
    """
    given = _Given(
        str(given_as),
        key,
        "`unlimited`, a number, `uniform:FROM,TO`, `lognormal:MEDIAN,SIGMA`, `home:DOWN,UP` or "
        "`overlay`, in Mbit/s",
    )
    if given.is_word("unlimited"):
        return UNLIMITED
    if given.is_word("overlay"):
        return PerEdge()
    if given.form == "home":
        down, up = given.numbers("DOWN", "UP")
        given.check(min(down, up) > 0, "`home:DOWN,UP` with two numbers above 0")
        return Home(down, up)
    return given.distribution(may_be_zero=False)


def speeds(text: str, key: str) -> Constant | LogNormal | Classes | FromFile | None:
    """Parses a setting for the relative speeds of machines, such as `equal` or `lognormal:0.5`.

    It returns `None` if they come from the overlay. `key` names the setting in errors.

    Raises:
        ConfigError: for an unknown form, or a speed or share that is not positive.
    """
    given = _Given(
        text, key, "`equal`, `lognormal:SIGMA`, `classes:SHARExSPEED,…`, `file:PATH` or `overlay`"
    )
    if given.is_word("overlay"):
        return None
    match given.form:
        case "lognormal":
            (sigma,) = given.numbers("SIGMA")
            given.check_sigma(sigma)
            return LogNormal(1.0, sigma)
        case "classes":
            return _classes(given)
        case "file":
            return given.table()
    given.check(given.is_word("equal"), given.forms)
    return Constant(1.0)


def sessions(text: str, key: str) -> Sessions | FromFile | None:
    """Parses a setting for when machines are online; returns `None` if they always are.

    `key` names the setting in errors.

    Raises:
        ConfigError: for an unknown form or a duration that is not positive.
    """
    given = _Given(text, key, "`none`, `lognormal:MEAN_S,SIGMA,OFF_S` or `file:PATH`")
    match given.form:
        case "lognormal":
            on_s, sigma, off_s = given.numbers("MEAN_S", "SIGMA", "OFF_S")
            given.check(min(on_s, off_s) > 0, "a `MEAN_S` and an `OFF_S` above 0")
            given.check_sigma(sigma)
            return Sessions(LogNormal.of_mean(on_s, sigma), LogNormal.of_mean(off_s, sigma))
        case "file":
            return given.table()
    given.check(given.is_word("none"), given.forms)
    return None


def number(text: str) -> float | None:
    """Parses a finite number, or returns `None` if the text is not one."""
    # Underscores and non-ASCII digits, which `float` accepts, are more likely typos.
    if not text.isascii() or "_" in text:
        return None
    try:
        value = float(text)
    except ValueError:
        return None
    return value if math.isfinite(value) else None


@dataclass(frozen=True)
class _Given:
    """The text of a setting such as `uniform:1,2`, with helpers to parse it.

    `key` and `forms`, a description of the accepted syntax, are used in errors.
    """

    text: str
    key: str
    forms: str

    @property
    def form(self) -> str:
        """The text before the colon; empty if there is no colon."""
        form, colon, _ = self.text.partition(":")
        return form.strip() if colon else ""

    @property
    def rest(self) -> str:
        """The text after the colon."""
        return self.text.partition(":")[2].strip()

    @property
    def values(self) -> list[str]:
        """The text after the colon, split at commas."""
        return [value.strip() for value in self.rest.split(",")]

    def is_word(self, word: str) -> bool:
        return self.text.strip() == word

    def check(self, ok: bool, expected: str) -> None:
        if not ok:
            raise ConfigError(expected=expected, got=f"`{self.text}`", at=self.key)

    def check_sigma(self, sigma: float) -> None:
        self.check(0 <= sigma <= SIGMA_MAX, f"a `SIGMA` from 0 to {SIGMA_MAX:g}")

    def numbers(self, *names: str) -> list[float]:
        """Parses the values after the colon as numbers, one for each name."""
        parsed = [value for value in map(number, self.values) if value is not None]
        complete = len(parsed) == len(self.values) == len(names)
        what = "a number" if len(names) == 1 else f"{len(names)} numbers"
        is_grouped = re.search(r"[0-9],0[0-9]{2}\b", self.rest) is not None
        self.check(not is_grouped, "numbers without thousands separators")
        self.check(complete, f"`{self.form}:{','.join(names)}` with {what}")
        return parsed

    def distribution(self, *, may_be_zero: bool) -> Distribution:
        """Parses a number, `uniform:FROM,TO` or `lognormal:MEDIAN,SIGMA`."""
        least = "of 0 or more" if may_be_zero else "above 0"
        match self.form:
            case "uniform":
                low, high = self.numbers("FROM", "TO")
                self.check(low <= high, "`uniform:FROM,TO` with `FROM` no larger than `TO`")
                self.check(low > 0 or (may_be_zero and low == 0), f"a `FROM` {least}")
                return Uniform(low, high)
            case "lognormal":
                median, sigma = self.numbers("MEDIAN", "SIGMA")
                self.check(median > 0, "a `MEDIAN` above 0")
                self.check_sigma(sigma)
                return LogNormal(median, sigma)
        value = number(self.text)
        if value is None:
            raise ConfigError(expected=self.forms, got=f"`{self.text}`", at=self.key)
        self.check(value > 0 or (may_be_zero and value == 0), f"a number {least}")
        return Constant(value)

    def table(self) -> FromFile:
        """Parses `file:PATH`, and returns a reference to that CSV file without reading it."""
        self.check(bool(self.rest), "`file:PATH` with a path")
        return FromFile(self.rest)


def _classes(given: _Given) -> Classes:
    pairs = [[number(part.strip()) for part in value.split("x")] for value in given.values]
    positive = [[part for part in pair if part is not None and part > 0] for pair in pairs]
    complete = all(len(pair) == len(kept) == 2 for pair, kept in zip(pairs, positive, strict=True))
    given.check(complete, "`classes:SHARExSPEED,…` with shares and speeds above 0")
    shares, speeds = zip(*positive, strict=True)
    total = math.fsum(shares)
    given.check(abs(total - 1) <= SHARES_SUM_SLACK, f"shares that sum to 1, not to {total:g}")
    return Classes(shares, speeds)
