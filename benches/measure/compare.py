"""One workload against all services by turns, so that a busy minute of the machine meets all of them."""

import collections
import contextlib
import statistics

from . import probes, report
from .floor import Floor
from .others import Etcd, Redis, ZooKeeper
from .processes import figures, program
from .ticketing import Cluster, Single

ROUNDS = 3

# Runs before the first round. Java compiles its code during them.
WARM_UPS = {ZooKeeper: 20}

# Connections, tasks, and whether the tasks share their keys.
CONTENDED, ALONE = "contended", "one task"
CASES = {
    CONTENDED: (1, 64, "shared"),
    "uncontended": (1, 64, "own"),
    "contended, 64 connections": (64, 64, "shared"),
    "uncontended, 64 connections": (64, 64, "own"),
    ALONE: (1, 1, "own"),
}

CLUSTER, SINGLE = "Ticketing, 3 nodes", "Ticketing, single mode"
DURABLE, VOLATILE = "Redis, 1 node, appendfsync always", "Redis, 1 node, no persistence"
ETCD, ZOOKEEPER = "etcd, 3 nodes", "ZooKeeper, 3 nodes"
FLOOR = "the floor, 3 nodes"


def measure(servers, case):
    """Returns the figures of the faster way to use a service. The ways differ only in how they wait."""
    results = []
    for client in servers.clients if "shared" in CASES[case] else servers.clients[:1]:
        address, before = servers.address(), servers.cpu_seconds()
        result = figures(program("load"), client, address, *CASES[case])
        cpu = 1e6 * (servers.cpu_seconds() - before) / result["operations"]
        results.append({**result, "rate": result["operations"] / result["seconds"], "cpu": cpu})
    return max(results, key=lambda result: result["rate"])


def run():
    program("load")
    program("floor")
    services = {
        CLUSTER: Cluster(),
        ETCD: Etcd(3),
        ZOOKEEPER: ZooKeeper(3),
        DURABLE: Redis("--appendonly", "yes", "--appendfsync", "always"),
        FLOOR: Floor(),
        SINGLE: Single(),
        VOLATILE: Redis(),
    }
    results, machine = collections.defaultdict(list), []
    with contextlib.ExitStack() as stack:
        for servers in services.values():
            stack.enter_context(servers)
            for _ in range(WARM_UPS.get(type(servers), 1)):
                measure(servers, CONTENDED)
        for number in range(1, ROUNDS + 1):
            for case in CASES:
                for name, servers in services.items():
                    results[name, case].append(measure(servers, case))
            machine.append([number, probes.sync(), probes.three_syncs(), probes.round_trip()])
    report.table("probes", ["round", "write and fdatasync, µs", "three at once, µs", "loopback round trip, µs"], machine)
    write(list(services), lambda name, case, what: float(statistics.median(r[what] for r in results[name, case])))


def write(names, median):
    def rows(what, names=names, cases=CASES):
        return [[name, *(median(name, case, what) for case in cases)] for name in names]

    def ratios(ours, other):
        return [f"{ours} / {other}", *(median(ours, case, "rate") / median(other, case, "rate") for case in CASES)]

    short = [CONTENDED, "contended, 64 connections", ALONE]
    pairs = [(CLUSTER, ETCD), (CLUSTER, ZOOKEEPER), (CLUSTER, DURABLE), (CLUSTER, FLOOR), (SINGLE, VOLATILE)]
    report.table("short", ["locks a second", *short], rows("rate", names[:4], short))
    report.table("rates", ["operations a second", *CASES], rows("rate"))
    report.table("ratios", ["ratio", *CASES], [ratios(*pair) for pair in pairs])
    report.table("cpu", ["CPU of all servers for an operation, µs", *CASES], rows("cpu"))
    columns = [(case, what) for case in (ALONE, CONTENDED) for what in ("p50", "p99")]
    latencies = [[name, *(median(name, *column) for column in columns)] for name in names]
    report.table("latency", ["an acquire, µs", *map(", ".join, columns)], latencies)

    def draw(all_axes):
        for axes, case in zip(all_axes, short):
            rates = [median(name, case, "rate") for name in names]
            colours = ["tab:blue" if name in (CLUSTER, SINGLE) else "tab:gray" for name in names]
            axes.bar_label(axes.barh(names, rates, color=colours), list(map(report.cell, rates)), padding=2)
            axes.set(title=case, xlabel="operations a second", xticks=[], xlim=(0, 1.3 * max(rates)))
        all_axes[0].invert_yaxis()

    report.plot("compare", 1, len(short), draw, sharey=True)
