"""Proxies in front of a real server."""

import asyncio
import contextlib


class DelayingProxy:
    """Use it with ``async with``. It holds back each ``x``, which its client must send by itself."""

    def __init__(self, port):
        self.address = ""
        #: The frames that are held back, each with its connection to the server.
        self.held = []
        self._port = port
        self._upstreams = []
        self._answered = asyncio.Event()

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()
        for upstream in self._upstreams:
            upstream.close()

    async def deliver(self):
        """Sends the first frame that was held back, and waits for the server's reply."""
        frame, upstream = self.held[0]
        upstream.write(frame)
        await self._answered.wait()

    async def _serve(self, requests, downstream):
        replies, upstream = await asyncio.open_connection("127.0.0.1", self._port)
        self._upstreams.append(upstream)
        with contextlib.closing(downstream), contextlib.suppress(OSError, asyncio.CancelledError):
            await asyncio.gather(self._forward(requests, upstream), self._reply(replies, downstream))

    async def _forward(self, requests, upstream):
        # The proof may begin with an `x` too.
        upstream.write(await requests.readline())
        while data := await requests.read(4096):
            if data.startswith(b"x"):
                self.held.append((data, upstream))
            else:
                upstream.write(data)

    async def _reply(self, replies, downstream):
        while data := await replies.read(4096):
            if data.startswith(b"d"):
                self._answered.set()
            downstream.write(data)


class OutageProxy(DelayingProxy):
    """It forwards everything, but closes all connections from :meth:`cut` until :meth:`restore`."""

    is_cut = False

    def cut(self):
        self.is_cut = True
        for upstream in self._upstreams:
            upstream.close()

    def restore(self):
        self.is_cut = False

    async def _serve(self, requests, downstream):
        with contextlib.closing(downstream), contextlib.suppress(OSError, asyncio.CancelledError):
            replies, upstream = await asyncio.open_connection("127.0.0.1", self._port)
            self._upstreams.append(upstream)
            await asyncio.gather(self._copy(requests, upstream), self._copy(replies, downstream))

    async def _copy(self, reader, writer):
        with contextlib.closing(writer):
            while not self.is_cut and (data := await reader.read(4096)) and not self.is_cut:
                writer.write(data)
