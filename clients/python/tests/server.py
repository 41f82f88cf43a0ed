"""A server that grants every lock, and ends the grants that it is told to end."""

import asyncio
import ssl
from pathlib import Path

HEADER_BYTES = {ord("A"): 10, ord("R"): 8}

#: The certificate of the server with TLS. It is its own authority.
CERTIFICATE = Path(__file__).with_name("cert.pem")


class Server:
    """Use it with ``async with``. ``lost`` are the keys whose grants are over before they are released. With
    ``leader`` it is a follower of the node at that address."""

    def __init__(self, lost=(), tls=False, leader=None):
        self.lost = lost
        self.leader = leader
        self.asked = []
        self.released = []
        self.address = ""
        self.connections = 0
        #: Grants are kept back while it is cleared.
        self.granting = asyncio.Event()
        self.granting.set()
        self._grants = set()
        self._token = 0
        self._tls = None
        if tls:
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._tls.load_cert_chain(CERTIFICATE, CERTIFICATE.with_name("key.pem"))

    async def __aenter__(self):
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0, ssl=self._tls)
        self.address = f"127.0.0.1:{self._server.sockets[0].getsockname()[1]}"
        return self

    async def __aexit__(self, *_):
        self._server.close()

    async def _serve(self, reader, writer):
        self.connections += 1
        try:
            writer.write(b"SHA-256 aB3dEf_g\n")
            await reader.readline()
            while True:
                op = (await reader.readexactly(1))[0]
                header = await reader.readexactly(HEADER_BYTES[op])
                key = await reader.readline()
                if self.leader is not None:
                    writer.write(f"M{self.leader}\n".encode())
                elif op == ord("A"):
                    self.asked.append(key.strip().decode())
                    self._grants.add(asyncio.ensure_future(self._grant(writer, header[2:], key)))
                else:
                    writer.write(self._release(header, key))
        except (asyncio.IncompleteReadError, asyncio.CancelledError, OSError):
            self.connections -= 1
            writer.close()

    async def _grant(self, writer, owner, key):
        await self.granting.wait()
        self._token += 1
        writer.write(b"A" + self._token.to_bytes(8, "big") + owner + key)

    def _release(self, token, key):
        name = key.strip().decode()
        if token == bytes(8) or name in self.lost or self.released.count(name) == self.asked.count(name):
            return b"N" + token + key
        self.released.append(name)
        return b"R" + token + key


async def until(condition):
    """Waits until the condition is true, for at most a minute."""
    for _ in range(6000):
        if condition():
            return
        await asyncio.sleep(0.01)
    raise AssertionError("the condition did not become true")
