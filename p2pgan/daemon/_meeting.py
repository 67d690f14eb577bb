"""Holds the meeting of `protocol.links._meeting` on a daemon's own sockets, before it trains."""

import threading
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from typing import Final

from p2pgan.daemon.network.transport import Transport
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links._meeting import Meeting
from p2pgan.protocol.messages import SiteImages

_POLL_S: Final = 0.05

READING_PATIENCE: Final = 20
"""How many times longer a node waits for one that is reading its images than for a silent one."""


@contextmanager
def held(
    meeting: Meeting,
    open_transport: Callable[[], Transport],
    read: Callable[[], tuple[SiteImages, Collection[str]]],
    wait_s: float,
    units: str | None = None,
    masks: Collection[str] = (),
) -> Iterator[None]:
    """Tells the result of `read`, and then waits for `wait_s` seconds or until the meeting is over.

    The node goes on answering until the context ends, so that slower nodes hear its findings while
    it reads its images. It also tells their `units`, if given, unless it follows the others,
    and the marks of their `masks`.

    Raises:
        P2PGanError: if the node cannot listen at its address.
    """
    concluded, leaving = Future[None](), threading.Event()
    own = Future[tuple[SiteImages, Collection[str]]]()

    def is_due(waited_s: float) -> bool:
        return meeting.is_over or waited_s >= wait_s * (READING_PATIENCE if meeting.reading else 1)

    def attend() -> None:
        try:
            with closing(open_transport()) as transport:
                told_s = None
                while not leaving.is_set():
                    if told_s is None and own.done():
                        told_s = time.monotonic()
                        images, classes = own.result()
                        told = () if units is None or images.is_small else (units,)
                        _send(transport, meeting.tell(images, classes, told, masks))
                    if told_s and not concluded.done() and is_due(time.monotonic() - told_s):
                        # The findings of a node that is late must not bind those who are later.
                        _send(transport, [] if meeting.running else meeting.conclude())
                        concluded.set_result(None)
                    for event in transport.poll(_POLL_S):
                        _send(transport, meeting.handle(event))
        except BaseException as error:
            if concluded.done():
                raise
            concluded.set_exception(error)

    thread = threading.Thread(target=attend, name="p2pgan-meeting", daemon=True)
    thread.start()
    try:
        own.set_result(read())
        concluded.result()
        yield
    finally:
        leaving.set()
        thread.join()


def _send(transport: Transport, orders: list[Send | Reply]) -> None:
    for order in orders:
        if isinstance(order, Send):
            transport.send(order.peer, order.message)
        else:
            transport.reply(order.route, order.message)
