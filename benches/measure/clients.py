"""The rate and latency of each client library, beside redis-py's lock."""

import json
import statistics
import subprocess

from . import callers, report
from .others import Redis
from .processes import PATIENCE, Servers
from .ticketing import Cluster, Single

ROUNDS = 3
TASKS = (1, 64)


def measure(command: list[str], servers: Servers, tasks: int) -> tuple[float, float]:
    """Returns the operations a second, and the median microseconds of an acquire."""
    output = subprocess.check_output([*command, "rate", str(tasks)], env=callers.environment(servers), timeout=PATIENCE)
    result = json.loads(output)
    return len(result["acquires_us"]) / result["seconds"], float(statistics.median(result["acquires_us"]))


def compare(name: str, ours: Servers, redis: Servers, redis_name: str) -> None:
    commands = {**callers.commands(), "Python, blocking": [*callers.PYTHON, "blocking"]}
    setups = {client: (command, ours) for client, command in commands.items()}
    setups[redis_name] = ([*callers.PYTHON, "redis"], redis)
    rounds = [
        {client: [figure for tasks in TASKS for figure in measure(*setup, tasks)] for client, setup in setups.items()}
        for _ in range(ROUNDS)
    ]
    rows = [[client, *map(statistics.median, zip(*(one[client] for one in rounds)))] for client in setups]
    head = ["one task: operations a second", "an acquire, µs", "64 tasks: operations a second", "an acquire, µs"]
    report.table(name, ["client", *head], rows)


def run() -> None:
    callers.commands()
    with Cluster() as cluster, Redis("--appendonly", "yes", "--appendfsync", "always") as redis:
        cluster.settle()
        compare("clients", cluster, redis, "redis-py, 1 node, appendfsync always")
    with Single() as single, Redis() as redis:
        compare("clients-single", single, redis, "redis-py, no persistence")
