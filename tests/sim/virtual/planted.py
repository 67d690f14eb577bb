"""Mistakes that are planted into protocol and engine, to see whether the checks find them."""

import math

import p2pgan.mixing.robust
from p2pgan.errors import CheckpointError
from p2pgan.mixing.averaging import merge
from p2pgan.node.wire import Outbox
from p2pgan.protocol.gossip.strategies import PushSum
from p2pgan.protocol.links.handshake import Link
from p2pgan.protocol.links.joins_and_deaths import Rewiring
from p2pgan.protocol.membership.swim import Membership
from p2pgan.protocol.membership.table import RumorQueues, SuspicionDeadlines
from p2pgan.protocol.vectors.exchanges import Exchanges
from p2pgan.sim.virtual.hardware import Disk
from p2pgan.sim.virtual.network import SimulatedWire
from p2pgan.sim.virtual.timeline import Timers
from p2pgan.sim.virtual.world import World


def lost_acknowledgment(patch):
    """What is taken is not always acknowledged."""
    ack = Exchanges._ack

    def forgetful(self, route, exchange, reason):
        if reason or not exchange.endswith("7"):
            ack(self, route, exchange, reason)

    patch.setattr(Exchanges, "_ack", forgetful)


def replay_taken(patch):
    """A vector that comes twice is taken twice."""
    patch.setattr("p2pgan.protocol.vectors.gate.check_new", lambda peer, chunk, window: None)


def forgotten_timer(patch):
    """A node that waits for its neighbors is never told that the wait is over."""
    fire = Timers._fire

    def deaf(self, name):
        if name == "gather":
            del self._set[name]
        else:
            fire(self, name)

    patch.setattr(Timers, "_fire", deaf)


def double_merge(patch):
    """What was mixed stays in the inbox, and is mixed again."""
    take = Exchanges.take

    def greedy(self, purpose=None):
        kept = dict(self.inbox)
        taken = take(self, purpose)
        if purpose == "mix":
            self.inbox.update(kept)
        return taken

    patch.setattr(Exchanges, "take", greedy)


def unbounded_queue(patch):
    """A new vector does not replace the queued one."""

    def patient(self, vector):
        self.items.append(vector)
        return

    patch.setattr(Outbox, "push_vector", patient)


def view_never_heals(patch):
    """A connection that broke is never made again."""
    patch.setattr(SimulatedWire, "_backoff_s", lambda self: math.inf)


def torn_checkpoint(patch):
    """A disk that is full keeps a half of what was written to it."""
    write = Disk.write

    def tearing(self, node, path, data):
        try:
            write(self, node, path, data)
        except CheckpointError:
            data = data() if callable(data) else data
            self._store(path, data[: len(data) // 2])
            raise

    patch.setattr(Disk, "write", tearing)


def wrong_weights(patch):
    """The weights that are told are not those that are mixed with."""
    patch.setattr(p2pgan.mixing.robust, "merge", lambda *given: [0.9 * w for w in merge(*given)])


def deaf_after_sleep(patch):
    """What happened while a node was suspended is forgotten."""
    resume = World._resume

    def amnesiac(self, node, lost_s):
        if self.members[node].suspended == 1:
            self.members[node].deferred.clear()
        resume(self, node, lost_s)

    patch.setattr(World, "_resume", amnesiac)


def mass_lost(patch):
    """A piece of mass that is refused is forgotten."""

    def forgetful(self, out, reason):
        self._doubts.returned(out)

    patch.setattr(PushSum, "refused", forgetful)


def former_life_heard(patch):
    """A greeting of a life that is over counts."""
    patch.setattr(Link, "is_gone", lambda self, boot: False)


def refutes_nothing(patch):
    """A member that is taken for dead does not contradict."""
    patch.setattr(Membership, "_hear_of_us", lambda self, told: None)


def suspects_for_ever(patch):
    """A suspect is never given up."""
    patch.setattr(SuspicionDeadlines, "take", lambda self: [])


def tables_never_compared(patch):
    """News that was lost on the way is lost for good."""
    patch.setattr(RumorQueues, "compare", lambda self, peer, digest: None)


def never_mended(patch):
    """Links do not follow the members."""
    patch.setattr(Rewiring, "_rejoin", lambda self: None)


PLANTS = (
    lost_acknowledgment,
    replay_taken,
    forgotten_timer,
    double_merge,
    unbounded_queue,
    view_never_heals,
    torn_checkpoint,
    wrong_weights,
    deaf_after_sleep,
    mass_lost,
    former_life_heard,
)

WATCHED_PLANTS = (
    refutes_nothing,
    suspects_for_ever,
    tables_never_compared,
    never_mended,
)
"""Among members that watch each other."""
