"""Generated images in the place of real ones: which, how many, whose, and on their way."""

import numpy as np
import pytest
import torch

from p2pgan.gan.latents import images
from p2pgan.gan.stores import ORIGINS_MAX, Store, Stores, StoreSettings, origin_of, packet_bytes
from p2pgan.gan.training_step import Batch
from p2pgan.pixels import scaled, to_uint8
from tests.gan.pairs import CONV, DIGITS

BATCH = 40


def stores(rule, nodes=2, classes=(1, 2)):
    """Those of nodes `0`, `1` and so on, whose shards have these classes."""
    own = [
        Store(origin_of(str(node)), np.array(classes), np.random.default_rng(node))
        for node in range(nodes)
    ]
    return Stores(CONV, rule, own, is_conditional=True)


def generator(seed):
    return CONV.generator.initial_vector(np.random.default_rng(seed), "he")


def grey(count, nodes=2):
    """Real batches that no generator makes: all pixels 5, all labels 7."""
    for _ in range(count):
        shape = (nodes, BATCH, *CONV.image_shape)
        yield Batch(torch.full(shape, 5.0), torch.full((nodes, BATCH), 7))


def packed(node, value, images=4, label=1):
    """What a node would send, all pixels the same."""
    labels = bytes([label]) * images + bytes(-images % 4)
    return origin_of(node) + labels + bytes([value]) * (images * 16)


def shown(found, count, node=0):
    """The first pixel of every image that a node's discriminator is shown."""
    mixed = list(found.mixed(grey(count), [0, 1], (count, BATCH)))
    return torch.stack([batch.images[node, :, 0, 0, 0] for batch in mixed])


def test_replay_shows_the_own_generator_at_the_wanted_share():
    found = stores(StoreSettings(images=6, share=0.3))
    found.replay(0, generator(0))
    (store, _) = found._stores
    (packet,) = store.packets.values()
    batches = list(found.mixed(grey(100), [0, 1], (100, BATCH)))
    known = {tuple(scaled(image.float()).flatten().tolist()) for image in packet.images}
    replaced = 0
    for batch in batches:
        assert (batch.images[1] == 5).all(), "the other node has replayed nothing"
        for image, label in zip(batch.images[0], batch.labels_NB[0].tolist(), strict=True):
            is_real = bool((image == 5).all())
            assert is_real == (label == 7)
            assert is_real or tuple(image.flatten().tolist()) in known
            replaced += not is_real
    assert replaced / (100 * BATCH) == pytest.approx(0.3, abs=0.04)  # five standard errors


def test_images_are_those_of_the_generator_as_it_is():
    """Without classes the latents are those that `sampling.images` draws."""
    store = Store(origin_of("0"), np.zeros(1, np.int64), np.random.default_rng(3))
    found = Stores(DIGITS, StoreSettings(images=5, share=0.5), [store])
    vector_P = DIGITS.generator.initial_vector(np.random.default_rng(0), "he")
    found.replay(0, vector_P)
    wanted = images(DIGITS, vector_P, 5, np.random.default_rng(3))
    (packet,) = store.packets.values()
    assert (packet.images.numpy() == to_uint8(wanted.numpy())).all()


def test_generators_are_asked_for_what_their_node_knows():
    found = stores(StoreSettings(images=50, share=None), classes=(0, 2, 2, 2))
    labels = np.frombuffer(found.pack(0, generator(0), 1), np.uint8, 50, offset=8)
    assert set(labels) == {0, 2}
    assert (labels == 2).sum() > (labels == 0).sum()


def test_each_origin_counts_as_much_as_the_own_shard():
    found = stores(StoreSettings(images=4, share=None))
    for node, value in (("1", 10), ("2", 20), ("3", 30)):
        found.take(0, packed(node, value))
    pixels = to_uint8(shown(found, 100).numpy())  # 5 is white, and more
    counts = {int(value): float((pixels == value).mean()) for value in np.unique(pixels)}
    assert len(counts) == 4
    assert list(counts.values()) == pytest.approx([0.25] * 4, abs=0.035)


