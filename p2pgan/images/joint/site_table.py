"""The site table of a `joint-` generator: who has trained it, and on how many images.

The site table is the generator's buffers, so every exchange averages it like the weights. Each site
writes its own row with a presence of 1. Averaging with a copy that lacks the row shrinks the row
and its presence alike, so the next site can restore it, and the row spreads without a message of
its own.

A peer can be started afresh, or on other images, while the others hold its old row. It then begins
a new *edition* of the row, with its clock at 0. Between peers, the newer copy of a row therefore
replaces the older one (`keeping_newest_rows`). The site table holds nothing that identifies images.

The prior knows a site by the fixed code of its slot, which enters two matrices linearly. When sites
move to other slots, both are rewritten so that each new code acts as the former one did, and so
that they ignore whatever is not among the codes in use. The former code of a site then no longer
calls up its images. That is exact for up to 15 sites; beyond, it is the best linear fit, and
training does the rest.

Shape letters: V values of the generator, K classes, S slots, D description, L mask labels,
G clusters, N slots in use, C values of a code, O outputs.
"""

import math
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import ClassVar, Final, NamedTuple, cast

import numpy as np
import torch
from torch import Tensor

from p2pgan.devices import to_device
from p2pgan.gan.model import Model
from p2pgan.gan.modules.layer import ModuleNetwork
from p2pgan.gan.size_table import AGE_UNIT, SIZE_UNIT, copy_slots, iterations_of, newer
from p2pgan.images.joint.networks import JointGenerator

_PRESENCE_MIN: Final = 1e-6

VALUE_MAX: Final = 1e3
"""The largest value in a restored table: 10 million images in a class, or 65 million iterations."""

_EDITIONS_AHEAD: Final = 64
"""The most editions by which one merge advances a row. A copy that lags catches up in steps."""

_CLOCK_MIN, _CLOCK_AMPLE = 150, 2000
"""The iterations that a site needs at least until its images are made, and those that always do."""

FORMER_CLOCK: Final = 2**25
"""The clock of a site that has left its group, and whose images are still to be made."""

_SHARE_MIN, _SHARE_RENEWED = 1 / 6, 1 / 3
"""The share of the longest clock that a site needs, because the published weights are a running
mean. It is larger after a new edition, whose images must displace the earlier ones."""

_MEAN_STEP, _MEAN_MOVED = 0.25, 2.0
"""The rounding of a class's mean description, and the distance at which its images are others."""

ClassMeans = dict[int, list[float]]
"""The rounded mean description of each class at a site, by label."""


