"""A party with a coordinator and workers, who are neighbors of each other as well."""

import numpy as np

from p2pgan.protocol import events as ev
from p2pgan.protocol import instructions as do
from p2pgan.protocol.coordinator.settings import (
    CoordinatorSettings,
    FlGan,
    JoinSettings,
    MdGan,
    Placing,
    Selection,
    WorkerSettings,
)
from p2pgan.protocol.links.handshake import Identity
from p2pgan.protocol.messages import Member as Row
from tests.protocol.party import Connection, Member, Party

MODEL_BYTES = 32
BATCHES_BYTES = 24
FEEDBACK_BYTES = 12


def address(name):
    return f"tcp://{name}:5550"


def words(*values):
    return np.array(values, np.float32).tobytes()


class Star(Party):
    """A coordinator with workers, who are neighbors of each other as well."""

    def __init__(
        self,
        workers,
        system,
        *,
        slots=0,
        seed=0,
        rule=None,
        overrides=None,
        work_s=None,
        slower=None,
        **common,
    ):
        self._reset(seed)
        self.work_s, self.slower = work_s or {}, slower or {}
        self.names = [f"w{index}" for index in range(workers)]
        self.founders = tuple(self.names)
        self.welcome = "nobody may come"
        """Settings of arrivals, if there may be any."""
        self.welcome = common.pop("arrivals", self.welcome)
        self.slots = slots or workers
        self.system = self._system()
        if system != "fl":
            self.system = MdGan(
                batches_bytes=BATCHES_BYTES,
                feedback_bytes=FEEDBACK_BYTES,
                move_bytes=(12,) * self.slots,
                grows=not slots,
                is_asynchronous=system == "async",
            )
        self.rule = rule or {}
        self.common = {"iterations": 6, "exchange_every": 2, **common}
        self.overrides = overrides or {}
        self.feedback = {}
        """What workers say in place of feedback."""
        self.boots = 0
        self.killed = set()
        self.past = []
        """Members that were started again since."""
        for node in ["coordinator", *self.names]:
            self.members[node] = Member(self._settings(node))
        for a in self.members:
            for b in self.members:
                if a != b:
                    self.connections[a, b] = Connection(a, b)

    def _system(self):
        """FL-GAN, as both sides know it."""
        return FlGan(model_bytes=MODEL_BYTES)

    def _settings(self, node, state=b""):
        self.boots += 1
        architecture = self.overrides.get(node, {}).pop("architecture", "same")
        identity = Identity(
            node=node, run="run", architecture=architecture, boot=f"{self.boots:08d}-{node}"
        )
        common = {"system": self.system, **self.common, **self.overrides.get(node, {})}
        if node != "coordinator":
            for name in ("deadline", "lost_after_s", "checkpoint_every", "is_scored"):
                common.pop(name, None)
            others = tuple(name for name in self.founders if name != node)
            is_new = node not in self.founders
            return WorkerSettings(
                identity=identity,
                neighbors=("coordinator", *(() if is_new else others)),
                coordinator="coordinator",
                is_again=is_new and node in dict(self.past),
                **{"address": address(node) if is_new else "", "since": int(is_new), **common},
            )
        return CoordinatorSettings(
            identity=identity,
            neighbors=self.founders,
            arrivals=self._arrivals(),
            rule=self._rule(),
            state=state,
            is_again=bool(state),
            **common,
        )

    def _arrivals(self):
        if isinstance(self.welcome, str):
            return self.welcome
        return JoinSettings(
            workers=tuple(Row(node=name, address=address(name)) for name in self.founders),
            are_told=not isinstance(self.system, FlGan),
            **{"charter": lambda rows: b"the run", **self.welcome},
        )

    def _rule(self):
        if isinstance(self.system, FlGan):
            return Selection(**{"select": lambda ready, round_: (ready, len(ready)), **self.rule})
        choices = {
            "first": dict(enumerate(self.names[: self.slots])),
            "replacement": self._replacement,
            "moved": self._moved,
        }
        return Placing(**{**choices, **self.rule})

    def _moved(self, places, workers):
        chosen = self.rng.choice(len(workers), len(places), replace=False).tolist()
        return {slot: workers[index] for slot, index in zip(sorted(places), chosen, strict=True)}

    def _replacement(self, slot, places, workers):
        idle = [worker for worker in workers if worker not in places.values()]
        assert slot not in places
        source = min(places) if places else None
        return (source, idle[0]) if idle else None

    def join(self, node):
        """Somebody comes while the run is on, and knows the coordinator alone."""
        self.names.append(node)
        self.members[node] = Member(self._settings(node))
        self.connections[node, "coordinator"] = Connection(node, "coordinator")
        self.tell(node, ev.Started(address=address(node)))

    # -- what goes wrong ---------------------------------------------------------------------------

    def kill(self, node):
        """Without a word."""
        self.killed.add(node)
        member = self.members[node]
        member.close = do.Close(reason="killed")
        member.work = None
        member.timers.clear()
        for connection in self.connections.values():
            if connection.is_up and node in (connection.caller, connection.callee):
                connection.cut()
                if connection.callee == node:
                    self.tell(connection.caller, ev.LinkDown(peer=node))

    def restart(self, node, state=b""):
        """Starts a node again that was killed or has ended."""
        self.past.append((node, self.members[node]))
        self.members[node] = Member(self._settings(node, state))
        known = {"coordinator", *self.members[node].settings.neighbors}
        for peer in self.members.keys() - known:
            self.connections.pop((node, peer), None)  # its shell knows nothing of them any more
        for connection in self.connections.values():
            if connection.is_up and node in (connection.caller, connection.callee):
                connection.cut()
                if node == connection.callee:
                    self.tell(connection.caller, ev.LinkDown(peer=node))
        self.tell(node, ev.Started())

    # -- work --------------------------------------------------------------------------------------

    def _finish_other(self, node, member, work):
        match work:
            case do.Average():
                share = 1 / len(work.updates)
                member.mixed += [update.exchange for update in work.updates]
                weights = tuple((update.exchange, share) for update in work.updates)
                self.tell(node, ev.AveragingDone(weights=weights))
            case do.Generate():
                member.generated |= dict.fromkeys(work.slots, work.iteration)
                member.served.append(work.slots)
                batches = tuple(words(work.iteration, slot, 0, 0, 0, 0) for slot in work.slots)
                self.tell(node, ev.Generated(payloads=batches))
            case do.Learn():
                for told in work.feedback:
                    iteration, slot, _ = np.frombuffer(told.data, np.float32)
                    assert (iteration, slot) == (work.iteration, told.slot)
                    assert member.generated[told.slot] == work.iteration, "of batches long gone"
                slots = tuple(told.slot for told in work.feedback)
                member.learned.append((work.iteration, slots))
                self.tell(node, ev.LearningDone())
            case do.MakeDiscriminator():
                member.slot = work.slot
                self.tell(node, ev.DiscriminatorReady())
            case do.TakeDiscriminator():
                member.slot = work.arrival.slot
                member.mixed.append(work.arrival.exchange)
                self.tell(node, ev.DiscriminatorReady())
            case do.Criticise():
                iteration, slot = np.frombuffer(work.arrival.data, np.float32)[:2]
                assert slot == work.arrival.slot == member.slot
                data = self.feedback.get(node, words(iteration, slot, 0))
                self.tell(node, ev.CriticismDone(data=data, loss_g=1.0, loss_d=2.0, train_s=0.1))
            case do.Pack():
                is_model = isinstance(self.system, FlGan)
                settings = member.settings
                model_bytes = settings.system.model_bytes if is_model else 0
                data = bytes(model_bytes) if is_model else words(1, 2, 3)
                self.tell(node, ev.Packed(data=data, number=7))
            case _:
                raise AssertionError(f"no such work: {work}")

    # -- checks ------------------------------------------------------------------------------------

    @property
    def coordinator(self):
        return self.members["coordinator"]

    def logged(self, kind):
        everybody = [*self.past, *self.members.items()]
        return [(node, fields) for node, member in everybody for fields in member.kinds(kind)]

    def check_accounts(self):
        """As among peers, but that the dead do not end their accounts."""
        quiet = ("batches", "feedback", "relay", "shares")
        sent = {fields["exchange"]: (node, fields) for node, fields in self.logged("vector_sent")}
        assert len(sent) == len(self.logged("vector_sent")), "an exchange id was used twice"
        received = [fields["exchange"] for _, fields in self.logged("vector_received")]
        assert len(received) == len({*received}), "a vector was received twice"
        losses = self.logged("vector_dropped")
        dropped = [f["exchange"] for _, f in losses if f["purpose"] not in quiet]
        dead = {exchange for exchange, (node, _) in sent.items() if node in self.killed}
        assert {*sent} - dead <= {*received, *dropped}, "a vector is unaccounted for"
        assert {*received, *dropped} <= {*sent}, "a vector came from nowhere"
        for node, fields in self.logged("vector_received"):
            sender, told = sent[fields["exchange"]]
            assert (fields["peer"], told["peer"]) == (sender, node)
            assert all(fields[n] == told[n] for n in ("round", "nets", "bytes", "purpose"))
        for node, member in [*self.past, *self.members.items()]:
            if node in self.killed:
                continue
            own = [f["exchange"] for f in member.kinds("vector_received")]
            mixed = [f["exchange"] for f in member.kinds("vector_mixed")]
            let_go = [f["exchange"] for f in member.kinds("vector_dropped") if f["peer"] != node]
            ends = mixed + [exchange for exchange in let_go if exchange in own]
            assert sorted(ends) == sorted(own), "what was received has no end, or two"
