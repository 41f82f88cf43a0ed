"""Three nodes beside the baseline (benches/baseline), which does the same syncs and round trips and nothing else."""

import socket
import statistics
import subprocess
from pathlib import Path

from servers import TARGET, Servers

from . import report
from .processes import cpu_seconds, figures, program
from .ticketing import Cluster

ROUNDS = 10

CASES = {
    "32 keys, one connection": [],
    "32 keys, 64 connections": ["--connections=64"],
    "one key": ["--keys=1"],
    "one task": ["--keys=1", "--tasks=1"],
}


class Baseline(Servers):
    clients = ("ticketing",)

    def __init__(self) -> None:
        super().__init__(3)

    def command(self, index: int) -> list[str]:
        role, ports = ("follower", [self.ports[index]]) if index else ("leader", self.ports)
        return [str(program("baseline")), role, f"{index}.records", *map(str, ports)]

    def leads(self, index: int) -> bool:
        if index:
            return False
        with socket.create_connection(("127.0.0.1", self.ports[0]), timeout=5) as stream:
            return bool(stream.recv(1))


def measure(servers: Servers, flags: list[str]) -> tuple[float, float]:
    """Returns the operations a second, and the servers' microseconds of CPU for each."""
    address, before = servers.address(), cpu_seconds(servers)
    result = figures(program("ticketing"), "bench", "--json", "--seconds=1", f"--addrs={address}", *flags)
    assert not result["violations"] and not result["failures"], result
    return result["operations_per_second"], 1e6 * (cpu_seconds(servers) - before) / result["operations"]


def compare(environment: dict[str, str]) -> list[list[float]]:
    """Returns the median ratios of rate and CPU for each case. All servers get the environment."""
    cluster, baseline = Cluster(), Baseline()
    cluster.environment = baseline.environment = environment
    ratios = []
    with cluster, baseline:
        cluster.settle()
        for flags in CASES.values():
            pairs = [(measure(cluster, flags), measure(baseline, flags)) for _ in range(ROUNDS)]
            ratios.append([statistics.median(ours[what] / least[what] for ours, least in pairs) for what in (0, 1)])
    return ratios


def slow_syncs() -> dict[str, str]:
    """Returns the environment in which each sync takes 1 ms longer."""
    library = TARGET / "slow_sync.so"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("slow_sync.c")], check=True)
    return {"LD_PRELOAD": str(library)}


def run() -> None:
    program("baseline")
    rows = [[case, *fast, *slow] for case, fast, slow in zip(CASES, compare({}), compare(slow_syncs()))]
    head = ["relative to the baseline", "rate", "CPU of all servers", "rate with 1 ms added to each sync", "CPU then"]
    report.table("baseline", head, rows)
