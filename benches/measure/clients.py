"""The rate and latency of each client library, beside redis-py's lock."""

import json
import statistics
import subprocess

from servers import PATIENCE, Servers

from . import callers, report
from .others import Redis
from .ticketing import Cluster, Single

ROUNDS = 2
TASKS = (1, 64)
PAIRS = 9


def measure(command: list[str], servers: Servers, tasks: int) -> tuple[float, float]:
    """Returns the operations a second, and the median microseconds of an acquire."""
    output = subprocess.check_output([*command, "rate", str(tasks)], env=callers.environment(servers), timeout=PATIENCE)
    result = json.loads(output)
    return len(result["acquires_us"]) / result["seconds"], float(statistics.median(result["acquires_us"]))


def compare(ours: Servers, redis: Servers) -> None:
    commands = {**callers.commands(), "Python, blocking": [*callers.PYTHON, "blocking"]}
    setups = {client: (command, ours) for client, command in commands.items()}
    setups["redis-py, appendfsync always"] = ([*callers.PYTHON, "redis"], redis)
    rounds = [
        {client: [figure for tasks in TASKS for figure in measure(*setup, tasks)] for client, setup in setups.items()}
        for _ in range(ROUNDS)
    ]
    rows = [[client, *map(statistics.mean, zip(*(one[client] for one in rounds)))] for client in setups]
    head = ["one task: operations a second", "an acquire, µs", "64 tasks: operations a second", "an acquire, µs"]
    report.table("clients", ["client", *head], rows)


def compare_python(ours: Servers, redis: Servers) -> None:
    """Without a disk, the client's own CPU decides the rate of one thread."""
    setups = [([*callers.PYTHON, "blocking"], ours), ([*callers.PYTHON, "redis"], redis)]
    pairs = [[measure(*setup, 1)[0] for setup in setups] for _ in range(PAIRS)]
    ratio = statistics.median(blocking / other for blocking, other in pairs)
    report.table("python", ["relative to redis-py", "rate"], [["Python, blocking", ratio]])


def run() -> None:
    callers.commands()
    with Cluster() as cluster, Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        cluster.settle()
        compare(cluster, redis)
    with Single() as single, Redis() as redis:
        compare_python(single, redis)
