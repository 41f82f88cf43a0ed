"""The time from the end of an outage to the next grant beside etcd, and the outages that renewed leases survive.

RELEASED_BINARY may name an older server, which gets a column of its own.
"""

import contextlib
import ctypes
import math
import os
import random
import statistics
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from servers import PATIENCE, Servers, await_that

from . import report
from .failover import Request, acquire, first_commit, put
from .others import Etcd, etcd
from .processes import program
from .ticketing import Cluster, ClusterOf

ROUNDS = 5
OUTAGE_SECONDS = [0.7, 1.4, 2.5, 9]

# Light traffic, so that an outage catches entries in flight.
TRAFFIC_SECONDS = 0.1

LEASE_SECONDS = [5, 10, 30]
HOLDERS = 16

# What the manual promises for the return of service.
RECOVERY_SECONDS = 0.5

CLONE_NEWNET = 0x40000000

# Plays an outage of so many seconds. Yields the ports of the servers that run after it.
Outage = Callable[[Servers, float], contextlib.AbstractContextManager[list[int]]]


def enter_own_network() -> None:
    """Gives this thread, and what it starts, a loopback of its own. No firewall rule then outlives it."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "a network namespace needs root")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextlib.contextmanager
def dropping(servers: Servers) -> Iterator[None]:
    """Drops all packets between the servers. On arrival, because a sender would notice and not back off."""
    ports = ", ".join(map(str, servers.peer_ports))
    rules = f"type filter hook input priority 0; tcp dport {{ {ports} }} drop; tcp sport {{ {ports} }} drop;"
    subprocess.run(["nft", f"table ip outage {{ chain input {{ {rules} }}; }}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["nft", "delete table ip outage"], check=True)


@contextlib.contextmanager
def dropped_packets(servers: Servers, seconds: float) -> Iterator[list[int]]:
    with dropping(servers):
        time.sleep(seconds)
    yield servers.ports


@contextlib.contextmanager
def paused_follower(servers: Servers, seconds: float) -> Iterator[list[int]]:
    leader = servers.leader()
    away, paused = (index for index in servers.indexes if index != leader)
    servers.kill(away)
    servers.pause(paused)
    time.sleep(seconds)
    servers.resume(paused)
    yield [servers.ports[leader], servers.ports[paused]]
    servers.start(away)


OUTAGES: dict[str, Outage] = {
    "all packets between the nodes are dropped": dropped_packets,
    "one node is away, and the other follower is paused": paused_follower,
}


@contextlib.contextmanager
def traffic(port: int, request: Request) -> Iterator[None]:
    stop = threading.Event()

    def send() -> None:
        while not stop.wait(TRAFFIC_SECONDS):
            with contextlib.suppress(OSError):
                request(port, random.getrandbits(48))

    with ThreadPoolExecutor(1) as thread:
        sent = thread.submit(send)
        try:
            yield
        finally:
            stop.set()
        sent.result()


def recovery(servers: Servers, request: Request, outage: Outage, seconds: float) -> float:
    """Returns the seconds from the end of one outage to the next commit."""
    leader = servers.settle() if isinstance(servers, Cluster) else servers.leader()
    with traffic(servers.ports[leader], request):
        # So that the outage meets any phase of the heartbeats.
        time.sleep(random.uniform(1.5, 2))
        with outage(servers, seconds) as ports:
            ended = time.perf_counter()
            return first_commit(ports, request) - ended


def recoveries(new_servers: Callable[[], Servers], request: Request) -> list[str]:
    """Returns the median and the worst time of one service, for each outage and length."""
    enter_own_network()
    with new_servers() as servers:
        cases = [(outage, seconds) for outage in OUTAGES.values() for seconds in OUTAGE_SECONDS]
        rounds = [[recovery(servers, request, *case) for case in cases] for _ in range(ROUNDS)]
    return [f"{statistics.median(times):.2f} ({max(times):.2f})" for times in zip(*rounds, strict=True)]


@contextlib.contextmanager
def holding(cluster: Cluster, lease: int) -> Iterator[dict[subprocess.Popen[bytes], Path]]:
    """Runs `lock` on new keys, spread over one period of renewal. Each command ends with its input.

    Yields each `lock` with its command's folder in /proc, because `lock` outlives the command while it tries to release.
    """
    lock = [str(program("ticketing")), "lock", f"--lease={lease}", f"--addrs={','.join(cluster.addresses)}"]
    with contextlib.ExitStack() as stack:
        holders = []
        for _ in range(HOLDERS):
            command = [*lock, str(random.getrandbits(48)), "--", "sh", "-c", "echo $$; exec cat"]
            holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            holders.append(stack.enter_context(holder))
            time.sleep(lease / 3 / HOLDERS)
        yield {holder: Path(f"/proc/{int(holder.stdout.readline())}") for holder in holders if holder.stdout}


def survival(lease: int) -> list[object]:
    """Finds when a lasting outage stops the first holder, and then tries the outage that all should survive."""
    enter_own_network()
    with Cluster() as cluster:
        cluster.settle()
        with holding(cluster, lease) as holders, dropping(cluster):
            began = time.perf_counter()
            await_that("a holder stops", lambda: not all(command.exists() for command in holders.values()), pause=0.01)
            stopped = time.perf_counter() - began
        # A holder between two of these may be stopped one step earlier.
        seconds = math.floor(2 * (stopped - lease / 3 / HOLDERS - RECOVERY_SECONDS)) / 2
        cluster.settle()
        with holding(cluster, lease) as holders, dropped_packets(cluster, seconds):
            time.sleep(lease)
            for holder in holders:
                holder.communicate(timeout=PATIENCE)
            return [lease, stopped, seconds, sum(holder.returncode != 0 for holder in holders)]


def run() -> None:
    # These may download, which the namespaces cannot.
    program("ticketing")
    etcd()
    services: dict[str, tuple[Callable[[], Servers], Request]] = {"Ticketing": (Cluster, acquire)}
    if "RELEASED_BINARY" in os.environ:
        services["the older release"] = (lambda: ClusterOf(Path(os.environ["RELEASED_BINARY"]).resolve()), acquire)
    services["etcd"] = (lambda: Etcd(3), put)
    # One at a time, because the requests to a service that recovers slowly would delay the others.
    with ThreadPoolExecutor(1) as threads:
        columns = list(threads.map(lambda service: recoveries(*service), services.values()))
    cases = [(name, f"{seconds} s") for name in OUTAGES for seconds in OUTAGE_SECONDS]
    rows = [[*case, *cells] for case, *cells in zip(cases, *columns, strict=True)]
    report.table("outage", ["seconds to the next grant: median (worst)", "lasting", *services], rows)
    with ThreadPoolExecutor(len(LEASE_SECONDS)) as threads:
        rows = list(threads.map(survival, LEASE_SECONDS))
    head = ["lease, s", "a lasting outage stops the first holder after, s", "a shorter outage, s", f"locks lost in it, of {HOLDERS}"]
    report.table("outage-leases", head, rows)
