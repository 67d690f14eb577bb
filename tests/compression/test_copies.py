"""Two ends of a link agree on their copies, whatever is lost."""

import numpy as np
import pytest
import torch

from p2pgan.compression.formats import Codec
from p2pgan.compression.sparse import FIRST, ONLY, UNCONFIRMED_MAX, Copies, SparseCodec

SIZE = 400


def node(most=2):
    return Copies([(Codec.of("float32", SIZE, SIZE), SparseCodec(((20, 20),), 0, 8, 0.1))], most)


def noise(rng):
    return torch.from_numpy(rng.normal(size=SIZE).astype(np.float32))


def deliver(sender, receiver, own, names="ab"):
    message = receiver.decode(names[0], sender.encode(names[1], [own]))
    sender.answered(names[1], message.id, is_kept=receiver.keep(names[0], message))
    return message


def test_what_one_difference_leaves_out_comes_with_later_ones():
    a, b, own = node(), node(), noise(np.random.default_rng(0))
    assert deliver(a, b, torch.zeros(SIZE)).base == FIRST
    counts = [int(deliver(a, b, own).vectors[0].count_nonzero()) for _ in range(9)]
    assert counts == list(range(40, 361, 40))
    torch.testing.assert_close(deliver(a, b, own).vectors[0], own, atol=0.02, rtol=0)


def test_the_receiver_mixes_what_is_nearest_to_its_own():
    rng, a, b = np.random.default_rng(1), node(), node()
    deliver(a, b, torch.zeros(SIZE))
    theirs, ours = noise(rng), noise(rng)
    message = deliver(a, b, theirs)
    (copy,), (mixed,) = message.vectors, message.nearest([ours])
    error = float(theirs[copy == 0].double().square().mean().sqrt())
    wanted = [c or min(error, max(-error, o)) for c, o in zip(copy, ours.tolist(), strict=True)]
    np.testing.assert_allclose(mixed, wanted, rtol=1e-5)


@pytest.mark.parametrize("seed", range(10))
def test_lost_and_late_messages_and_answers_never_leave_a_copy_unknown(seed):
    rng, a, b, own = np.random.default_rng(seed), node(), node(), torch.zeros(SIZE)
    messages, answers, differences = [], [], 0
    for _ in range(300):
        step, is_lost = rng.integers(3), rng.random() < 0.2
        if step == 0 and len(messages) < 4:
            own = own + noise(rng)
            messages.append(a.encode("b", [own]))
            assert len(messages[-1]) <= a.most_bytes
        elif step == 1 and messages and (data := messages.pop(0)) and not is_lost:
            message = b.decode("a", data)
            assert b.keep("a", message)
            answers.append(message.id)
            differences += message.base != FIRST
            if message.id in a._sent["b"]:
                assert torch.equal(message.vectors[0], a._sent["b"][message.id][0])
        elif step == 2 and answers and (id := answers.pop(0)) and not is_lost:
            a.answered("b", id, is_kept=True)
        held = (*a._sent.values(), *b._received.values())
        assert all(len(copies) <= 1 + UNCONFIRMED_MAX for copies in held)
    assert differences > 10


def test_neighbors_beyond_the_limit_get_whole_networks():
    hub, own = node(most=2), torch.ones(SIZE)
    leaves = {name: node() for name in "abcd"}
    for _ in range(3):
        sent = [deliver(hub, leaf, own, "h" + name).base for name, leaf in leaves.items()]
        came = [deliver(leaf, hub, own, name + "h").base for name, leaf in leaves.items()]
    assert (sent[2:], came[2:]) == ([ONLY] * 2, [FIRST] * 2)
    assert not {FIRST, ONLY} & {*sent[:2], *came[:2]}
    hub.forget("a")
    assert deliver(hub, leaves["c"], own, "hc").base == FIRST


def test_a_restarted_receiver_and_a_diverged_sender_begin_anew():
    a, b, own = node(), node(), torch.ones(SIZE)
    deliver(a, b, own)
    with pytest.raises(KeyError):
        deliver(a, node(), own)
    assert deliver(a, b, own * torch.nan).vectors[0].isnan().all()
    assert deliver(a, b, own).base == FIRST


def test_a_forgotten_neighbor_frees_its_place_in_both_directions():
    hub, old, new, own = node(most=1), node(), node(), torch.ones(SIZE)
    deliver(old, hub, own, "oh")
    deliver(hub, old, own, "ho")
    hub.forget("o")
    assert hub.keep("n", hub.decode("n", new.encode("h", [own])))
    assert deliver(hub, old, own, "ho").base == FIRST


def test_a_late_answer_does_not_take_the_base_back():
    a, b = node(), node()
    first, second = (deliver(a, b, torch.full((SIZE,), value)) for value in (1.0, 2.0))
    for is_kept in (True, False):
        a.answered("b", first.id, is_kept=is_kept)
    assert deliver(a, b, torch.zeros(SIZE)).base == second.id


def test_networks_of_which_the_sender_keeps_no_copy_take_no_place_at_the_receiver():
    receiver = node()
    message = receiver.decode("a", node(most=0).encode("b", [torch.ones(SIZE)]))
    assert (message.base, receiver.keep("a", message)) == (ONLY, False)
