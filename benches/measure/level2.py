"""The cost of protocol level 2, beside the last release that had only level 1."""

import contextlib
import json
import statistics
import struct
import subprocess
import time
from collections.abc import Callable

from . import report
from .processes import PATIENCE, figures, program
from .releases import released_binary
from .ticketing import FIXED_BYTES, KEYS_MAX, WINDOW, Cluster, Session

RELEASE = "5f3f836"
ROUNDS = 15
LABEL_BYTES = 64
RENEWED_LOCKS = 50_000
KILLS = 20
MIB = 2**20

CASES = {
    "32 keys, one connection": [],
    "32 keys, 64 connections": ["--connections=64"],
    "one task": ["--tasks=1"],
}

FIXED_BYTES.update({b"H": 1, b"g": 20, b"b": 9, b"k": 12})


class ReleasedCluster(Cluster):
    def command(self, index: int) -> list[str]:
        return [released_binary(RELEASE), *super().command(index)[1:]]


class ClaimingSession(Session):
    """A session at level 2. Key n has the claim n + 1, and a label of its own."""

    def __init__(self, port: int) -> None:
        super().__init__(port)
        self.socket.sendall(b"R" + bytes(8) + b"\0level2\n")
        assert self.answer() == b"H"

    def exchange(self, keys: range, frame: Callable[[int], bytes], expected: bytes) -> None:
        for first in range(0, len(keys), WINDOW):
            window = keys[first : first + WINDOW]
            self.socket.sendall(b"".join(map(frame, window)))
            assert all(self.answer() == expected for _ in window)

    def claim(self, keys: range) -> None:
        def frame(key: int) -> bytes:
            head = struct.pack(">cBBQH8xQI", b"a", 0, 250, key, 1, key + 1, 1)
            return b"%s%0*d %0*d\n" % (head, self.key_bytes, key, LABEL_BYTES, key)

        self.exchange(keys, frame, b"g")

    def renew(self, keys: range) -> None:
        """Renews keys that were the first to be granted, in order."""

        def frame(key: int) -> bytes:
            return b"%s%0*d\n" % (struct.pack(">cBQQ8xQ", b"r", 250, key, key + 1, key + 1), self.key_bytes, key)

        self.exchange(keys, frame, b"k")


def throughput() -> None:
    """Runs three pairings of client and server by turns, and reports the medians of their ratios."""
    label = f"--label-bytes={LABEL_BYTES}"
    with ReleasedCluster() as old, Cluster() as new:
        setups = [(old, released_binary(RELEASE), []), (new, released_binary(RELEASE), []), (new, program("ticketing"), [label])]

        def measure(setup: int, flags: list[str]) -> tuple[float, float]:
            cluster, client, more = setups[setup]
            address, before = cluster.address(), cluster.cpu_seconds()
            result = figures(client, "bench", "--json", "--seconds=1", f"--addrs={address}", *flags, *more)
            return result["operations_per_second"], (cluster.cpu_seconds() - before) / result["operations"]

        old.settle()
        new.settle()
        rows = []
        for case, flags in CASES.items():
            # Each setup goes first equally often.
            orders = ([(number + step) % 3 for step in range(3)] for number in range(ROUNDS))
            rounds = [{setup: measure(setup, flags) for setup in order} for order in orders]
            columns = [(setup, what) for setup in (1, 2) for what in (0, 1)]
            ratios = (statistics.median(one[setup][what] / one[0][what] for one in rounds) for setup, what in columns)
            rows.append([case, *ratios])
    head = [f"relative to {RELEASE}", "level 1: rate", "server CPU", "claims and labels: rate", "server CPU"]
    report.table("level2-throughput", head, rows)


