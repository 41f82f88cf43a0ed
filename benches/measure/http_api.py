"""The HTTP API beside etcd, by turns: 64 tasks with a keep-alive connection each."""

import collections
import contextlib
import statistics

from . import compare, report
from .others import Etcd
from .processes import free_ports
from .ticketing import Cluster

CASES = ["contended, 64 connections", "uncontended, 64 connections"]
LEADER, FOLLOWER = "HTTP, to the leader", "HTTP, to a follower"


class HttpCluster(Cluster):
    """Three nodes whose callers go to the node `distance` places behind the leader."""

    def __init__(self, distance: int) -> None:
        super().__init__()
        self.clients = ["ticketing-http"]
        self.distance, self.http_ports = distance, free_ports(3)

    def command(self, index: int) -> list[str]:
        return [*super().command(index), f"--http-bind=127.0.0.1:{self.http_ports[index]}"]

    def address(self) -> str:
        return f"127.0.0.1:{self.http_ports[(self.leader() + self.distance) % 3]}"


def run() -> None:
    services = {LEADER: HttpCluster(0), FOLLOWER: HttpCluster(1), compare.ETCD: Etcd(3)}
    rates: dict[tuple[str, str], list[float]] = collections.defaultdict(list)
    with contextlib.ExitStack() as stack:
        for servers in services.values():
            stack.enter_context(servers)
            compare.measure(servers, CASES[0])
        for _ in range(compare.ROUNDS):
            for case in CASES:
                for name, servers in services.items():
                    rates[name, case].append(compare.measure(servers, case)["rate"])
    medians = {name: [statistics.median(rates[name, case]) for case in CASES] for name in services}
    etcd = medians[compare.ETCD]
    ratios = {
        f"{name} / etcd": [ours / theirs for ours, theirs in zip(medians[name], etcd, strict=True)]
        for name in (LEADER, FOLLOWER)
    }
    rows = [[name, *row] for name, row in (medians | ratios).items()]
    report.table("http", ["operations a second", *CASES], rows)
