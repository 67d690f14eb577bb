"""What ranks agree on, with threads for ranks."""

from datetime import timedelta
from unittest.mock import Mock

import pytest
import torch

from p2pgan.errors import ConfigError, DataError, P2PGanError, RankLostError
from p2pgan.sim.parallel import ranks as ranks_module
from p2pgan.sim.parallel.ranks import Alone, Place, Processes, Ranks, joined


@pytest.mark.parametrize("wanting", [set[int](), {0}, {2}, {0, 1, 2}])
def test_what_one_wants_reaches_all_ranks(room, wanting):
    """An interrupt that reached one process ends the run of all."""
    assert room(3).run(lambda ranks: ranks.agree(ranks.link.rank in wanting)) == [bool(wanting)] * 3


def test_every_rank_does_it_and_keeps_the_own_result(room):
    assert room(3).run(lambda ranks: ranks.everywhere(lambda: ranks.link.rank)) == [0, 1, 2]


def failing(at):
    def act(ranks):
        if (rank := ranks.link.rank) in at:
            raise DataError(expected="a file", got=f"none, `{rank}`", at="ü.gz", hint="download")

    return lambda ranks: ranks.everywhere(lambda: act(ranks))


def test_a_failure_of_one_reaches_all_ranks_and_says_where(room):
    """Or the others would wait for it, and the first one could not tell the user."""
    errors = room(3).run(failing({1, 2}))
    assert [str(error) for error in errors] == [
        "expected a file, got none, `1` - at rank 1: ü.gz (hint: download)",
        "expected a file, got none, `1` - at ü.gz (hint: download)",
        "expected a file, got none, `1` - at rank 1: ü.gz (hint: download)",
    ]
    assert all(isinstance(error, P2PGanError) for error in errors)


def test_a_failure_of_all_is_told_by_the_first_as_if_it_were_alone(room):
    errors = room(2).run(failing({0, 1}))
    assert isinstance(errors[0], DataError)
    assert str(errors[0]) == "expected a file, got none, `0` - at ü.gz (hint: download)"


def test_the_first_ones_text_goes_round(room):
    def tell(ranks):
        return ranks.from_first(lambda: f"runs/größe-{ranks.link.rank}")

    assert room(3).run(tell) == ["runs/größe-0"] * 3


def test_only_the_first_one_acts_and_its_failure_reaches_all_ranks(room):
    acted = []

    def tell(ranks):
        def act():
            acted.append(ranks.link.rank)
            raise DataError(expected="room", got="none", at="disk")

        return ranks.from_first(act)

    errors = room(2).run(tell)
    assert acted == [0]
    assert [type(error) for error in errors] == [DataError, P2PGanError]


def test_ranks_with_other_settings_are_refused_by_all(room):
    """They would average networks of different runs, or wait for each other for ever."""
    errors = room(3).run(lambda ranks: ranks.check_same("b" if ranks.link.rank == 2 else "a"))
    assert all(isinstance(error, ConfigError) for error in errors)
    assert all("rank 2 " in str(error) for error in errors)
    assert room(3).run(lambda ranks: ranks.check_same("a")) == [None] * 3


def test_alone_one_agrees_with_oneself():
    ranks = Ranks(Alone())
    assert ranks.is_first
    assert ranks.is_alone
    assert ranks.agree(True)
    assert not ranks.agree(False)
    assert ranks.from_first(lambda: "") == ""
    assert ranks.from_first(lambda: "x" * 5000) == "x" * 5000
    ranks.check_same("anything")
    with pytest.raises(DataError, match="at disk"):
        ranks.everywhere(lambda: (_ for _ in ()).throw(DataError(expected="", got="", at="disk")))


def test_the_link_of_one_rank_adds_nothing():
    values = torch.tensor([1.0, float("nan")], dtype=torch.float64)
    assert Alone().add(values) is values
    assert Alone().swap({}, {}) == []


# -- GPUs, with stand-ins: these show what torch is asked, and not that NCCL works -----------------

PLACE = Place(rank=1, count=2, local_rank=1, local_count=2)
META = torch.device("meta")


@pytest.fixture
def distributed(monkeypatch):
    monkeypatch.setattr(ranks_module, "distributed", made := Mock())
    made.batch_isend_irecv.return_value = [made.work]
    return made


@pytest.mark.parametrize(
    ("gpus", "other", "has_nccl", "is_nccl"),
    [
        (2, "a", True, True),
        (1, "a", True, True),
        (2, "b", True, False),
        (2, "", True, False),
        (2, "a", False, False),
    ],
)
def test_nccl_needs_a_gpu_of_its_own_at_every_rank(
    distributed, monkeypatch, gpus, other, has_nccl, is_nccl
):
    cuda, over_nccl = Mock(device_count=lambda: gpus), Mock()
    cuda.get_device_properties.return_value.uuid = "b"
    distributed.is_nccl_available.return_value = has_nccl
    monkeypatch.setattr(torch, "cuda", cuda)
    monkeypatch.setattr(Ranks, "texts", lambda _, own: [other, own])
    monkeypatch.setattr(Processes, "over_nccl", over_nccl)
    with joined(PLACE, "auto", 5) as ranks:
        assert (ranks.link is over_nccl.return_value) == is_nccl
    assert distributed.init_process_group.call_args.args == ("gloo",)
    cuda.set_device.assert_called_once_with(torch.device("cuda", 1 % gpus))


def test_vectors_go_by_the_gpu_s_group_and_sums_by_gloo(distributed):
    link = Processes(PLACE, torch.device("cpu"), 5).over_nccl(META)
    group = distributed.new_group.return_value
    assert distributed.all_reduce.call_args.args[0].device == META
    assert distributed.all_reduce.call_args.kwargs["group"] is group
    link.swap({0: torch.ones(2, 3).T}, {0: 4})
    ways = [call.args[1:] for call in distributed.P2POp.call_args_list]
    assert [(x.device, x.is_contiguous(), *rest) for x, *rest in ways] == [
        (META, True, 0, group)
    ] * 2
    distributed.work.wait.assert_called_once_with(timedelta(seconds=5))
    link.add(torch.ones(2, dtype=torch.float64))
    assert distributed.all_reduce.call_args.args[0].device.type == "cpu"
    assert distributed.all_reduce.call_args.kwargs == {}


def test_a_failure_of_nccl_s_first_call_is_one_line(distributed):
    distributed.all_reduce.side_effect = RuntimeError("NCCL error: unhandled system error\nmore")
    with pytest.raises(RankLostError, match=r"system error` - at rank 1 .*NCCL_DEBUG"):
        Processes(PLACE, torch.device("cpu"), 5).over_nccl(META)
