"""Generated images that a node's discriminator is shown as real ones.

A discriminator forgets what its node has no images of, and a generator then makes no more of it. So
some images of every real batch are replaced by generated ones, out of a store at the node:

- *Generative replay* (Shin et al., *Continual learning with deep generative replay*, 2017): the
  store has images of the node's own generator, made when it had just been mixed with others, and so
  knew what they know. There it is against forgetting between tasks, here between exchanges.
- *Images in the place of networks* (Ferdowsi and Saad, *Brainstorming generative adversarial
  networks*, arXiv 2002.00306): the store has images that others have sent. There each node sends
  what its generator makes of late. Here it may also train alone first, and then send images of the
  generator that has come of it, and those of others on; so they reach nodes that are no neighbors.

Images are kept and sent by the node whose generator has made them (their origin), in packets of one
size. A packet on its way is

    origin      8 bytes, a digest of the node's id
    labels      K bytes, 0 without classes, filled up with 0 to a multiple of 4
    images      K C H W bytes

Shape letters: K images of a packet, S steps, B batch, N nodes, P parameters, Z latent, C H W image.
"""

import hashlib
import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

import msgspec
import numpy as np
import torch
from torch import Tensor

from p2pgan.gan.latents import ask_for, to_device
from p2pgan.gan.models import Model
from p2pgan.gan.training_step import Batch
from p2pgan.pixels import scaled, to_uint8
from p2pgan.seeds import go_to, position

ORIGIN_BYTES: Final = 8

ORIGINS_MAX: Final = 100
"""Packets that a node keeps; a new one takes the place of the oldest. A hostile peer could invent
any number of origins."""

IMAGES_AT_ONCE: Final = 500
"""Bounds the memory of what a generator makes in one go."""

BATCHES_AT_ONCE: Final = 50
"""Bounds the memory of what is drawn in one go; what is drawn does not depend on it."""


class Packet(NamedTuple):
    """Images of one generator, `(K, C, H, W)` uint8, and the classes that they show."""

    images: Tensor
    labels_K: Tensor


class Drawn(NamedTuple):
    """What takes the place of real images in S batches, of one node or, between S and B, of N."""

    images: Tensor
    """`(S, N, B, C, H, W)`."""
    labels_SNB: Tensor
    is_used_SNB: Tensor
    """Whether each one replaces a real image."""

    def put_into(self, real: Batch, places: Sequence[int], step: int) -> Batch:
        """One of the batches, in which these nodes have a place."""
        device, is_used_NB = real.images.device, self.is_used_SNB[step]
        rows_R, columns_R = is_used_NB.nonzero(as_tuple=True)
        where = (to_device(torch.tensor(places)[rows_R], device), to_device(columns_R, device))
        images = to_device(self.images[step][is_used_NB], device)
        real.images[where] = scaled(images.to(real.images.dtype))
        real.labels_NB[where] = to_device(self.labels_SNB[step][is_used_NB], device)
        return real


class SavedStore(msgspec.Struct, frozen=True, kw_only=True):
    """What a node has in its store, and where its stream stands."""

    stream: str
    packets: tuple[bytes, ...] = ()
    """As they travel, in the order in which they came."""
    own: bytes = b""
    """What it sends of its own; empty: nothing yet."""
    made: int = 0
    sent: Mapping[bytes, int] = {}
    """As in `Store`."""


@dataclass(frozen=True, kw_only=True)
class StoreSettings:
    """How generated images are stored, shown and sent."""

    images: int
    """K, the images of a packet."""
    share: float | None
    """The fraction of a real batch that is replaced; `None`: each origin counts like the shard."""
    passes_on: bool = False
    """Whether a node makes the images that it sends once, and sends those of others on; else it
    makes new ones each time, and sends no others."""


@dataclass
class Store:
    """The generated images of one node."""

    origin: bytes
    """Digest of the node."""
    classes: np.ndarray
    """What its generator is asked for, each class as often as it is in here."""
    rng: np.random.Generator
    packets: dict[bytes, Packet] = field(default_factory=dict)
    """What the discriminator is shown, by origin, the oldest first."""
    own: Packet | None = None
    """What the node sends of its own, which it does not need itself."""
    made: int = 0
    """In which round that was made."""
    sent: dict[bytes, int] = field(default_factory=dict)
    """In which round each was last sent."""
    _shown: Packet | None = None
    """All packets in one."""

    def keep(self, origin: bytes, packet: Packet) -> None:
        """Takes images, in the place of older ones of the same generator."""
        self.packets.pop(origin, None)
        self.packets[origin] = packet
        if len(self.packets) > ORIGINS_MAX:
            oldest = next(iter(self.packets))
            del self.packets[oldest]
            self.sent.pop(oldest, None)
        self._shown = None

    def next(self, round_: int) -> tuple[bytes, Packet]:
        """The packet to send in a round, the same at every call: the least recently sent."""
        assert self.own is not None
        there = {self.origin: self.own, **self.packets}
        chosen = [name for name in there if self.sent.get(name) == round_]
        origin = chosen[0] if chosen else min(there, key=lambda name: self.sent.get(name, 0))
        self.sent[origin] = round_
        return origin, there[origin]

    def draw(self, steps: int, batch: int, share: float | None) -> Drawn:
        """Replacements for so many batches; the store must not be empty."""
        if self._shown is None:
            self._shown = Packet(*map(torch.cat, zip(*self.packets.values(), strict=True)))
        count = len(self._shown.labels_K)
        if share is None:
            share = len(self.packets) / (len(self.packets) + 1)
        # One number says both, so that what is drawn does not depend on how much at a time.
        drawn_SB = self.rng.random((steps, batch))
        chosen_SB = np.minimum(drawn_SB / share * count, count - 1).astype(np.int64)
        images, labels_SB = (part[torch.from_numpy(chosen_SB)] for part in self._shown)
        return Drawn(images, labels_SB, torch.from_numpy(drawn_SB < share))


