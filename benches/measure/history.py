"""The cost of the history: throughput with it relative to without, and the memory that it takes."""

import statistics

from . import paired, report
from .ticketing import Cluster

# Each run of `ticketing bench` has keys of its own, so with one for each operation none is used twice.
CASES = {"32 keys": 32, "ever new keys": paired.OPERATIONS}

# Enough to fill the history, so that each further key pushes out another.
FILLING_KEYS = 200_000

MIB = 2**20


def use_keys(cluster: Cluster, keys: int) -> None:
    result = cluster.bench(f"--operations={keys}", f"--keys={keys}", "--tasks=1024")
    assert not result["violations"] and not result["failures"], result


def resident(cluster: Cluster) -> float:
    return float(statistics.mean(cluster.memory(node, "RssAnon") for node in cluster.processes)) / MIB


def memory_for_a_million_keys() -> float:
    with Cluster() as on, Cluster("--history=off") as off:
        for cluster in on, off:
            cluster.settle()
            for _ in range(1_000_000 // FILLING_KEYS):
                use_keys(cluster, FILLING_KEYS)
        return resident(on) - resident(off)


def run() -> None:
    ratios: dict[str, list[float]] = {case: [] for case in CASES}
    for _ in range(paired.BLOCKS):
        with Cluster() as on, Cluster("--history=off") as off:
            on.settle()
            off.settle()
            use_keys(on, FILLING_KEYS)
            for case, keys in CASES.items():
                ratios[case].append(paired.relative_rate(on, off, f"--keys={keys}"))
    rows: list[list[object]] = [[f"relative rate with {case}", paired.summary(ratios[case])] for case in CASES]
    rows.append(["more memory on a node after a million keys, MiB", memory_for_a_million_keys()])
    report.table("history", ["", "with the history, against without"], rows)
