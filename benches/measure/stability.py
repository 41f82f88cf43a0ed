"""Needless elections under hard conditions, beside the previous release. Both clusters run at the same time."""

import contextlib
import random
import subprocess
import time
from collections.abc import Iterator

from . import report
from .distance import PROXY_HOST, in_background, proxy
from .previous import RELEASE, PreviousCluster
from .ticketing import Cluster

SECONDS = 300
BUSY_LOOPS = 8

# Load and idleness take turns, because entries hide a late heartbeat.
PHASE_SECONDS = 5

SLOW_SYNCS = ["strace", "-f", "-qq", "-o/dev/null", "-etrace=fdatasync", "-einject=fdatasync:delay_exit=250ms"]


@contextlib.contextmanager
def running(commands: list[list[str]]) -> Iterator[list[subprocess.Popen[bytes]]]:
    processes = [subprocess.Popen(command, stdout=subprocess.DEVNULL) for command in commands]
    try:
        yield processes
    finally:
        for process in processes:
            process.terminate()
            process.wait()


def term(cluster: Cluster) -> int:
    return int(max(cluster.metric(index, "term") for index in cluster.processes))


def elections(condition: str) -> list[int]:
    """Returns how far the term of each cluster rose."""
    peer_host = PROXY_HOST if condition == "far" else "127.0.0.1"
    clusters = [Cluster(peer_host=peer_host), PreviousCluster(peer_host=peer_host)]
    for port in [port for cluster in clusters for port in cluster.peer_ports] if condition == "far" else []:
        in_background(proxy, port, lambda: random.uniform(0.04, 0.08))
    with clusters[0], clusters[1]:
        for cluster in clusters:
            cluster.settle()
        before = [term(cluster) for cluster in clusters]
        pids = [process.pid for cluster in clusters for process in cluster.processes.values()]
        disturbances = {
            "busy": [["sh", "-c", "while :; do :; done"]] * BUSY_LOOPS,
            "slow": [[*SLOW_SYNCS, f"--attach={pid}"] for pid in pids],
        }
        load = ["bench", "--json", "--tasks=4", f"--seconds={PHASE_SECONDS}"]
        addresses = [",".join(f"127.0.0.1:{port}" for port in cluster.ports) for cluster in clusters]
        benches = [[cluster.command(0)[0], *load, f"--addrs={one}"] for cluster, one in zip(clusters, addresses)]
        with running(disturbances.get(condition, [])) as processes:
            for _ in range(SECONDS // (2 * PHASE_SECONDS)):
                with running(benches):
                    time.sleep(2 * PHASE_SECONDS)
            assert all(process.poll() is None for process in processes), "a disturbance ended early"
        return [term(cluster) - first for cluster, first in zip(clusters, before)]


def run() -> None:
    conditions = {"busy": "beside eight busy loops", "far": "40 to 80 ms each way", "slow": "syncs of 250 ms"}
    rows = [[text, *elections(condition)] for condition, text in conditions.items()]
    report.table("stability", ["elections in five minutes", "Ticketing", RELEASE], rows)