class Stores:
    """The generated images of N nodes."""

    def __init__(
        self,
        model: Model,
        rule: StoreSettings,
        stores: list[Store],
        *,
        is_conditional: bool = False,
    ) -> None:
        self._model, self._rule, self._stores = model, rule, stores
        self._classes = model.classes if is_conditional else 0

    def mixed(
        self, batches: Iterator[Batch], nodes: Sequence[int], size: tuple[int, int]
    ) -> Iterator[Batch]:
        """These nodes' real batches with some images replaced; `size` is their number and B."""
        count, batch = size
        has_any = [bool(self._stores[node].packets) for node in nodes]
        places = [place for place, has in enumerate(has_any) if has and self._rule.share != 0]
        for start in range(0, count if places else 0, BATCHES_AT_ONCE):
            steps = min(BATCHES_AT_ONCE, count - start)
            stores = [self._stores[nodes[place]] for place in places]
            drawn = [store.draw(steps, batch, self._rule.share) for store in stores]
            together = Drawn(*(torch.stack(part, 1) for part in zip(*drawn, strict=True)))
            for step in range(steps):
                yield together.put_into(next(batches), places, step)
        yield from batches

    def replay(self, node: int, vector_P: Tensor) -> None:
        """Fills a node's store with images of its own generator."""
        store = self._stores[node]
        store.keep(store.origin, self._made(store, vector_P))

    def pack(self, node: int, vector_P: Tensor, round_: int) -> bytes:
        """What a node sends in a round, the same whenever it is asked for. Its generator makes new
        images, unless those that it has made are to stay."""
        store = self._stores[node]
        if store.own is None or not (self._rule.passes_on or store.made == round_):
            store.own, store.made = self._made(store, vector_P), round_
        if self._rule.passes_on:
            return self._encoded(*store.next(round_))
        return self._encoded(store.origin, store.own)

    def take(self, node: int, data: bytes) -> None:
        """Keeps what has come, unless it is the node's own, of which it has the originals."""
        store, (origin, packet) = self._stores[node], self._decoded(data)
        if origin != store.origin:
            store.keep(origin, packet)

    def remember(self, node: int) -> bytes:
        """A node's store, encoded."""
        store = self._stores[node]
        saved = SavedStore(
            stream=position(store.rng),
            packets=tuple(self._encoded(*kept) for kept in store.packets.items()),
            own=b"" if store.own is None else self._encoded(store.origin, store.own),
            made=store.made,
            sent=store.sent,
        )
        return msgspec.msgpack.encode(saved)

    def recall(self, node: int, data: bytes) -> None:
        """Restores a node's store.

        Raises:
            ValueError: if it is none of this run.
        """
        old = self._stores[node]
        store = Store(old.origin, old.classes, old.rng)
        saved = msgspec.msgpack.decode(data, type=SavedStore)
        go_to(store.rng, saved.stream)
        for packet in saved.packets:
            store.keep(*self._decoded(packet))
        store.own = self._decoded(saved.own)[1] if saved.own else None
        store.made, store.sent = saved.made, dict(saved.sent)
        self._stores[node] = store

    def _made(self, store: Store, vector_P: Tensor) -> Packet:
        """Images of a generator as it is, grey where it has diverged; batch norm uses its running
        statistics."""
        count, generator = self._rule.images, self._model.generator
        z_KZ = torch.from_numpy(
            store.rng.standard_normal((count, self._model.latent), np.float32)
        ).to(vector_P)
        # An unconditional run reveals no labels.
        classes = store.classes if self._classes else np.zeros(1, np.int64)
        labels_K = torch.from_numpy(store.rng.choice(classes, count)).to(vector_P.device)
        ask_for(labels_K, z_KZ, self._classes)
        views = generator.views(vector_P[None])
        with torch.no_grad():
            made = [
                generator.apply(views, part[None], training=False)[0].nan_to_num().cpu().numpy()
                for part in torch.split(z_KZ, IMAGES_AT_ONCE)
            ]
        return Packet(torch.from_numpy(to_uint8(np.concatenate(made))), labels_K.cpu())

    def _encoded(self, origin: bytes, packet: Packet) -> bytes:
        labels = packet.labels_K.numpy().astype(np.uint8).tobytes()
        filling = bytes(-len(labels) % 4)
        return b"".join((origin, labels, filling, packet.images.numpy().tobytes()))

    def _decoded(self, data: bytes) -> tuple[bytes, Packet]:
        """Raises `ValueError` for a packet of another size."""
        count, shape = self._rule.images, self._model.image_shape
        if len(data) != packet_bytes(self._model, count):
            raise ValueError(f"{len(data)} bytes of images")
        labels = np.frombuffer(data, np.uint8, count, ORIGIN_BYTES).astype(np.int64)
        images = np.frombuffer(data, np.uint8, offset=len(data) - count * math.prod(shape))
        packet = Packet(
            torch.from_numpy(images.reshape(count, *shape).copy()),
            # An unknown class would be an index out of range.
            torch.from_numpy(labels).clamp_(0, max(0, self._classes - 1)),
        )
        return data[:ORIGIN_BYTES], packet


def origin_of(node: str) -> bytes:
    """What the packets of a node begin with."""
    return hashlib.blake2b(node.encode(), digest_size=ORIGIN_BYTES).digest()


def packet_bytes(model: Model, images: int) -> int:
    """Size of a packet of so many images."""
    return ORIGIN_BYTES + images + -images % 4 + images * math.prod(model.image_shape)
