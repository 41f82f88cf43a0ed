"""Three nodes with default settings that are far from each other. The client is beside the leader."""

import contextlib
import queue
import socket
import threading
import time

from . import report
from .ticketing import Cluster, await_grant

# Milliseconds in each direction.
DELAYS = [1, 10, 60]

# The nodes dial this address, where a proxy delays their bytes.
PROXY_HOST = "127.0.0.2"

# Without requests only heartbeats keep the leader.
IDLE_SECONDS = 5


def in_background(work, *arguments):
    def until_closed():
        with contextlib.suppress(OSError):
            work(*arguments)

    threading.Thread(target=until_closed, daemon=True).start()


def forward(source, sink, delay):
    under_way = queue.SimpleQueue()

    def deliver():
        for due, data in iter(under_way.get, None):
            time.sleep(max(0, due - time.monotonic()))
            sink.sendall(data)
        sink.shutdown(socket.SHUT_RDWR)

    sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
    in_background(deliver)
    try:
        while data := source.recv(65_536):
            under_way.put((time.monotonic() + delay(), data))
    finally:
        under_way.put(None)


def proxy(port, delay):
    """`delay` returns the seconds for one piece of data. The order of the bytes is kept."""

    def join(near):
        # The round trip in which TCP connects.
        time.sleep(2 * delay())
        far = socket.create_connection(("127.0.0.1", port))
        in_background(forward, far, near, delay)
        forward(near, far, delay)

    listener = socket.create_server((PROXY_HOST, port))
    while True:
        in_background(join, listener.accept()[0])


def measure(delay):
    cluster = Cluster(peer_host=PROXY_HOST)
    for port in cluster.peer_ports:
        in_background(proxy, port, lambda: delay / 1e3)
    with cluster:
        leader = cluster.settle()
        log = cluster.folder / f"{leader}.log"
        epochs = log.read_text().count("leading")
        time.sleep(IDLE_SECONDS)
        alone = cluster.bench("--seconds=2", "--tasks=1")["acquire_ms"]["p50"]
        contended = cluster.bench("--seconds=2")["operations_per_second"]
        many = cluster.bench("--seconds=2", "--tasks=512", "--keys=32768")
        is_stable = cluster.leader() == leader and log.read_text().count("leading") == epochs
        began = time.perf_counter()
        cluster.kill(leader)
        await_grant(cluster, 0)
        failover = time.perf_counter() - began
    return [delay, alone, contended, many["operations_per_second"], "yes" if is_stable else "no", failover]


def run():
    head = ["each way, ms", "one task: an acquire, ms", "contended, operations a second", "512 tasks on many keys"]
    head += ["stable leader", "failover, s"]
    report.table("distance", head, [measure(delay) for delay in DELAYS])