def full_table() -> list[list[object]]:
    """Fills a table in each release, and measures memory before and after a snapshot."""

    def resident(cluster: Cluster, leader: int) -> list[float]:
        return [cluster.memory(node, "RssAnon") / MIB for node in (leader, (leader + 1) % 3)]

    def after_snapshot(cluster: Cluster, leader: int) -> list[float]:
        while not all(cluster.metric(node, "snapshot_index") for node in cluster.indexes):
            figures(released_binary(RELEASE), "bench", "--json", "--seconds=1", f"--addrs={cluster.address()}")
        return resident(cluster, leader)

    with ReleasedCluster() as old:
        leader = old.settle()
        Session(old.ports[leader]).hold(range(KEYS_MAX))
        old.await_all("active_keys", KEYS_MAX)
        before = resident(old, leader) + after_snapshot(old, leader)
    with Cluster() as new:
        leader = new.settle()
        ClaimingSession(new.ports[leader]).claim(range(KEYS_MAX))
        new.await_all("active_keys", KEYS_MAX)
        after = resident(new, leader) + after_snapshot(new, leader)
    names = ["leader", "follower", "leader, after load and a snapshot", "follower, after load and a snapshot"]
    return [[name, old_mib, new_mib, new_mib - old_mib] for name, old_mib, new_mib in zip(names, before, after)]


def renewal_cpu() -> list[list[object]]:
    """Acquires keys and renews them in the same windows, on five new clusters."""
    keys = range(RENEWED_LOCKS)
    acquires: list[float] = []
    renewals: list[float] = []
    for _ in range(5):
        with Cluster() as cluster:
            session = ClaimingSession(cluster.ports[cluster.settle()])
            for step, costs in [(session.claim, acquires), (session.renew, renewals)]:
                before = cluster.cpu_seconds()
                step(keys)
                costs.append(1e6 * (cluster.cpu_seconds() - before) / len(keys))
    return [
        ["CPU of all servers for an acquire, µs", statistics.median(acquires)],
        ["CPU of all servers for a renewal, µs", statistics.median(renewals)],
    ]


def start_bench(stack: contextlib.ExitStack, cluster: Cluster, *flags: str) -> "subprocess.Popen[bytes]":
    addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
    command = [program("ticketing"), "bench", "--json", f"--addrs={addresses}", *flags]
    bench = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
    stack.callback(bench.kill)
    return bench


def renewed_memory() -> list[list[object]]:
    """Has the Rust client renew many locks every 3 s, and samples the leader's memory each second."""
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        leader = cluster.settle()
        flags = ["--renew", f"--keys={RENEWED_LOCKS}", "--lease=9", f"--label-bytes={LABEL_BYTES}"]
        bench = start_bench(stack, cluster, *flags, "--seconds=125")
        cluster.await_all("active_keys", RENEWED_LOCKS)
        samples = []
        for _ in range(120):
            time.sleep(1)
            samples.append(cluster.memory(leader, "RssAnon") / MIB)
        result = json.loads(bench.communicate(timeout=PATIENCE)[0])
    peaks = " / ".join(report.cell(max(samples[first : first + 30])) for first in range(0, 120, 30))
    return [
        [f"{RENEWED_LOCKS:,} locks renewed every 3 s: renewals a second", result["renewals_per_second"]],
        ["locks lost", result["lost"]],
        ["peak memory of the leader in each 30 s, MiB", peaks],
    ]


def busy_failover() -> list[list[object]]:
    """Kills the leader under `bench`, whose lease is so long that a lost grant would show."""
    longest, left, failures = [], 0, 0
    with Cluster() as cluster, contextlib.ExitStack() as stack:
        for _ in range(KILLS):
            leader = cluster.settle()
            bench = start_bench(stack, cluster, "--seconds=2")
            time.sleep(1)
            cluster.kill(leader)
            result = json.loads(bench.communicate(timeout=PATIENCE)[0])
            longest.append(result["longest_acquire_ms"])
            failures += sum(result["failures"].values())
            left += int(cluster.metric(cluster.leader(), "active_keys"))
            cluster.start(leader)
    return [
        [f"{KILLS} leader kills under `ticketing bench`: keys left held", left],
        ["failed operations", failures],
        ["longest acquire of a kill, median, ms", statistics.median(longest)],
        ["longest acquire of all, ms", max(longest)],
    ]


def run() -> None:
    throughput()
    head = ["resident memory with a full table, MiB", RELEASE, "with claims and labels", "difference"]
    report.table("level2-memory", head, full_table())
    report.table("level2-renewal", ["", "measured"], renewal_cpu() + renewed_memory())
    report.table("level2-failover", ["", "measured"], busy_failover())
