"""One workload against all services by turns, so that a busy minute of the machine meets all of them."""

import collections
import contextlib
import statistics

from . import report
from .others import Etcd, Redis, ZooKeeper
from .processes import cpu_seconds, figures, program
from .ticketing import Cluster, Single

ROUNDS = 7

# Runs before the first round. Java compiles its code during them.
WARM_UPS = {ZooKeeper: 30}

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

# The same cluster over HTTP, by the place of the callers' node behind the leader. Each task needs a connection.
OVER_HTTP = {"over HTTP, to the leader": 0, "over HTTP, to a follower": 1}
HTTP_CASES = [case for case, (connections, _, _) in CASES.items() if connections > 1]


def drive(servers, client, address, case):
    before = cpu_seconds(servers)
    result = figures(program("load"), client, address, *CASES[case])
    cpu = 1e6 * (cpu_seconds(servers) - before) / result["operations"]
    return {**result, "rate": result["operations"] / result["seconds"], "cpu": cpu}


def measure(servers, case):
    """Returns the figures of the faster way to use a service. The ways differ only in how they wait."""
    clients = servers.clients if "shared" in CASES[case] else servers.clients[:1]
    return max((drive(servers, client, servers.address(), case) for client in clients), key=lambda result: result["rate"])


def measure_http(cluster, place, case):
    return drive(cluster, "ticketing-http", f"127.0.0.1:{cluster.http_ports[(cluster.leader() + place) % 3]}", case)


def run():
    program("load")
    services = {
        CLUSTER: Cluster(http=True),
        ETCD: Etcd(3),
        ZOOKEEPER: ZooKeeper(3),
        DURABLE: Redis("--appendonly", "yes", "--appendfsync", "always"),
        SINGLE: Single(),
        VOLATILE: Redis(),
    }
    results = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        for servers in services.values():
            stack.enter_context(servers)
            for _ in range(WARM_UPS.get(type(servers), 1)):
                measure(servers, CONTENDED)
        for _ in range(ROUNDS):
            for case in CASES:
                for name, place in OVER_HTTP.items() if case in HTTP_CASES else []:
                    results[name, case].append(measure_http(services[CLUSTER], place, case))
                for name, servers in services.items():
                    results[name, case].append(measure(servers, case))

    def median(name, case, what):
        runs = results[name, case]
        return float(statistics.median(result[what] for result in runs)) if runs else ""

    write(list(services), median)


def write(names, median):
    def rates(names, cases):
        return [[name, *(median(name, case, "rate") for case in cases)] for name in names]

    short = [CONTENDED, "contended, 64 connections", ALONE]
    report.table("short", ["locks a second", *short], rates(names[:4], short))
    report.table("rates", ["operations a second", *CASES], rates([CLUSTER, *OVER_HTTP, *names[1:]], CASES))
    columns = [(ALONE, "p50"), (ALONE, "p99"), (CONTENDED, "p50"), (CONTENDED, "p99"), (CONTENDED, "cpu")]
    latencies = [[name, *(median(name, *column) for column in columns)] for name in names]
    report.table("latency", ["µs", "one task: p50", "p99", "contended: p50", "p99", "CPU"], latencies)

    def draw(all_axes):
        for axes, case in zip(all_axes, short):
            rates = [median(name, case, "rate") for name in names]
            colours = ["tab:blue" if name in (CLUSTER, SINGLE) else "tab:gray" for name in names]
            axes.bar_label(axes.barh(names, rates, color=colours), list(map(report.cell, rates)), padding=2)
            axes.set(title=case, xlabel="operations a second", xticks=[], xlim=(0, 1.3 * max(rates)))
        all_axes[0].invert_yaxis()

    report.plot("compare", 1, len(short), draw, sharey=True)
