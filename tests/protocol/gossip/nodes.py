"""Paired nodes, in their training and their last mean, whose neighbors a test plays."""

from p2pgan.protocol import instructions as do
from p2pgan.protocol.gossip.fresh_pairs import FreshPairs
from p2pgan.protocol.gossip.last_mean import LastMean
from p2pgan.protocol.gossip.pace import Pace
from p2pgan.protocol.gossip.shared_work import ROUND, Contribution
from p2pgan.protocol.messages import Branch, Offer
from p2pgan.protocol.settings import LastStepSettings
from tests.protocol.cores import Node, arrival_from

WAIT_S = 20.0


class Paired(Node):
    """A node whose `partner` is set by the test. A round has ten iterations."""

    def __init__(self, **choices):
        self.partner = "B"
        super().__init__("BCD", pairing=lambda overlay: lambda *_: self.partner, **choices)
        self.pace = Pace(self.settings)
        self.pairs = FreshPairs(*self.parts, self.pace)

    def offer(self, round_, state="ready", *, is_away=False, **fields):
        offer = Offer(clock=0, state=state, round=round_, **fields)
        return self.pairs.offered(self.partner, offer, is_away=is_away)

    def seek(self, round_):
        self.pairs.send(self.neighborhood.ready(), round_)

    def meet(self, round_, **fields):
        """Ends a round at which the partner is ready, and returns the vectors that were sent."""
        self.seek(round_)
        self.offer(round_, **fields)
        return self.sent()

    def receive(self, round_, **fields):
        came = arrival_from(self.partner, round=round_, **{"weight": 1.0} | fields)
        assert self.pairs.unwanted(came) == ""
        self.pairs.keep(came)
        return came

    def merge(self, round_):
        """Merges what has arrived, as a mean without a guard does."""
        mix = self.pairs.take(round_)
        total = mix.own + sum(mix.weights)
        weights = zip(mix.arrivals, mix.weights, strict=True)
        self.pairs.used(mix, {one.exchange: weight / total for one, weight in weights}, ())
        return mix

    def come_late(self, *, without):
        """Makes the node a newcomer with two neighbors, which believes either one's claims."""
        self.disconnect(without)
        self.pairs.stood_still()

    def wait(self, seconds):
        self.core.now += seconds
        self.pairs.fired("meeting")

    def offers(self):
        return [(one.state, one.round) for one in self.said(self.partner)]

    def forgotten(self):
        return [one.exchange for one in self.told(do.Forget)]


class Summing(Node):
    """A node that has finished training."""

    def __init__(
        self,
        peers="BC",
        progress=ROUND,
        *,
        wait_s=WAIT_S,
        trained_s=0.0,
        transfer_s=0.0,
        members="",
    ):
        super().__init__(peers)
        step = LastStepSettings(
            name="average",
            bundles=self.settings.bundles,
            around=dict.fromkeys(members, frozenset()),
            rounds=1,
            result_bytes=20,
            wait_s=wait_s,
        )
        self.mean = LastMean(self.core, step, self.neighborhood, self.exchanges)
        self.mean.count_by(Contribution(progress or 0, progress or 0, is_in_step=True), None)
        self.mean.begin(trained_s, transfer_s, is_sound=progress is not None)

    def hear(self, peer, root, state="summing", **fields):
        fields = {"clock": self.core.tick(), "progress": ROUND} | fields
        self.mean.hear(peer, Branch(state=state, root=root, **fields), answers=True)

    def advance(self, now=None):
        self.core.now = now or self.core.now
        return self.mean.advance(round=9)

    def lose(self, peer):
        self.disconnect(peer)
        self.mean.lost(peer)

    def weights_sent(self):
        return [(one.peer, one.weight) for one in self.sent()]

    def adopt(self, nodes):
        """Takes the mean of so many nodes from its root `B`."""
        self.hear("B", "B", "done", nodes=nodes)
        self.advance()
        self.mean.keep(arrival_from("B", "adopt", origin="B", number=nodes), round=9)
        self.advance()
