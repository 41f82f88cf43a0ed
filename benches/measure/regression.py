"""Throughput beside the previous release. Each server is driven by its own `ticketing bench`."""

import statistics

from . import report
from .floor import CASES
from .previous import RELEASE, PreviousCluster
from .processes import figures
from .ticketing import Cluster

# Two clusters of one build differ by several percent, so the rounds are spread over several pairs.
CLUSTERS = 5
ROUNDS = 4


def rate(cluster: Cluster, flags: list[str]) -> float:
    result = figures(cluster.command(0)[0], "bench", "--json", "--seconds=1", f"--addrs={cluster.address()}", *flags)
    assert not result["violations"] and not result["failures"], result
    return float(result["operations_per_second"])


def run() -> None:
    ratios: dict[str, list[float]] = {case: [] for case in CASES}
    for _ in range(CLUSTERS):
        with Cluster() as current, PreviousCluster() as previous:
            current.settle()
            previous.settle()
            for case, flags in CASES.items():
                ratios[case] += [rate(current, flags) / rate(previous, flags) for _ in range(ROUNDS)]
    report.table("regression", ["", *CASES], [[f"rate relative to {RELEASE}", *map(statistics.median, ratios.values())]])
