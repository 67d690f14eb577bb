"""Forecasts a run's time and traffic, and tells them with its model before it begins."""

import math
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import product
from statistics import fmean
from typing import Final

from p2pgan import image_product
from p2pgan.config.model_kind import model_kind
from p2pgan.config.run import RunConfig
from p2pgan.data.datasets import has_own, is_public
from p2pgan.plan.loaded import LoadedPlan
from p2pgan.plan.promise import notice
from p2pgan.record.verdict import too_short
from p2pgan.request.traffic_formulas import communication
from p2pgan.results.gaps import shortness
from p2pgan.results.scoring_time import CLOSING_SCORINGS, sample_s, scoring_s
from p2pgan.text.notes import Say
from p2pgan.text.wording import bytes_text, count_text, left_text

_TRIAL_S: Final = 0.4
"""CPU seconds for which a node trains to measure its speed."""

_LISTED_CLASSES: Final = 10
_COUNTED_ROUNDS: Final = 64


_TRAINING_SHARE: Final = 0.88
"""The share of a time limit that the start, scores, previews and checkpoints leave to training."""

_ROUNDS_SHARE: Final = 0.95
"""The share that trains of the time from a run's first round to its last."""


@dataclass(frozen=True)
class Forecast:
    """A prepared run, and the estimated wall-clock seconds for one iteration of all nodes."""

    plan: LoadedPlan
    iteration_s: float
    is_one_node: bool = False
    """Whether it is for a daemon, which gives the notice on privacy itself."""

    @classmethod
    def of(cls, plan: LoadedPlan, *, is_one_node: bool = False) -> Forecast:
        """Estimates the time per iteration by briefly training a throwaway copy of one node.

        With `is_one_node`, the estimate is for a machine that runs only one of the nodes.
        """
        if plan.model.kind.is_fitted:
            return cls(plan, 0.1 * len(plan.nodes), is_one_node)
        cohort = plan.cohort([next(iter(plan.shards))], threads=1)
        plan.model.family.skip_start(cohort)
        cohort.train(1)
        count, start_s = 0, time.thread_time()
        while (spent_s := time.thread_time() - start_s) < _TRIAL_S:
            cohort.train(2)
            count += 2
        nodes, threads = plan.round_nodes, plan.threads
        if is_one_node:
            nodes, threads = 1, plan.config.daemon.threads
        return cls(plan, spent_s / count * nodes / min(nodes, threads), is_one_node)

    @property
    def cores(self) -> int:
        """The processor seconds that the run takes in a second."""
        return min(self.plan.round_nodes, self.plan.threads)

    def fitting(self, seconds: float, done: int = 0) -> float:
        """Returns the iterations that take so long, after `done` earlier ones."""
        quick, factor = self._pace(done)
        plain = seconds / self.iteration_s
        return min(plain, quick + (plain - quick) / factor)

    def seconds(self, iterations: int, done: int = 0) -> float:
        """Returns the time of so many iterations, after `done` earlier ones."""
        quick, factor = self._pace(done)
        return self.iteration_s * max(iterations, quick + (iterations - quick) * factor)

    def _pace(self, done: int) -> tuple[int, float]:
        """Returns the iterations that are left at the measured pace, and the factor of the rest."""
        first, factor = self._slowdown
        return max(0, first - done), factor

    @cached_property
    def _slowdown(self) -> tuple[int, float]:
        plan = self.plan
        if not plan.model.sites:
            return 0, 1.0
        images, first_P = plan.images_of(plan.shards), plan.first_vectors["G"]
        return plan.model.family.slowdown(plan.config, images, plan.device, first_P)

    def lines_in(self, minutes: float, done: int = 0, start_s: float | None = None) -> list[str]:
        """Returns the `lines` of a run in lockstep whose `minutes` began at `start_s`, or now."""
        spent_s = 0.0 if start_s is None else time.monotonic() - start_s
        plan, limit_s = self.plan, 60 * minutes
        closing_s = CLOSING_SCORINGS * sample_s(plan) * plan.config.score.samples
        left_s = limit_s - spent_s - min(closing_s, limit_s / 2)
        rounds_s = max(left_s, self.iteration_s)
        fitting = self.fitting(_ROUNDS_SHARE * rounds_s, done)
        lines = self.lines(math.ceil(fitting), done=done)
        if self.starts_untrained:
            lines += too_short(rounds_s / 60, fitting, done, other_s=spent_s + closing_s)
        return lines

    @property
    def starts_untrained(self) -> bool:
        """Whether the model counts its iterations from 0, so that a time can be `too_short`."""
        plan = self.plan
        return not plan.config.start_from and bool(shortness(plan.model, plan.random_vectors["G"]))

    def lines(self, iterations: int | None = None, *, done: int = 0) -> list[str]:
        """Returns lines for the user on the model and the expected time and traffic.

        The estimates are for `iterations` iterations, by default those of the whole run.
        """
        plan, config = self.plan, self.plan.config
        is_timed = config.minutes and not iterations
        whole = math.ceil(self.fitting(plan.limit_s)) if is_timed else config.iterations
        # The iterations that fit into a time limit already leave room for the scores.
        is_limited = config.minutes or iterations
        scores_s = 0.0 if is_limited else scoring_s(plan, is_one_node=self.is_one_node)
        iterations = iterations or whole
        training_s, shape = self.seconds(iterations, done), plan.model.image_shape
        size = " x ".join(map(str, shape[1:]))
        is_supervised = plan.model.step == "own" and plan.model.objective is not None
        kind = ""
        if len(shape) == 3 and not is_supervised:
            kind = f" for {size} {'gray' if shape[0] == 1 else 'color'} images"
        nodes = count_text(len(plan.nodes), "node")
        lines = [f"model: {config.model}{kind}, trained by {config.algorithm} on {nodes}"]
        lines += plan.model.family.notes(config)
        if config.mask_labels:
            lines += image_product.route_lines(plan)
        if config.fl.secure and plan.model.sites:
            lines.append(
                "warning: this generator keeps the sites apart, so `fl.secure` does not hide each "
                "site's classes and their rounded sizes from the coordinator"
            )
        if config.train.conditional and model_kind(config.model).is_site_model and not done:
            lines.append(
                f"classes: {len(plan.class_names)} (exports will include their names); "
                "`--set train.conditional=false` trains without them"
            )
        lines += _table_warnings(plan)
        made = count_text(iterations, "iteration")
        expected = f"expected: about {left_text(training_s + scores_s)} for {made}"
        if is_timed:
            expected = f"expected: up to about {made} in {left_text(plan.limit_s)} on this machine"
        each = communication(config)
        sent = (each.worker_sends or 0) * each.with_coordinator
        sent += round((each.between_workers or 0) * each.among_workers * _partners(plan))
        if sent:
            sent = sent * iterations // config.iterations
            rate = f"{8e-6 * sent / training_s:,.1f} Mbit/s"
            # A timed run may make fewer iterations, and its rounds may grow.
            about = "up to about" if is_timed else "about"
            expected += f"; each node sends {about} {bytes_text(sent)} ({rate})"
            if config.final == "average":
                expected += _final_traffic(plan)
        lines.append(expected)
        if is_timed and self.starts_untrained:
            fitting = self.fitting(_TRAINING_SHARE * plan.limit_s)
            lines += too_short(plan.limit_s / 60, fitting)
        return lines if self.is_one_node else [*lines, *notice(plan)]


