"""A server that grants every lock, and ends the grants that it is told to end."""

import asyncio
import base64
import hashlib
import os
import socket
import ssl
import struct
import subprocess
from pathlib import Path

HEADER_BYTES = {ord("A"): 10, ord("R"): 8, ord("a"): 32, ord("r"): 33, ord("w"): 32, ord("o"): 17, ord("p"): 0}
HEADER_BYTES |= {ord("s"): 36, ord("x"): 16, ord("u"): 37, ord("+"): 0}

#: The certificate of the server with TLS. It is its own authority.
CERTIFICATE = Path(__file__).with_name("cert.pem")


class Server:
    """Use it with ``async with``. ``lost`` are the keys whose grants are over before they are released. With
    ``leader`` it is a follower of the node at that address. At ``level`` 4 it also renews, withdraws and watches."""

    def __init__(self, lost=(), tls=False, leader=None, level=1):
        self.level = level
        #: The auth token that it accepts; any if None.
        self.auth_token = None
        #: It reads requests and answers none while this is set.
        self.is_silent = False
        #: The op of each request.
        self.ops = []
        self.attributes = []
        self.writers = []
        #: The key and the claim of each request of level 4, by its op.
        self.claimed = {op: [] for op in "arw"}
        #: The grants of level 4: the token of each key.
        self.held = {}
        #: The polls that wait: their writers, owners and keys.
        self.polls = []
        self.lost = lost
        self.leader = leader
        #: The leader that it announces after the handshake, as a node of a cluster does.
        self.announced = None
        self.asked = []
        self.released = []
        self.address = ""
        self.connections = 0
        #: Grants are kept back while it is cleared.
        self.granting = asyncio.Event()
        self.granting.set()
        self._grants = set()
        self._queued = {}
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
            self.writers.append(writer)
            proof = await reader.readline()
            if self.auth_token is not None and proof != _proof(self.auth_token):
                writer.write(b"Eauth_failed\n")
                await reader.read()
                raise ConnectionResetError
            if self.announced is not None:
                writer.write(f"L{self.announced}\n".encode())
            while True:
                op = (await reader.readexactly(1))[0]
                header = await reader.readexactly(HEADER_BYTES[op])
                key = await reader.readline()
                if writer.is_closing():
                    # The client has left. asyncio would log each further write.
                    raise ConnectionResetError
                self.ops.append(chr(op))
                if self.is_silent or op == ord("p"):
                    pass
                elif op == ord("+"):
                    self.attributes.append(key.decode().strip())
                elif self.leader is not None:
                    writer.write(f"M{self.leader}\n".encode())
                elif self.level >= 2 and (op, key) == (ord("R"), b"\0level2\n"):
                    writer.write(b"H%c\n" % self.level)
                elif chr(op).islower():
                    self._level_4(writer, chr(op), header, key.split()[0])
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

    def _level_4(self, writer, op, header, key):
        name, line = key.decode(), key + b"\n"
        if op == "a":
            self.asked.append(name)
            self.claimed[op].append((name, header[12:28]))
            if self.granting.is_set():
                self._token += 1
                self.held[name] = self._token
                writer.write(b"g" + struct.pack(">Q8sI", self._token, header[2:10], 0) + line)
            else:
                self._queued[header[12:28]] = header[2:10]
        elif op == "r":
            self.claimed[op].append((name, header[17:]))
            lease, owner = header[0], header[1:9]
            renewed = b"k" + owner + struct.pack(">I", lease * 1000)
            writer.write((renewed if name in self.held else b"b" + owner + b"\7") + line)
        elif op == "w" and header[8:16] != bytes(8):
            is_held = (name, header[16:]) in self.claimed["a"] and self._release(header[8:16], line).startswith(b"R")
            writer.write(b"d" + header[:8] + bytes([is_held]) + line)
        elif op == "w":
            self.claimed[op].append((name, header[16:]))
            if header[16:] in self._queued:
                writer.write(b"b" + self._queued.pop(header[16:]) + b"\6" + line)
            writer.write(b"d" + header[:8] + bytes([self.held.pop(name, None) is not None]) + line)
        elif header[9:] == struct.pack(">Q", self.held.get(name, 0) + 1):
            self.polls.append((writer, header[1:9], name))
        else:
            self._answer_poll(writer, header[1:9], name)

    def _answer_poll(self, writer, owner, name):
        token = self.held.get(name, 0)
        writer.write(b"h" + struct.pack(">8sQH", owner, token + 1, token > 0) + name.encode() + b"\n")
        if token:
            writer.write(b"e" + struct.pack(">Q", token) + b"\n")

    def send(self, frame):
        """Writes to every connection."""
        for writer in self.writers:
            if not writer.is_closing():
                writer.write(frame)

    def drop_waiters(self, name):
        while self._queued:
            self.send(b"b" + self._queued.popitem()[1] + b"\x08" + name.encode() + b"\n")

    def force_release(self, name):
        self.held.pop(name, None)
        for poll in [poll for poll in self.polls if poll[2] == name]:
            self.polls.remove(poll)
            self._answer_poll(*poll)

    def _release(self, token, key):
        name = key.strip().decode()
        if token == bytes(8) or name in self.lost or self.released.count(name) == self.asked.count(name):
            return b"N" + token + key
        self.released.append(name)
        self.force_release(name)
        return b"R" + token + key


def _proof(auth_token):
    return base64.urlsafe_b64encode(hashlib.sha256(auth_token + b"aB3dEf_g").digest()).rstrip(b"=") + b"\n"


def start_server(**settings):
    """Starts a real single server, whose auth token is ``secret``. Returns its process and its port."""
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        port = unused.getsockname()[1]
    command = [os.environ["SERVER_BINARY"], "serve", "--port", str(port), "--admin-bind", "off"]
    environment = {"AUTH_TOKEN": "secret", "ALLOW_VOLATILE_STATE": "true", **settings}
    return subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL), port


async def until(condition):
    """Waits until the condition is true, for at most a minute."""
    for _ in range(6000):
        if condition():
            return
        await asyncio.sleep(0.01)
    raise AssertionError("the condition did not become true")
