"""The cost of the history: throughput with it relative to without, and the memory that it takes."""

import statistics

from . import paired, report
from .ticketing import Cluster

CASES = {"32 keys": 32, "a million keys": 1_000_000}

# One for each of a million keys. A run fills the history several times over, so it includes compactions.
OPERATIONS = 1_000_000

MIB = 2**20


def rate(cluster: Cluster, keys: int) -> float:
    result = cluster.bench(f"--operations={OPERATIONS}", f"--keys={keys}")
    assert not result["violations"] and not result["failures"], result
    return float(result["operations_per_second"])


def resident(cluster: Cluster) -> float:
    return float(statistics.mean(cluster.memory(node, "RssAnon") for node in cluster.processes)) / MIB


def run() -> None:
    ratios: dict[str, list[float]] = {case: [] for case in CASES}
    extra: dict[str, list[float]] = {case: [] for case in CASES}
    for block in range(paired.BLOCKS):
        with Cluster() as on, Cluster("--history=off") as off:
            on.settle()
            off.settle()
            for case, keys in CASES.items():
                rates = {cluster: rate(cluster, keys) for cluster in ((on, off) if block % 2 else (off, on))}
                ratios[case].append(rates[on] / rates[off])
                extra[case].append(resident(on) - resident(off))
    rows = [
        ["rate with the history, relative to without", *map(paired.summary, ratios.values())],
        ["its resident memory on a node, MiB", *map(statistics.median, extra.values())],
    ]
    report.table("history", ["", *CASES], rows)
