"""The cost of the workload of `ticketing bench` while one thing grows, and the time of a restart."""

import json
import statistics
import subprocess
import time

from servers import PATIENCE, await_that

from . import report
from .processes import program
from .ticketing import HIGH_LIMITS, KEYS_MAX, Cluster, Session, await_grant

REPEATS = 3
RENEWED_LOCKS = 50_000


def cost(cluster, *flags, operations=10_000):
    """Returns the medians of operations a second, and of the servers' microseconds for one."""
    results = [cluster.bench(f"--operations={operations}", *flags) for _ in range(REPEATS)]
    rate, cpu = (statistics.median(result[what] for result in results) for what in ("operations_per_second", "cpu"))
    connecting = cluster.bench("--operations=1", *flags)["cpu"]
    return rate, cpu - connecting / operations


def beside(counts, add):
    """Yields the cost at each count. `add` gets the cluster, its leader and the new numbers, and returns sessions."""
    sessions = []
    with Cluster(*HIGH_LIMITS) as cluster:
        leader = cluster.settle()
        for before, count in zip([0, *counts], counts):
            sessions += add(cluster, leader, range(before, count))
            yield count, *cost(cluster)


def add_keys(cluster, leader, numbers):
    Session(cluster.ports[leader]).hold(numbers)
    return []


def add_connections(cluster, leader, numbers):
    return [Session(cluster.ports[leader]).probe() for _ in numbers]


def add_waiters(cluster, leader, numbers):
    session = Session(cluster.ports[leader])
    session.hold(numbers)
    session.ask(numbers)
    await_that("all wait", lambda: cluster.metric(leader, "waiters") == numbers.stop)
    return [session]


def with_flags(counts, flags, **options):
    with Cluster(*HIGH_LIMITS) as cluster:
        cluster.settle()
        for count in counts:
            yield count, *cost(cluster, *flags.format(count).split(), **options)


def with_nodes():
    for count in (1, 3, 5, 7):
        with Cluster(count=count) as cluster:
            cluster.settle()
            yield count, *cost(cluster)


def restart(keys, entries):
    """Returns the entries behind the snapshot, its bytes, and the milliseconds from a start of all to a grant."""
    with Cluster(*([] if entries else ["--snapshot-entries=100"])) as cluster:
        leader = cluster.settle()
        Session(cluster.ports[leader]).hold(range(keys))
        until = entries or cluster.metric(leader, "log_last_index")
        while cluster.metric(leader, "log_last_index" if entries else "snapshot_index") < until:
            cluster.bench("--operations=2000", "--tasks=8")
        names = ("log_last_index", "snapshot_index", "snapshot_size_bytes")
        last, snapshot, size = (int(cluster.metric(leader, name)) for name in names)
        times = []
        for repeat in range(REPEATS):
            cluster.settle()
            cluster.kill(*cluster.indexes)
            began = time.perf_counter()
            cluster.start(*cluster.indexes)
            await_grant(cluster, KEYS_MAX + repeat)
            times.append(1e3 * (time.perf_counter() - began))
        return [keys, last - snapshot, size, statistics.median(times)]


def expiry():
    """Measures one task's acquires while the leases of a full table end."""
    with Cluster() as cluster:
        leader = cluster.settle()
        began = time.perf_counter()
        Session(cluster.ports[leader]).hold(range(KEYS_MAX), lease=2)
        seconds = time.perf_counter() - began
        acquire = cluster.bench("--tasks=1", "--seconds=3")["acquire_ms"]
        row = [int(cluster.metric(leader, "leases_expired_total")), seconds, acquire["p50"], acquire["p99"], acquire["max"]]
    report.table("expiry", ["leases that ended", "within seconds", "an acquire meanwhile: p50, ms", "p99", "worst"], [row])


def renewal():
    """Has one client renew many locks every 3 s, for longer than their lease."""
    with Cluster() as cluster:
        cluster.settle()
        flags = ["--renew", f"--keys={RENEWED_LOCKS}", "--tasks=512", "--lease=9", "--seconds=12"]
        command = [program("ticketing"), "bench", "--json", f"--addrs={cluster.address()}", *flags]
        # It exits with an error if a lock was lost, and the table must show that.
        result = json.loads(subprocess.run(command, stdout=subprocess.PIPE, timeout=PATIENCE, check=False).stdout)
    report.table("renewal", ["locks", "renewals a second", "locks lost"], [[RENEWED_LOCKS, result["renewals_per_second"], result["lost"]]])


def run():
    curves = {
        "held keys": list(beside([1, 256, 4096, KEYS_MAX], add_keys)),
        "waiters, each for its key": list(beside([1, 1024, 16_384], add_waiters)),
        "tasks in the queue of one key": list(with_flags([2, 64, 2048], "--keys=1 --connections=4 --tasks={}", operations=2048)),
        "idle connections": list(beside([1, 1024, 8190], add_connections)),
        "busy connections, a task each": list(with_flags([16, 128, 1024], "--keys=4096 --tasks={0} --connections={0}", operations=30_000)),
        "nodes": list(with_nodes()),
    }
    rows = [[name, *point] for name, points in curves.items() for point in points]
    report.show(["what grows", "to", "operations a second", "CPU of all nodes for one, µs"], rows)
    restarts = [restart(*case) for case in [(1, 0), (KEYS_MAX, 0), (KEYS_MAX, 15_000)]]
    report.table("restart", ["held keys", "entries to replay", "snapshot, bytes", "start to first grant, ms"], restarts)
    expiry()
    renewal()

    def curve(axes, points, **labels):
        axes.plot(*zip(*points), marker="o")
        for x, y in points:
            axes.annotate(report.cell(y), (x, y), xytext=(0, 6), textcoords="offset points", ha="center")
        axes.margins(x=0.1)
        axes.set(ylim=(0, 1.3 * max(y for _, y in points)), **labels)

    def draw(all_axes):
        for axes, (name, points) in zip(all_axes, curves.items()):
            scale = "linear" if name == "nodes" else "log"
            curve(axes, [(count, cpu) for count, _, cpu in points], xlabel=name, xscale=scale, ylabel="CPU for an operation, µs")

    report.plot("growth", 2, 3, draw)
