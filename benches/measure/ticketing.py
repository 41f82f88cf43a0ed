"""Our servers, and a session that speaks the protocol by hand."""

import base64
import hashlib
import socket
import struct
from pathlib import Path

import init_cluster
import servers
from servers import PATIENCE, await_that

from .processes import cpu_seconds, figures, program

# With these, 8,192 connections and 16,384 waiters get in.
HIGH_LIMITS = ["--max-connections=8192", "--max-waiters=16384", "--max-total-waiters=65536"]

# A server admits no new key from 90 % of 65,536 on. This leaves room for the keys of `bench`.
KEYS_MAX = 58_900

# Acquires that are sent before their answers are read.
WINDOW = 200

# The bytes between the letter of a reply and its text.
FIXED_BYTES = {b"A": 16, b"T": 8, b"B": 8, b"R": 8, b"N": 8}


class Single(servers.Single):
    """One server without a log, as it is shipped."""

    clients = ["ticketing"]

    def binary(self):
        return program("ticketing")

    def settle(self):
        """Waits until all nodes are ready and have written their spare segments. Returns the leader."""
        self.await_all("ready", 1)
        self.await_all("log_reserve_missing_bytes", 0)
        return self.leader()


class Cluster(servers.Cluster, Single):
    """Nodes as they are shipped."""

    def bench(self, *flags):
        """Returns the figures of `ticketing bench`, and as "cpu" the servers' microseconds for an operation."""
        address, before = self.address(), cpu_seconds(self)
        result = figures(program("ticketing"), "bench", "--json", f"--addrs={address}", *flags)
        return {**result, "cpu": 1e6 * (cpu_seconds(self) - before) / result["operations"]}


class ClusterOf(Cluster):
    """Nodes that run this binary."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.path = path

    def binary(self) -> Path:
        return self.path


class InitCluster(init_cluster.InitCluster, Single):
    """Nodes as they are shipped, with the TLS and the identities of `ticketing init`."""


class Session:
    """An authenticated connection to a node. Its keys are numbers, written with `key_bytes` digits."""

    def __init__(self, port, key_bytes=16, tls=None, token=b""):
        plain = socket.create_connection(("127.0.0.1", port), PATIENCE)
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        self.socket = tls.wrap_socket(plain, server_hostname="127.0.0.1") if tls else plain
        self.input, self.key_bytes = self.socket.makefile("rb"), key_bytes
        digest = hashlib.sha256(token + self.input.readline().split()[1]).digest()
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