def test_what_is_shown_does_not_depend_on_how_much_is_taken_at_a_time():
    whole, parts = (stores(StoreSettings(images=4, share=0.5)) for _ in "ab")
    for found in (whole, parts):
        found.take(0, packed("1", 10))
        found.take(0, packed("2", 20))
    taken = torch.cat([shown(parts, count) for count in (1, 59, 3)])
    assert torch.equal(shown(whole, 63), taken)


def test_newer_images_of_an_origin_replace_older_ones_and_the_own_are_not_taken():
    found = stores(StoreSettings(images=4, share=0.9))
    found.take(0, packed("0", 50))
    assert (shown(found, 2) == 5).all()
    found.take(0, packed("1", 10))
    found.take(0, packed("1", 20))
    low, high = sorted(set(shown(found, 2).flatten().tolist()))
    assert (low, high) == (pytest.approx(20 / 127.5 - 1), 5.0)


def test_whoever_invents_origins_fills_no_memory():
    found = stores(StoreSettings(images=4, share=None, passes_on=True))
    for number in range(ORIGINS_MAX + 20):
        found.take(0, packed(f"liar {number}", 1))
        found.pack(0, generator(0), number + 1)
    (store, _) = found._stores
    assert len(store.packets) == ORIGINS_MAX
    assert len(store.sent) <= ORIGINS_MAX + 1


def test_images_are_made_once_and_passed_on_in_turn():
    found = stores(StoreSettings(images=4, share=None, passes_on=True))
    own = found.pack(0, generator(0), 1)
    assert found.pack(0, generator(1), 2) == own, "the generator has moved on, its images have not"
    others = [packed("1", 10), packed("2", 20)]
    for other in others:
        found.take(0, other)
    sent = [found.pack(0, generator(1), round_) for round_ in (3, 3, 4, 5, 6, 6)]
    assert sent == [others[0], *others, own, others[0], others[0]]


def test_or_made_anew_in_each_round_and_no_others_are_sent():
    found = stores(StoreSettings(images=4, share=None))
    found.take(0, packed("1", 10))
    first, again, later = (found.pack(0, generator(0), round_) for round_ in (1, 1, 2))
    assert first == again != later
    assert first[:8] == later[:8] == origin_of("0")
    assert len(first) == packet_bytes(CONV, 4) == 8 + 4 + 4 * 16


def test_a_class_that_there_is_not_does_no_harm():
    found = stores(StoreSettings(images=3, share=0.9))
    found.take(0, packed("1", 10, images=3, label=200))
    (batch,) = found.mixed(grey(1), [0, 1], (1, BATCH))
    assert set(batch.labels_NB[0].tolist()) <= {CONV.classes - 1, 7}


def test_a_share_of_nothing_is_nothing():
    found = stores(StoreSettings(images=4, share=0.0))
    found.take(0, packed("1", 10))
    assert (shown(found, 2) == 5).all()


def test_a_generator_that_has_diverged_makes_grey_images():
    found = stores(StoreSettings(images=4, share=0.5))
    data = found.pack(0, torch.full_like(generator(0), torch.nan), 1)
    assert set(data[12:]) == {128}


def test_a_store_goes_on_where_another_stood():
    first, second = (stores(StoreSettings(images=4, share=None, passes_on=True)) for _ in "ab")
    first.take(0, packed("1", 10))
    first.pack(0, generator(0), 1)
    shown(first, 3)
    second.take(0, packed("9", 90))
    second.recall(0, first.remember(0))
    assert second.remember(0) == first.remember(0)
    assert torch.equal(shown(second, 5), shown(first, 5))
    for round_ in (1, 2, 3):
        assert second.pack(0, generator(9), round_) == first.pack(0, generator(9), round_)


def test_what_is_of_another_size_is_refused():
    with pytest.raises(ValueError, match="wrong size"):
        stores(StoreSettings(images=4, share=None)).take(0, packed("1", 10, images=5))