class SiteTable(NamedTuple):
    """Views of a generator's buffers. `JointGenerator` describes them."""

    age: Tensor
    clocks_S: Tensor
    editions_S: Tensor
    presence_S: Tensor
    sizes_KS1: Tensor

    @classmethod
    def of(cls, vector_V: Tensor, shape: tuple[int, ...]) -> SiteTable:
        """Finds the table in the flat weights of a generator whose `sizes` have this shape."""
        counts = [1, *[shape[1]] * 3, math.prod(shape)]
        age, clocks_S, editions_S, presence_S, sizes = vector_V[-sum(counts) :].split_with_sizes(
            counts
        )
        return cls(age, clocks_S, editions_S, presence_S, sizes.view(shape))

    @property
    def counts_KS1(self) -> Tensor:
        """The image counts, without the shares of mask labels that follow them."""
        return self.sizes_KS1[..., :1]

    @property
    def label_shares_SL(self) -> Tensor:
        return self.sizes_KS1[0, :, 1:]

    def on_cpu(self) -> SiteTable:
        """Returns this table, or a copy of it if it is on a GPU, for which each read would wait."""
        if self.age.is_cpu:
            return self
        return SiteTable.of(torch.cat([one.flatten() for one in self]).cpu(), self.sizes_KS1.shape)

    def assign(self, other: SiteTable) -> None:
        """Takes all values of a table on any device."""
        for own, values in zip(self, other, strict=True):
            own.copy_(to_device(values, own.device))

    def by_slot(self) -> tuple[Tensor, ...]:
        """Returns views of the rows with the slot as their first dimension, the versions first."""
        return self.editions_S, self.clocks_S, self.presence_S, self.sizes_KS1.transpose(0, 1)

    def iterations(self) -> int:
        """Returns for how many iterations the generator has trained."""
        return iterations_of(self.age)[0]

    def clocks(self) -> dict[int, float]:
        """Returns the iterations of each site that has images in the site table, by its slot."""
        slots = self.sizes_KS1.abs().sum((0, 2)).gt(0).nonzero().flatten()
        clocks = (self.clocks_S / self.presence_S.clamp(min=_PRESENCE_MIN))[slots] * AGE_UNIT
        return dict(zip(slots.tolist(), clocks.nan_to_num(0, 0, 0).tolist(), strict=True))

    def restore(self) -> None:
        """Gives their full values back to the rows that averaging has shrunk.

        A class that a site has dropped fades with each mean, and ends at half an image.
        """
        is_present_S = self.presence_S > _PRESENCE_MIN
        factors_S = is_present_S / self.presence_S.clamp(min=_PRESENCE_MIN)
        self.sizes_KS1.mul_(factors_S[:, None]).clamp_(JointGenerator.SHARE, VALUE_MAX)
        self.sizes_KS1.mul_(self.sizes_KS1.abs() > 0.5 / SIZE_UNIT)
        self.presence_S.copy_(self.sizes_KS1.abs().sum((0, 2)) > 0)
        self.clocks_S.mul_(factors_S * self.presence_S).clamp_(0, VALUE_MAX)
        self.age.clamp_(max=VALUE_MAX)

    def restored(self) -> SiteTable:
        """Returns a restored copy."""
        copy = SiteTable(*(tensor.nan_to_num(0, 0, 0) for tensor in self))
        copy.restore()
        return copy

    def credible(self, known: SiteTable) -> SiteTable:
        """Returns a copy of a peer's site table, cut to what a site that holds `known` can believe.

        A peer mends its rows after every merge, so they are whole or empty. Any other row is
        dropped, because restoring it would magnify values that the norm gate has seen as small.
        """
        copy = SiteTable(*(tensor.to(known.age).nan_to_num(0, 0, 0) for tensor in self))
        is_sound_S = (copy.presence_S == 0) | ((copy.presence_S - 1).abs() < 0.5)
        copy.presence_S.mul_(is_sound_S)
        most_S = known.editions_S + _EDITIONS_AHEAD / AGE_UNIT
        copy.editions_S.copy_(copy.editions_S.minimum(most_S) * is_sound_S)
        return copy

    def untrained(self) -> SiteTable:
        """Returns a table that tells of the same sites, but of no more than their first step."""
        return self._replace(clocks_S=self.clocks_S.clamp(max=1 / AGE_UNIT))

    def behind(self, *, is_young: bool) -> list[int]:
        """Returns the slots of the sites that have trained too little for their images to be made.

        In a generator that `is_young` as a whole, they are only those far behind the others.
        """
        clocks = {slot: clock for slot, clock in self.clocks().items() if clock < FORMER_CLOCK / 2}
        longest, least = max(clocks.values(), default=0), 0 if is_young else _CLOCK_MIN

        def needed(slot: int) -> float:
            share = _SHARE_RENEWED if self.editions_S[slot] else _SHARE_MIN
            return max(least, min(share * longest, _CLOCK_AMPLE))

        return [slot for slot, clock in clocks.items() if round(clock) < needed(slot)]

    def take_newer(
        self, other: SiteTable, own: int | None = None, *, is_resumed: bool = False
    ) -> None:
        """Copies the rows of which the restored site table `other` has a later edition or clock.

        The row in the slot `own` is this site's and stays. A newer copy of it is left from before a
        restart, and is outdone by a new edition. But if the site `is_resumed` from a checkpoint and
        has never had another edition, the copy only counts the iterations since that checkpoint.
        """
        is_newer_S = newer(self.by_slot()[:2], other.by_slot()[:2])
        if own is not None and is_newer_S[own] and (other.editions_S[own] or not is_resumed):
            self.editions_S[own] = other.editions_S[own] + 1 / AGE_UNIT
            is_newer_S[own] = False
        copy_slots(self.by_slot(), other.by_slot(), is_newer_S)

    def put_rows(self, other: SiteTable, is_wanted_S: Tensor) -> None:
        """Replaces the wanted rows by those of `other`, and empties the rest. The age stays."""
        for mine_S, others_S in zip(self[1:-1], other[1:-1], strict=True):
            mine_S.copy_(others_S * is_wanted_S)
        self.sizes_KS1.copy_(other.sizes_KS1 * is_wanted_S[:, None])

    def clear_rows(self) -> None:
        """Removes all sites. The age stays."""
        for tensor in self[1:]:
            tensor.zero_()

    def carry_over(self, staying: Collection[int], former: Collection[int]) -> None:
        """Removes all sites but these, for a new run. The age stays.

        Those that stay keep no more of their clocks than a site needs at least, so that a newcomer
        does not count as lagging behind them for long.
        """
        earlier, is_kept_S = self.restored(), torch.zeros_like(self.presence_S, dtype=torch.bool)
        earlier.editions_S.zero_()
        earlier.clocks_S.clamp_(max=_CLOCK_MIN / AGE_UNIT)
        earlier.clocks_S[[*former]] = FORMER_CLOCK / AGE_UNIT
        is_kept_S[[*staying, *former]] = True
        self.clear_rows()
        copy_slots(self.by_slot(), earlier.by_slot(), is_kept_S & (earlier.presence_S > 0))

    def renew(self, slot: int) -> None:
        """Begins a new edition of a site's row, whose clock starts at 0."""
        self.editions_S[slot] += 1 / AGE_UNIT
        self.clocks_S[slot] = 0

    def enter(self, slot: int) -> None:
        """Makes the row of a site that cannot train yet newer than an empty one."""
        self.clocks_S[slot].clamp_(min=0.25 / AGE_UNIT)
        self.presence_S[slot] = 1

    def sign(self, slot: int, own: int, began: int = 0) -> None:
        """Notes that the site in `slot` has just finished its iteration number `own`.

        It has had its present images since the iteration `began`.
        """
        self.age.fill_(max(own, self.iterations() + 1) / AGE_UNIT)
        self.clocks_S[slot], self.presence_S[slot] = (own - began) / AGE_UNIT, 1


