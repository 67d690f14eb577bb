"""A node's partial views of a large overlay: a few neighbors, and spares to replace them."""

from collections.abc import Callable, Container, Iterable, Sequence

from p2pgan.protocol.messages import Contact
from p2pgan.protocol.settings import ViewSettings

Contacts = dict[str, Contact]


class PartialViews:
    """The nodes that this node knows: neighbors (active), reserves (passive) and silent ones
    (lost).

    Invariants: each set stays within its size limit; none contains this node; a neighbor is in no
    other set.
    """

    __slots__ = ("_order", "_sizes", "_us", "active", "lost", "passive")

    def __init__(
        self, us: str, sizes: ViewSettings, order: Callable[[Sequence[str]], Sequence[str]]
    ) -> None:
        self._us, self._sizes, self._order = us, sizes, order
        self.active: Contacts = {}
        """Our neighbors."""
        self.passive: Contacts = {}
        """Members that we have heard of. They may be gone."""
        self.lost: Contacts = {}
        """Members that fell silent and may be behind a partition, in the order of calling them."""

    @property
    def room(self) -> int:
        """How many more neighbors this node can take."""
        return self._sizes.active - len(self.active)

    def sample(self, view: Contacts, count: int, but: Container[str] = ()) -> list[Contact]:
        """Returns up to `count` random members of a view, excluding those in `but`."""
        nodes = [node for node in view if node not in but] if count > 0 else []
        return [view[node] for node in self._order(nodes)[:count]] if nodes else []

    def promote(self, contact: Contact) -> None:
        """Adds a neighbor, for which there must be room."""
        self.passive.pop(contact.node, None)
        self.lost.pop(contact.node, None)
        self.active[contact.node] = contact

    def learn(self, contacts: Iterable[Contact], sent: Iterable[Contact] = ()) -> None:
        """Adds nodes to the reserve list (the passive view), evicting others if it is full.

        The nodes in `sent`, which were just passed on to a peer, are evicted first. The address of
        a node that is already known is not changed.
        """
        spare = [contact.node for contact in sent]
        for contact in contacts:
            node = contact.node
            if node == self._us or node in self.active or node in self.passive:
                continue
            while len(self.passive) >= self._sizes.passive:
                self.passive.pop(spare.pop() if spare else self._any(self.passive), None)
            self.passive[node] = contact

    def miss(self, contact: Contact, *, displaces: bool) -> None:
        """Remembers a node that stopped answering, so that it can be tried again later.

        If the list of such nodes is full, it replaces a random one with `displaces`, and is
        otherwise not stored.
        """
        if contact.node in self.active or contact.node in self.lost:
            return
        if len(self.lost) >= self._sizes.active:
            if not displaces:
                return
            del self.lost[self._any(self.lost)]
        self.lost[contact.node] = contact

    def next_lost(self) -> Contact | None:
        """Returns the next node to retry of those that stopped answering, in
        rotation; or `None`."""
        contact = next(iter(self.lost.values()), None)
        if contact is not None:
            self.lost[contact.node] = self.lost.pop(contact.node)
        return contact

    def moved(self, contact: Contact) -> None:
        """Updates a member's address to the one that it reported itself."""
        for view in (self.active, self.passive, self.lost):
            if contact.node in view:
                view[contact.node] = contact

    def _any(self, view: Contacts) -> str:
        return self._order([*view])[0]

    def validate(self) -> None:
        assert self.room >= 0, "too many neighbors"
        assert len(self.passive) <= self._sizes.passive, "too large a passive view"
        assert len(self.lost) <= self._sizes.active, "too many lost members"

    def validate_all(self) -> None:
        self.validate()
        others = self.passive.keys() | self.lost.keys()
        assert self._us not in others | self.active.keys(), "we are in our own view"
        assert others.isdisjoint(self.active), "a neighbor is in two views"
