"""Holds the meeting of `protocol.links._meeting` on a daemon's own sockets, before it trains."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from contextlib import closing, contextmanager
from typing import Final

from p2pgan.daemon.network.transport import Transport
from p2pgan.protocol.instructions import Reply, Send
from p2pgan.protocol.links._meeting import Meeting

_POLL_S: Final = 0.05


@contextmanager
def held(
    meeting: Meeting, open_transport: Callable[[], Transport], wait_s: float
) -> Iterator[None]:
    """Waits until the meeting is over, for at most `wait_s` seconds.

    The node goes on answering until the context ends, so that slower nodes hear its findings while
    it reads its images.

    Raises:
        P2PGanError: if the node cannot listen at its address.
    """
    concluded, leaving = Future[None](), threading.Event()

    def attend() -> None:
        try:
            with closing(open_transport()) as transport:
                until_s = time.monotonic() + wait_s
                while not leaving.is_set():
                    if not concluded.done() and (meeting.is_over or time.monotonic() >= until_s):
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
