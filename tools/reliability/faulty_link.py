"""TCP links on this machine that can be slowed down.

with FaultyLinks() as links:
    link = links.to("tcp://127.0.0.1:5550")  # connect to `link.address` in its place
    link.slow(100_000)
"""

import asyncio
import math
import socket
import threading
from contextlib import closing
from dataclasses import dataclass
from typing import Final, Self

READ_BYTES: Final = 16_384
"""Read at once: a slow link passes 16 KiB in a sixth of a second, at 100 KB/s."""

BUFFER_BYTES: Final = 65_536
"""What the system may hold for a link at either side, about as much as routers do."""


@dataclass
class Link:
    """What lies between those who connect to `address` and a target."""

    address: str
    _target: tuple[str, int]
    _bytes_per_s: float = math.inf

    def slow(self, bytes_per_s: float) -> None:
        """Limits each direction of each connection from now on."""
        self._bytes_per_s = bytes_per_s

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Carries one connection until both ends have closed it."""
        try:
            with closing(writer):
                answers, target = await asyncio.open_connection(*self._target, limit=READ_BYTES)
                with closing(target):
                    _bound_buffers(target.get_extra_info("socket"))
                    async with asyncio.TaskGroup() as group:
                        group.create_task(self._carry(reader, target))
                        group.create_task(self._carry(answers, writer))
        except* OSError, asyncio.CancelledError:
            pass  # either end is gone, or the link is

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        while data := await reader.read(READ_BYTES):
            await asyncio.sleep(len(data) / self._bytes_per_s)
            writer.write(data)
            await writer.drain()
        writer.write_eof()  # the other direction may go on


class FaultyLinks:
    """All links of a test, in a thread of their own. Use it in a `with`."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._servers: list[asyncio.Server] = []
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *raised: object) -> None:
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result()
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def to(self, address: str) -> Link:
        """Returns a new link to `tcp://HOST:PORT`, which need not listen yet."""
        host, port = address.removeprefix("tcp://").rsplit(":", 1)
        listening = socket.create_server(("127.0.0.1", 0))
        _bound_buffers(listening)  # what it accepts inherits them
        link = Link(f"tcp://127.0.0.1:{listening.getsockname()[1]}", (host, int(port)))
        starting = asyncio.start_server(link.serve, sock=listening, limit=READ_BYTES)
        self._servers.append(asyncio.run_coroutine_threadsafe(starting, self._loop).result())
        return link

    async def _end(self) -> None:
        for server in self._servers:
            server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


def _bound_buffers(end: socket.socket) -> None:
    for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
        end.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
