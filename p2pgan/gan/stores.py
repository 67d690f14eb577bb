"""Stores generated images that a node's discriminator is shown as if they were real.

A discriminator forgets whatever its node has no images of, and the generator then stops making it.
So some images of every real batch are replaced by generated ones from a store at the node:

- *Generative replay* (Shin et al., *Continual learning with deep generative replay*, 2017): the
  store holds images that the node's own generator made right after mixing, when it still knew the
  others' data. The paper counters forgetting between tasks; we counter it between exchanges.
- *Exchanging images instead of networks* (Ferdowsi and Saad, *Brainstorming generative adversarial
  networks*, arXiv 2002.00306): the store holds images that others have sent. In the paper each node
  sends its latest images. Here a node may also train alone first, and then send that generator's
  images and forward those of others, so that they reach non-neighbors.

Images are stored and sent in fixed-size packets, indexed by the node that generated them (their
origin). The wire format of a packet is:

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

from p2pgan.devices import to_device
from p2pgan.gan.latents import ask_for
from p2pgan.gan.model import Model
from p2pgan.gan.training_step import Batch
from p2pgan.pixels import scaled, to_uint8
from p2pgan.seeds import go_to, position

ORIGIN_BYTES: Final = 8

ORIGINS_MAX: Final = 100
"""The most packets that a node keeps; a new one replaces the oldest. The limit is needed because an
attacker could invent any number of origins."""

IMAGES_AT_ONCE: Final = 500
"""The number of images generated at a time, which limits memory use."""

BATCHES_AT_ONCE: Final = 50
"""The number of batches drawn at a time. It limits memory use and does not affect the draws."""


class Packet(NamedTuple):
    """A set of images from one generator, as uint8 `(count, C, H, W)`, with their class labels."""

    images: Tensor
    labels_K: Tensor


class Replacements(NamedTuple):
    """Generated images chosen to replace some of the real images in several upcoming batches.

    The tensors' leading axes are (step, node, batch), or (step, batch) if drawn for one node.
    """

    images: Tensor
    """The images, `(S, N, B, C, H, W)`."""
    labels_SNB: Tensor
    is_used_SNB: Tensor
    """Whether each one replaces a real image."""

    def put_into(self, real: Batch, places: Sequence[int], step: int) -> Batch:
        """Overwrites some images and labels of the batch `real` with those drawn for `step`.

        `places` holds the row in `real` of each node that has replacements.
        """
        device, is_used_NB = real.images.device, self.is_used_SNB[step]
        rows_R, columns_R = is_used_NB.nonzero(as_tuple=True)
        where = (to_device(torch.tensor(places)[rows_R], device), to_device(columns_R, device))
        images = to_device(self.images[step][is_used_NB], device)
        real.images[where] = scaled(images.to(real.images.dtype))
        real.labels_NB[where] = to_device(self.labels_SNB[step][is_used_NB], device)
        return real


class SavedStore(msgspec.Struct, frozen=True, kw_only=True):
    """The checkpointed form of a node's buffer of generated images, with its RNG state."""

    stream: str
    packets: tuple[bytes, ...] = ()
    """The packets in wire format, in order of arrival."""
    own: bytes = b""
    """The packet of the node's own images; empty if it has not made one yet."""
    made: int = 0
    sent: Mapping[bytes, int] = {}
    """The round in which each origin's packet was last sent."""


@dataclass(frozen=True, kw_only=True)
class StoreSettings:
    """The settings for mixing generated images into real batches, and for sending them to peers."""

    images: int
    """K, the images of a packet."""
    share: float | None
    """The fraction of a real batch that is replaced. With `None`, each origin gets the same share
    as the node's real images."""
    passes_on: bool = False
    """Whether a node generates its packet once and also forwards those of others. Otherwise it
    generates new images for each exchange and forwards none."""


@dataclass
class Store:
    """One node's buffer of generated images, which its discriminator trains on as if real."""

    origin: bytes
    """The digest of the node's id."""
    classes: np.ndarray
    """The labels from which requested classes are drawn uniformly; repeats add weight."""
    rng: np.random.Generator
    packets: dict[bytes, Packet] = field(default_factory=dict)
    """The packets that the discriminator is shown, by origin, oldest first."""
    own: Packet | None = None
    """The node's own images, which it sends but does not train on."""
    made: int = 0
    """The round in which `own` was generated."""
    sent: dict[bytes, int] = field(default_factory=dict)
    """The round in which each origin's packet was last sent."""
    _shown: Packet | None = None
    """A cache of all packets concatenated."""

    def keep(self, origin: bytes, packet: Packet) -> None:
        """Adds a set of images, replacing any earlier set generated by the same node (`origin`)."""
        self.packets.pop(origin, None)
        self.packets[origin] = packet
        if len(self.packets) > ORIGINS_MAX:
            oldest = next(iter(self.packets))
            del self.packets[oldest]
            self.sent.pop(oldest, None)
        self._shown = None

    def next(self, round_: int) -> tuple[bytes, Packet]:
        """Picks the set of images to send next, and returns its creator's id hash with the set.

        It is the one that was sent least recently. Calls with the same `round_` return the same
        set.
        """
        assert self.own is not None
        packets = {self.origin: self.own, **self.packets}
        chosen = [name for name in packets if self.sent.get(name) == round_]
        origin = chosen[0] if chosen else min(packets, key=lambda name: self.sent.get(name, 0))
        self.sent[origin] = round_
        return origin, packets[origin]

    def draw(self, steps: int, batch: int, share: float | None) -> Replacements:
        """Picks stored images to replace a random fraction `share` of `steps` real batches.

        If `share` is `None`, each stored set of images counts as much as the real data. The buffer
        must not be empty.
        """
        if self._shown is None:
            self._shown = Packet(*map(torch.cat, zip(*self.packets.values(), strict=True)))
        count = len(self._shown.labels_K)
        if share is None:
            share = len(self.packets) / (len(self.packets) + 1)
        # One number decides both whether and by which image to replace, so chunking has no effect.
        drawn_SB = self.rng.random((steps, batch))
        chosen_SB = np.minimum(drawn_SB / share * count, count - 1).astype(np.int64)
        images, labels_SB = (part[torch.from_numpy(chosen_SB)] for part in self._shown)
        return Replacements(images, labels_SB, torch.from_numpy(drawn_SB < share))


