"""The time from `kill -9` of the leader to the next grant, with default settings."""

import statistics
import time

from . import report
from .ticketing import Cluster, await_grant

KILLS = 50


def run():
    times = []
    with Cluster() as cluster:
        for kill in range(KILLS):
            leader = cluster.settle()
            cluster.bench("--operations=1000")
            began = time.perf_counter()
            cluster.kill(leader)
            await_grant(cluster, kill)
            times.append(1e3 * (time.perf_counter() - began))
            cluster.start(leader)
    times.sort()
    row = [KILLS, times[0], statistics.median(times), times[KILLS * 9 // 10 - 1], times[-1]]
    report.table("failover", ["kills", "best, ms", "median, ms", "p90, ms", "worst, ms"], [row])
