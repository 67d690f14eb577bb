"""Members of a run that lie: about who they are, what is new, and what they have trained."""

import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import numpy as np
import zmq

from p2pgan.config.exchange import ExchangeConfig
from p2pgan.gan.checkpoint import load
from p2pgan.protocol.messages import Refuse, Welcome
from p2pgan.types import NETS
from tools.reliability.chaos import Chaos
from tools.reliability.runs import Asked, Outcome
from tools.security.intruder import Frames, Intruder, numbers
from tools.security.siege import (
    HONEST,
    VICTIM,
    besieged,
    lives,
    paused,
    reasons,
    served_s,
    taken_from,
)

SERVED_S: Final = 10.0
"""For the next vector of the honest peer; a round takes a second or a few."""

# -- who they are ----------------------------------------------------------------------------------


def theft(asked: Asked) -> Outcome:
    """A member says to be another, one that is there and one that is not, and claims a route."""
    with besieged(asked, nodes=4) as run:
        told: dict[str, bool] = {}
        with Intruder(run, "2") as thief:
            for name, node in (("a live node's id", HONEST), ("an absent node's id", "3")):
                answer = thief.greet(node=node)
                told[name] = isinstance(answer, Refuse)
        route = ((zmq.ROUTING_ID, b"mine"),)
        with Intruder(run, "2", options=route) as owner:
            is_in = isinstance(owner.greet(), Welcome)
            with Intruder(run, "3", options=route) as thief:
                thief.say(thief.vector(numbers(run).tobytes())[0])
                told["a live node's route"] = not thief.hear(2.0)
            told["which its owner keeps"] = is_in and isinstance(owner.greet(), Welcome)
        since_s = time.time()
        after_s = served_s(run, since_s)
        is_alive = lives(run)
    return Outcome(
        measured=", ".join(f"{name}: {'no' if ok else 'YES'}" for name, ok in told.items())
        + f"; the victim {'lives' if is_alive else 'ends'}, and mixes a vector of the honest peer "
        f"{after_s:.1f} s later",
        is_met=is_alive and all(told.values()) and after_s <= SERVED_S,
    )


# -- what they send again --------------------------------------------------------------------------

REPLAYS: Final = 10_000


def replay(asked: Asked, count: int = REPLAYS) -> Outcome:
    """One good vector, then the same again and again: over its own connection, over new ones, by a
    later start of its sender, by another member, and in the name of another run."""
    # A paired node takes a vector only in a meeting, so it would refuse even the first one.
    pushes = ExchangeConfig(draw="push")
    with besieged(asked, nodes=4, exchange=pushes) as run, Intruder(run, "2") as member:
        assert isinstance(member.greet(), Welcome), "a member"
        once = member.vector(numbers(run).tobytes())
        answer = member.outcome(once)
        before = len(taken_from(run, ["2", "3"]))
        sent = _again(member, once, count // 5)
        with Intruder(run, "2") as later:  # its former start is gone as far as it says
            later.greet(boot=member.boot)
            sent += _again(later, once, count // 5)
        with Intruder(run, "2") as later:
            later.greet()
            sent += _again(later, once, count // 5)
        with Intruder(run, "3") as other:
            other.greet()
            sent += _again(other, once, count // 5)
        with Intruder(run, "3") as foreign:
            foreign.greet(run="another")
            sent += _again(foreign, foreign.vector(numbers(run).tobytes()), count // 5)
        run.watch(2.0)
        accepted = len(taken_from(run, ["2", "3"])) - before
        is_alive, why = lives(run), reasons(run, ["2", "3"])
    is_once = answer is not None and answer.accepted
    return Outcome(
        measured=f"the first {'was' if is_once else 'was not'} taken; {accepted} of {sent:,} after "
        f"that; faults until the sender was refused: {_listed(why)}; the victim "
        f"{'lives' if is_alive else 'ends'}",
        is_met=is_once and is_alive and accepted == 0,
    )


AT_ONCE: Final = 8
"""Vectors that are sent before the victim has to have read them all: who sends more than can be
read is cut, which is another row."""


def _again(sender: Intruder, messages: Sequence[Frames], count: int) -> int:
    """Sends a vector so often, no faster than it is read; how often it did.

    Raises:
        TooLate: if the victim reads no more.
    """
    for number in range(count):
        for frames in messages:
            sender.dealer.send_multipart(list(frames))
        if number % AT_ONCE == AT_ONCE - 1:
            sender.be_read()
    return count


# -- what they have trained ------------------------------------------------------------------------


def _poison() -> Mapping[str, Callable[[np.ndarray], tuple[np.ndarray, dict[str, object]]]]:
    """What is wrong with vectors, by name: the numbers that are sent, and what is said of them."""

    def with_one(value: float) -> Callable[[np.ndarray], tuple[np.ndarray, dict[str, object]]]:
        def spoil(values: np.ndarray) -> tuple[np.ndarray, dict[str, object]]:
            spoilt = values.copy()
            spoilt[len(spoilt) // 2] = value
            return spoilt, {}

        return spoil

    return {
        "NaN": with_one(float("nan")),
        "infinity": with_one(float("inf")),
        "too short": lambda values: (values[:-1], {}),
        "float64": lambda values: (values.astype("<f8"), {}),
        "another network": lambda values: (values, {"nets": ("G",)}),
        "norm x 1,000": lambda values: (1000 * values, {}),
        "one weight of 1e6": with_one(1e6),
    }


ITERATIONS: Final = 2000

_UNEXAMINED: Final = frozenset({"TAKEN", "no answer", "weight", "late"})
"""The answers that do not show that the victim has found a vector's flaw."""


def poison(asked: Asked) -> Outcome:
    """A node whose only neighbor sends nothing that it can use ends as if there had been none."""
    alone = _trained(asked, None)
    answers: dict[str, str] = {}

    def attack(run: Chaos) -> None:
        with Intruder(run, "1") as member:
            assert isinstance(member.greet(), Welcome), "a member"
            for name, spoil in _poison().items():
                values, said = spoil(numbers(run))
                answer = member.outcome(member.vector(values.tobytes(), **said))
                answers[name] = "no answer" if answer is None else answer.reason or "TAKEN"

    attacked = _trained(asked, attack)
    is_same = alone == attacked
    return Outcome(
        measured=f"{_listed(answers)}; weights after {ITERATIONS} iterations "
        f"{'equal' if is_same else 'NOT equal'} to those of a run without it, to the bit",
        is_met=is_same and _UNEXAMINED.isdisjoint(answers.values()),
    )


def _trained(asked: Asked, attack: Callable[[Chaos], None] | None) -> dict[str, bytes]:
    """The networks of a node that has trained among intruders only."""
    with besieged(asked, nodes=2, honest=(VICTIM,), iterations=ITERATIONS) as run:
        with paused(run):
            if attack is not None:
                attack(run)
        run.wait("its end", lambda: bool(run.logged("node_stopped", [VICTIM])))
        path = run.family.directory.node_events(VICTIM).with_name("checkpoint.safetensors")
        saved = load(Path(path), run.family.plan.model)
        return {net: saved.vectors[net].numpy().tobytes() for net in NETS}


def _listed(found: Mapping[str, object]) -> str:
    return ", ".join(f"{name}: {what}" for name, what in found.items()) or "none"
