"""The time from the leader's crash or silence to the next grant, with default settings, beside etcd."""

import json
import random
import signal
import ssl
import statistics
import subprocess
import time
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from servers import PATIENCE, Servers

from . import callers, report
from .holders import LOCKS, Holders
from .others import Etcd
from .processes import program
from .ticketing import Cluster, InitCluster, Session, Single

FAULTS = 10

# A new request goes to a survivor this often, whether or not the earlier ones were answered.
REQUEST_SECONDS = 0.005
REQUEST_TIMEOUT = 0.25

# A leader that resumes sooner counts as a false alarm, which makes its followers more patient.
SILENT_SECONDS = 2

# Makes one request to a port. True if it was committed.
Request = Callable[[int, int], bool]

# Takes the survivors' ports before a fault. Its result waits for the next commit, and returns that moment.
Observer = Callable[[list[int]], Callable[[], float]]


def acquire(port: int, number: int) -> bool:
    session = Session(port)
    session.socket.settimeout(REQUEST_TIMEOUT)
    session.ask([number], wait=0, lease=1)
    return bool(session.answer() == b"A")


def put(port: int, _: int) -> bool:
    """One write, which is less than a lock of etcd needs."""
    body = json.dumps({"key": "a2V5", "value": "a2V5"}).encode()
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/v3/kv/put", body, timeout=REQUEST_TIMEOUT):
        return True


def first_commit(ports: list[int], request: Request) -> float:
    """Returns the moment at which a request first succeeded."""
    succeeded: list[float] = []

    def attempt(port: int) -> None:
        if request(port, random.getrandbits(48)):
            succeeded.append(time.perf_counter())

    until = time.monotonic() + PATIENCE
    with ThreadPoolExecutor(256) as threads:
        while not succeeded and time.monotonic() < until:
            for port in ports:
                threads.submit(attempt, port)
            time.sleep(REQUEST_SECONDS)
    return min(succeeded)


def polling(request: Request) -> Observer:
    return lambda ports: partial(first_commit, ports, request)


def connected(cluster: InitCluster, ports: list[int]) -> Callable[[], float]:
    """Connects in advance, as the libraries do. A TLS handshake for each request would starve the nodes."""
    tls = ssl.create_default_context(cafile=cluster.client_settings["TICKETING_CA"])
    token = Path(cluster.client_settings["TICKETING_AUTH_TOKEN_FILE"]).read_bytes().strip()
    sessions = {b"L127.0.0.1:%d\n" % port: Session(port, tls=tls, token=token) for port in ports}
    first = next(iter(sessions.values()))

    def first_grant() -> float:
        announcement = next(line for line in first.input if line in sessions)
        leader = sessions[announcement]
        # A follower may name the new leader before that one serves.
        if leader is not first:
            next(line for line in leader.input if line == announcement)
        leader.ask([random.getrandbits(48)], wait=0, lease=1)
        assert leader.answer() == b"A"
        return time.perf_counter()

    return first_grant


def outage(servers: Servers, observer: Observer, is_silent: bool) -> float:
    """Stops or kills the leader, and brings it back later. Returns the milliseconds without service."""
    # So that the fault meets any phase of the heartbeats.
    time.sleep(random.uniform(1, 2))
    leader = servers.leader()
    await_commit = observer([port for index, port in enumerate(servers.ports) if index != leader])
    began = time.perf_counter()
    servers.processes[leader].send_signal(signal.SIGSTOP if is_silent else signal.SIGKILL)
    ended = await_commit()
    if is_silent:
        time.sleep(max(0, began + SILENT_SECONDS - time.perf_counter()))
        servers.processes[leader].send_signal(signal.SIGCONT)
    else:
        servers.kill(leader)
        servers.start(leader)
    if isinstance(servers, Single):
        servers.settle()
    return 1e3 * (ended - began)


def crash_under_load(cluster: Cluster) -> list[float]:
    """Kills the leader under `bench`, whose lease is so long that a lost grant would show.

    Returns the milliseconds of the longest acquire, the failed operations and the keys left held.
    """
    leader = cluster.settle()
    addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
    command = [program("ticketing"), "bench", "--json", "--seconds=2", f"--addrs={addresses}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as bench:
        time.sleep(1)
        cluster.kill(leader)
        result = json.loads(bench.communicate(timeout=PATIENCE)[0])
    assert not result["violations"], result
    left = int(cluster.metric(cluster.leader(), "active_keys"))
    cluster.start(leader)
    return [result["longest_acquire_ms"], sum(result["failures"].values()), left]


def run() -> None:
    callers.commands()
    times = {}
    with Cluster(http=True) as cluster, InitCluster("--open-admin") as encrypted, Etcd(3) as etcd:
        cluster.settle()
        encrypted.settle()
        services: dict[str, tuple[Servers, Observer]] = {
            "Ticketing": (cluster, polling(acquire)),
            "Ticketing from `init`, with TLS": (encrypted, partial(connected, encrypted)),
            "etcd": (etcd, polling(put)),
        }

        def take_turns(is_silent: bool) -> list[tuple[float, ...]]:
            rounds = [[outage(*service, is_silent) for service in services.values()] for _ in range(FAULTS)]
            return list(zip(*rounds))

        with Holders(cluster) as holders:
            times["goes silent"] = take_turns(is_silent=True)
            lost = holders.release()
        times["crashes"] = take_turns(is_silent=False)
    medians = [[fault, *map(statistics.median, each)] for fault, each in times.items()]
    report.table("failover-short", ["median ms without service when the leader", *services], medians)
    rows = [
        [fault, service, min(measured), statistics.median(measured), max(measured)]
        for fault, each in times.items()
        for service, measured in zip(services, each)
    ]
    report.table("failover", ["the leader", "service", "best, ms", "median, ms", "worst, ms"], rows)
    report.table("failover-holders", ["", *lost], [[f"locks lost, of {LOCKS}", *lost.values()]])
    with Cluster() as cluster:
        longest, failures, left = zip(*(crash_under_load(cluster) for _ in range(FAULTS)))
    head = ["crashes", "longest acquire, ms", "failed operations", "keys left held"]
    report.table("failover-busy", head, [[FAULTS, max(longest), sum(failures), sum(left)]])
