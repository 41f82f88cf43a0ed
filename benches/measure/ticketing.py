"""Our servers, and a session that speaks the protocol by hand."""

import base64
import hashlib
import re
import socket
import struct
import urllib.request

from .processes import PATIENCE, Servers, await_that, figures, free_ports, program

# With these, 8,192 connections and 16,384 waiters get in.
HIGH_LIMITS = ["--max-connections=8192", "--max-waiters=16384", "--max-total-waiters=65536"]

# A server admits no new key from 90 % of 65,536 on. This leaves room for the keys of `bench`.
KEYS_MAX = 58_900

# Acquires that are sent before their answers are read.
WINDOW = 200

# The bytes between the letter of a reply and its text.
FIXED_BYTES = {b"A": 16, b"T": 8, b"B": 8, b"R": 8, b"N": 8}


class Single(Servers):
    """One server without a log."""

    clients = ["ticketing"]

    def __init__(self, *flags, count=1):
        super().__init__(count)
        self.flags, self.admin_ports = flags, free_ports(count)

    def command(self, index):
        ports = [f"--port={self.ports[index]}", f"--admin-bind=127.0.0.1:{self.admin_ports[index]}"]
        return [program("ticketing"), "serve", *ports, *self.flags]

    def leads(self, index):
        return self.metric(index, "active")

    def metric(self, index, name):
        with urllib.request.urlopen(f"http://127.0.0.1:{self.admin_ports[index]}/metrics", timeout=PATIENCE) as page:
            found = re.search(f"^ticketing_{name} (.*)", page.read().decode(), re.MULTILINE)
            return float(found[1]) if found else 0

    def await_all(self, name, value):
        await_that(f"{name} is {value}", lambda: all(self.metric(index, name) == value for index in self.processes))

    def bench(self, *flags):
        """Returns the figures of `ticketing bench`, and as "cpu" the servers' microseconds for an operation."""
        address, before = self.address(), self.cpu_seconds()
        result = figures(program("ticketing"), "bench", "--json", f"--addrs={address}", *flags)
        return {**result, "cpu": 1e6 * (self.cpu_seconds() - before) / result["operations"]}


class Cluster(Single):
    """Nodes with default settings but for the flags. They dial each other at `peer_host`."""

    def __init__(self, *flags, count=3, peer_host="127.0.0.1"):
        super().__init__(*flags, count=count)
        self.peers = ",".join(f"127.0.0.1:{port}={peer_host}:{peer}" for port, peer in zip(self.ports, self.peer_ports))

    def command(self, index):
        own = [f"--cluster-self=127.0.0.1:{self.ports[index]}", f"--data-dir={index}"]
        return [*super().command(index), f"--cluster-peers={self.peers}", *own]

    def settle(self):
        """Waits until all nodes are ready and have written their spare segments. Returns the leader."""
        self.await_all("ready", 1)
        self.await_all("log_reserve_missing_bytes", 0)
        return self.leader()


class HttpCluster(Cluster):
    """Three nodes that serve the HTTP API too."""

    def __init__(self) -> None:
        super().__init__()
        self.http_ports = free_ports(3)

    def command(self, index: int) -> list[str]:
        return [*super().command(index), f"--http-bind=127.0.0.1:{self.http_ports[index]}"]


class Session:
    """An authenticated connection to a node. Its keys are numbers, written with `key_bytes` digits."""

    def __init__(self, port, key_bytes=16, tls=None):
        plain = socket.create_connection(("127.0.0.1", port), PATIENCE)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self.socket = tls.wrap_socket(plain, server_hostname="localhost") if tls else plain
        self.input, self.key_bytes = self.socket.makefile("rb"), key_bytes
        digest = hashlib.sha256(self.input.readline().split()[1]).digest()
        self.socket.sendall(base64.urlsafe_b64encode(digest).rstrip(b"=") + b"\n")

    def ask(self, keys, wait=255, lease=250):
        heads = (struct.pack(">cBBQ", b"A", wait, lease, owner) for owner in range(len(keys)))
        self.socket.sendall(b"".join(b"%s%0*d\n" % (head, self.key_bytes, key) for head, key in zip(heads, keys)))

    def answer(self):
        """Returns the letter of the next reply that is no announcement; nothing at the end of the connection."""
        while True:
            letter = self.input.read(1)
            if letter == b"\n":
                continue
            self.input.read(FIXED_BYTES.get(letter, 0))
            self.input.readline()
            if letter != b"L":
                return letter

    def probe(self):
        """Makes one request that changes nothing. Returns the session."""
        self.socket.sendall(b"R" + bytes(8) + b"probe\n")
        assert self.answer() == b"N"
        return self

    def hold(self, keys, lease=250):
        for first in range(0, len(keys), WINDOW):
            window = keys[first : first + WINDOW]
            self.ask(window, lease=lease)
            assert all(self.answer() == b"A" for _ in window)


def await_grant(cluster, key):
    """Asks all running nodes once in a millisecond, until one grants the key."""

    def grants(index):
        session = Session(cluster.ports[index])
        session.ask([key], wait=0, lease=1)
        return session.answer() == b"A"

    await_that("a grant", lambda: any(map(grants, cluster.processes)), pause=0.001)