class Stores:
    """Manages each node's buffer of generated images, and mixes them into its real batches."""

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
        """Yields the real `batches` with some images replaced by stored generated ones.

        `size` is the number of batches and the number of images per batch.
        """
        count, batch = size
        has_any = [bool(self._stores[node].packets) for node in nodes]
        places = [place for place, has in enumerate(has_any) if has and self._rule.share != 0]
        for start in range(0, count if places else 0, BATCHES_AT_ONCE):
            steps = min(BATCHES_AT_ONCE, count - start)
            stores = [self._stores[nodes[place]] for place in places]
            drawn = [store.draw(steps, batch, self._rule.share) for store in stores]
            together = Replacements(*(torch.stack(part, 1) for part in zip(*drawn, strict=True)))
            for step in range(steps):
                yield together.put_into(next(batches), places, step)
        yield from batches

    def replay(self, node: int, vector_P: Tensor) -> None:
        """Refills a node's replay buffer with images from the generator with weights `vector_P`."""
        store = self._stores[node]
        store.keep(store.origin, self._made(store, vector_P))

    def pack(self, node: int, vector_P: Tensor, round_: int) -> bytes:
        """Returns the encoded generated images that a node sends in a round.

        By default they are made anew each round, by the generator with the weights `vector_P`. With
        `passes_on`, the node generates once and takes turns sending its own and received images.
        Calls in the same round return the same images.
        """
        store = self._stores[node]
        if store.own is None or not (self._rule.passes_on or store.made == round_):
            store.own, store.made = self._made(store, vector_P), round_
        if self._rule.passes_on:
            return self._encoded(*store.next(round_))
        return self._encoded(store.origin, store.own)

    def take(self, node: int, data: bytes) -> None:
        """Decodes and stores the images sent to `node`, unless they are its own, forwarded back."""
        store, (origin, packet) = self._stores[node], self._decoded(data)
        if origin != store.origin:
            store.keep(origin, packet)

    def remember(self, node: int) -> bytes:
        """Serializes a node's buffer of generated images for a checkpoint."""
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
        """Restores a node's buffer of generated images from the result of `remember`.

        Raises:
            ValueError: if the data is malformed, or was saved with other settings.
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
        """Generates a labeled set of images from the weights `vector_P`. NaN pixels become gray."""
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
            batches = [
                generator.apply(views, part[None], training=False)[0].nan_to_num().cpu().numpy()
                for part in torch.split(z_KZ, IMAGES_AT_ONCE)
            ]
        return Packet(torch.from_numpy(to_uint8(np.concatenate(batches))), labels_K.cpu())

    def _encoded(self, origin: bytes, packet: Packet) -> bytes:
        labels = packet.labels_K.numpy().astype(np.uint8).tobytes()
        filling = bytes(-len(labels) % 4)
        return b"".join((origin, labels, filling, packet.images.numpy().tobytes()))

    def _decoded(self, data: bytes) -> tuple[bytes, Packet]:
        """Decodes a message of images into its creator's id hash and the labeled images.

        Raises `ValueError` if the data has the wrong size.
        """
        count, shape = self._rule.images, self._model.image_shape
        if len(data) != packet_bytes(self._model, count):
            raise ValueError(f"a packet of images has the wrong size: {len(data)} bytes")
        labels = np.frombuffer(data, np.uint8, count, ORIGIN_BYTES).astype(np.int64)
        images = np.frombuffer(data, np.uint8, offset=len(data) - count * math.prod(shape))
        packet = Packet(
            torch.from_numpy(images.reshape(count, *shape).copy()),
            # An unknown class would be an index out of range.
            torch.from_numpy(labels).clamp_(0, max(0, self._classes - 1)),
        )
        return data[:ORIGIN_BYTES], packet


def origin_of(node: str) -> bytes:
    """Returns the 8-byte hash of a node's id, which marks the images that it has generated."""
    return hashlib.blake2b(node.encode(), digest_size=ORIGIN_BYTES).digest()


def packet_bytes(model: Model, images: int) -> int:
    """Returns the size in bytes of a message with this many generated images and their labels."""
    return ORIGIN_BYTES + images + -images % 4 + images * math.prod(model.image_shape)