@contextmanager
def keeping_newest_rows(
    tables: Sequence[SiteTable],
    others: Iterable[SiteTable],
    own: int | None = None,
    *,
    is_resumed: bool = False,
) -> Iterator[None]:
    """Lets its body average `tables` with the `others`, and then keeps the newest rows.

    A site table gains no site of which the averaging has brought it nothing. `SiteTable.take_newer`
    explains the other arguments, which apply to the first site table.
    """
    newest, were_present = (
        tables[0].restored(),
        [table.presence_S > 0 for table in tables],
    )
    for other in (*tables[1:], *others):
        copy = SiteTable(*(tensor.to(newest.age) for tensor in other.restored()))
        newest.take_newer(copy, own, is_resumed=is_resumed)
    yield
    for table, was_present_S in zip(tables, were_present, strict=True):
        table.put_rows(newest, was_present_S | (table.presence_S > 0) | (newest.presence_S == 0))


class Tenure:
    """Notices that a site has restarted with other images. What it keeps never leaves the site."""

    STATE: ClassVar = {"began": "began", "sketches": "_class_means"}

    def __init__(self) -> None:
        self.began = 0
        """The site's iterations before it got its present images; negative if its row has a clock
        from an earlier run."""
        self._class_means: ClassMeans = {}
        """The class means of the images that it had then."""

    def note(self, table: SiteTable, slot: int, class_means: ClassMeans, now: int) -> None:
        """Begins a new edition of the site's row, unless the row is known to be of these images.

        The clock of a first edition goes on from the site table's, which may be ahead of a
        checkpoint.
        """
        clock = round(table.restored().clocks().get(slot, 0))
        if not are_alike(class_means, self._class_means):
            if self._class_means or clock > max(0, -self.began):
                self.began = now
                table.renew(slot)
            self._class_means = class_means
        elif not table.editions_S[slot]:
            self.began = min(self.began, now - clock)


def are_alike(one: ClassMeans, other: ClassMeans, moved: float = _MEAN_MOVED) -> bool:
    """Returns whether two sets of images have the same classes, and none that is much changed."""
    return one.keys() == other.keys() and all(
        math.dist(one[label], other[label]) < moved for label in one
    )


def class_means_of(means_GD: Tensor, labels: Sequence[int], chances_G: np.ndarray) -> ClassMeans:
    """Takes the mean, the label and the chance of each cluster."""
    class_means = {}
    for label in sorted({*labels}):
        shares_G = torch.from_numpy(chances_G * np.equal(labels, label)).float()
        mean_D = shares_G @ means_GD.cpu() / shares_G.sum()
        class_means[label] = ((mean_D / _MEAN_STEP).round() * _MEAN_STEP).tolist()
    return class_means


MOVED_MAX: Final = 15
"""The most sites that can move to other slots without a change of their images."""


def move_sites(model: Model, generator_V: Tensor, moves: Mapping[int, int]) -> None:
    """Moves each site that is still in a key of `moves` to that key's value, in place."""
    if not model.kind.is_joint:
        return
    table = SiteTable.of(generator_V, model.sites)
    held = [*table.clocks()]
    moves = {old: new for old, new in moves.items() if old in held and new not in held}
    if not moves:
        return
    for rows_S in table.by_slot():
        rows_S[[*moves.values()]] = rows_S[[*moves]]
        rows_S[[*moves]] = 0
    (layer,) = cast(ModuleNetwork, model.generator).layers
    generator = cast(JointGenerator, layer.module)
    before = [*held, generator.SLOTS]  # the last is the code of pooled classes
    after = [moves.get(slot, slot) for slot in before]
    before_NC, after_NC = (generator.code(torch.tensor(one)).double() for one in (before, after))
    change_CC = torch.linalg.pinv(after_NC) @ before_NC
    for entry, view in zip(layer.entries, model.generator.views(generator_V[None]), strict=True):
        if {"weights.prior_style", "weights.prior_center"} & {*entry.names}:
            of_site_CO = view[0, -generator.CODE :]  # a matrix is stored with its inputs first
            of_site_CO.copy_(change_CC @ of_site_CO.double())