def _partners(plan: LoadedPlan) -> float:
    """Returns to how many others a node sends its networks after a round, on average."""
    if not plan.is_paired:
        return min(plan.config.exchange.fanout, len(plan.nodes) - 1)
    pairing = plan.pairings.first
    turns = product(plan.nodes, range(min(pairing.period, _COUNTED_ROUNDS)))
    return fmean([pairing.partner(node, round_) is not None for node, round_ in turns])


def _table_warnings(plan: LoadedPlan) -> Iterator[str]:
    """Yields the reasons why a generator's table of image counts will misrepresent some sites."""
    table, chosen = plan.size_table, plan.algorithm
    if table is None or not ("G" in chosen.mixed or chosen.is_split):
        return
    slots = [table.slot(node) for node in plan.nodes]
    if sharing := sum(count for count in Counter(slots).values() if count > 1):
        yield (
            f"warning: the generator tells at most {table.shape[1]} sites apart, so {sharing} "
            "sites share their entry with another, which disturbs their images"
        )


def _final_traffic(plan: LoadedPlan) -> str:
    """Returns the words on what a node sends in the averaging after training."""
    bundles = plan.algorithm.last_step_bundles
    whole = bytes_text(sum(plan.codecs[net].bytes for nets in bundles for net in nets))
    if plan.is_paired:
        return f", and at the end about twice {whole} for the mean of all nodes"
    return f", and at the end {whole} in each of the rounds that make all nodes agree"


def is_instant(config: RunConfig) -> bool:
    """Returns whether the model is fitted in seconds, so that any time limit is met."""
    return model_kind(config.model).is_fitted


def tell_counts(plan: LoadedPlan, say: Say) -> None:
    """Tells the numbers of images in a data set that is split among the nodes."""
    # Each site has already reported its own counts, and a task's stream is not read in advance.
    if has_own(plan.config) or plan.streams:
        return
    data, names = plan.dataset, plan.own_classes or plan.dataset.class_names
    counts = Counter([*data.labels.tolist(), *data.test_labels.tolist()])
    listed = [f"`{name}` {counts[place]:,}" for place, name in enumerate(names)]
    if len(listed) > _LISTED_CLASSES:
        listed[_LISTED_CLASSES:] = [f"{len(listed) - _LISTED_CLASSES:,} more classes"]
    say(
        f"{len(data.images):,} images to train on and {len(data.test_images):,} for tests"
        + (f": {', '.join(listed)}" if listed else "")
    )


def brief(plan: LoadedPlan, say: Say, *, is_virtual: bool = False) -> None:
    """Tells a new run's model, and its expected time and traffic.

    On a built-in data set, it tells only the privacy guarantee of a mixture model, if one is used.
    """
    config = plan.config
    if is_public(config):
        lines = notice(plan) if is_instant(config) else []
    elif is_virtual and config.minutes:
        forecast, fitting = Forecast.of(plan), plan.limit_s / config.virtual.iteration_s
        lines = forecast.lines(math.ceil(fitting))
        if forecast.starts_untrained:
            lines += too_short(config.minutes, fitting, is_virtual=True)
    else:
        lines = Forecast.of(plan).lines()
    for line in lines:
        say(line)
