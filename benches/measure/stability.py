"""Needless elections under hard conditions."""

import contextlib
import random
import subprocess
import time
from collections.abc import Iterator

from . import report
from .distance import PROXY_HOST, in_background, proxy
from .processes import program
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


def elections(condition: str) -> int:
    """Returns how far the term rose."""
    cluster = Cluster(peer_host=PROXY_HOST if condition == "far" else "127.0.0.1")
    for port in cluster.peer_ports if condition == "far" else []:
        in_background(proxy, port, lambda: random.uniform(0.04, 0.08))
    with cluster:
        cluster.settle()
        before = term(cluster)
        disturbances = {
            "busy": [["sh", "-c", "while :; do :; done"]] * BUSY_LOOPS,
            "slow": [[*SLOW_SYNCS, f"--attach={process.pid}"] for process in cluster.processes.values()],
        }
        addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)
        load = ["bench", "--json", "--tasks=4", f"--seconds={PHASE_SECONDS}", f"--addrs={addresses}"]
        with running(disturbances.get(condition, [])) as processes:
            for _ in range(SECONDS // (2 * PHASE_SECONDS)):
                with running([[str(program("ticketing")), *load]]):
                    time.sleep(2 * PHASE_SECONDS)
            assert all(process.poll() is None for process in processes), "a disturbance ended early"
        return term(cluster) - before


def run() -> None:
    conditions = {"busy": "beside eight busy loops", "far": "40 to 80 ms each way", "slow": "syncs of 250 ms"}
    report.show(["", f"elections in {SECONDS} s"], [[text, elections(condition)] for condition, text in conditions.items()])
