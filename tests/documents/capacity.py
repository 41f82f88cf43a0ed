#!/usr/bin/env python3
"""Measures the memory in docs/CAPACITY.md: fills a cluster of three nodes up to its default limits.

    tests/documents/capacity.py KEY_BYTES [tls]

It uses the ports of `ticketing dev`.
"""

import base64
import contextlib
import hashlib
import re
import resource
import socket
import ssl
import struct
import sys
import tempfile
import urllib.request
from pathlib import Path

from harness import BINARY, PATIENCE, await_that, listens, running, said

PORTS = [5225, 5226, 5227]
# Just below where the default limits begin to refuse.
CONNECTIONS, LOCKS, WAITERS = 1_000, 58_000, 14_000
# Acquires that are sent before their answers are read.
WINDOW = 200


def metric(port, name):
    with urllib.request.urlopen(f"http://127.0.0.1:{port + 2000}/metrics") as page:
        return float(re.search(f"^ticketing_{name} (.*)", page.read().decode(), re.MULTILINE)[1])


def memory(node, field):
    """Returns a field of the process's status, in bytes."""
    return 1024 * int(re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{node.pid}/status").read_text())[1])


def connect(port, tls):
    """Returns a session that has made one request."""
    stream = socket.create_connection(("127.0.0.1", port), PATIENCE)
    session = (tls.wrap_socket(stream, server_hostname="localhost") if tls else stream).makefile("rwb")
    digest = hashlib.sha256(session.readline().split()[1]).digest()
    session.write(base64.urlsafe_b64encode(digest).rstrip(b"=") + b"\nR" + bytes(8) + b"probe\n")
    session.flush()
    assert session.readline()[:1] == b"L" and session.readline()[:1] == b"N"
    return session


def ask(session, numbers, key_bytes):
    for number in numbers:
        session.write(struct.pack(">cBBQ", b"A", 255, 250, number) + b"%0*d\n" % (key_bytes, number))
    session.flush()


def measure(nodes, key_bytes, tls):
    [leader] = await_that("a node leads", lambda: [port for port in PORTS if metric(port, "active")])
    watched = {"leader": nodes.pop(leader), "follower": nodes.popitem()[1]}

    def show(what, field):
        print(what, {role: f"{memory(node, field) / 2**20:.1f} MiB" for role, node in watched.items()})

    @contextlib.contextmanager
    def growth(what, count):
        before = {role: memory(node, "RssAnon") for role, node in watched.items()}
        yield
        print(what, {role: (memory(node, "RssAnon") - before[role]) // count for role, node in watched.items()})

    show("heap and stacks when idle:", "RssAnon")
    with growth("bytes for a connection:", CONNECTIONS):
        sessions = [connect(leader, tls) for _ in range(CONNECTIONS)]
    with growth("bytes for a lock:", LOCKS):
        for first in range(0, LOCKS, WINDOW):
            ask(sessions[0], range(first, first + WINDOW), key_bytes)
            for _ in range(WINDOW):
                assert sessions[0].read(18 + key_bytes)[:1] == b"A"
        await_that("all have them", lambda: all(metric(port, "active_keys") == LOCKS for port in PORTS))
    with growth("bytes for a waiter:", WAITERS):
        ask(sessions[0], range(WAITERS), key_bytes)
        await_that("all wait", lambda: metric(leader, "waiters") == WAITERS)
    show("resident at the peak:", "VmHWM")
    print("threads:", len(list(Path(f"/proc/{watched['leader'].pid}/task").iterdir())))


def main():
    resource.setrlimit(resource.RLIMIT_NOFILE, (2 * CONNECTIONS, 2 * CONNECTIONS))
    with tempfile.TemporaryDirectory() as folder, contextlib.ExitStack() as stack:
        # A change of leader would end the measurement, so elections are slow.
        flags = ["--cluster-election-timeout-ms=10000", "--cluster-peers", ",".join(f"127.0.0.1:{p}" for p in PORTS)]
        tls = None
        if sys.argv[2:] == ["tls"]:
            said(*"openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key -out cert".split(), cwd=folder)
            flags += ["--tls-cert=cert", "--tls-key=key"]
            tls = ssl.create_default_context(cafile=f"{folder}/cert")
        nodes = {}
        for port in PORTS:
            own = [f"--port={port}", f"--cluster-self=127.0.0.1:{port}", f"--data-dir={folder}/{port}"]
            nodes[port] = stack.enter_context(running(BINARY, "serve", *flags, *own, cwd=folder))
        await_that("the nodes listen", lambda: all(listens(port + 2000) for port in PORTS))
        measure(nodes, int(sys.argv[1]), tls)


if __name__ == "__main__":
    main()
