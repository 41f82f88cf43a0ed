"""The rates of the server and of each library, relative to those of the last release.

On a shared machine, two runs of one program often differ by more than 5 %. So each case is repeated until its ratio is
known well enough, and is printed with twice its standard error.
"""

import contextlib
import itertools
import json
import math
import os
import random
import shutil
import signal
import statistics
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from functools import cache, partial
from pathlib import Path

from servers import PATIENCE, ROOT, TARGET

from . import callers, compare, report
from .processes import figures, program
from .ticketing import Cluster, ClusterOf, Single

RELEASE = "3d0cdc61"

ERROR_WANTED = 0.03
PAIRS_MIN, PAIRS_MAX = 7, 61

# Two callers take turns of this length, so that a change in the machine's speed meets both.
TURN_SECONDS = 0.05

LIBRARY_CASES = [(mode, tasks) for mode in ("rate", "block") for tasks in ("1", "64")]

# Java's last round is ten times as long, because one garbage collection can take a fifth of a short one.
EXTRA_ARGUMENTS = {"Java": ["10"]}

# A command and its environment.
Caller = tuple[list[str], dict[str, str]]


def build_servers() -> tuple[Path, Path]:
    """Returns today's server and the release's. Neither is built with a profile, because no two recordings are equal."""
    subprocess.run(["cargo", "build", "--release", "--locked", "--bin=ticketing"], cwd=ROOT, check=True)
    theirs = subprocess.check_output([ROOT / "tests/it/released_version/build", RELEASE], env={**os.environ, "PROFILE": "release"})
    return TARGET / "release/ticketing", Path(os.fsdecode(theirs.strip()))


@cache
def released_tree() -> Path:
    """Returns a copy of the release with today's callers."""
    tree = TARGET / f"libraries-{RELEASE}"
    tree.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], input=subprocess.check_output(["git", "archive", RELEASE], cwd=ROOT), cwd=tree, check=True)
    shutil.copytree(ROOT / "benches/callers", tree / "benches/callers", dirs_exist_ok=True)
    return tree


def build_libraries(tree: Path) -> dict[str, list[str]]:
    subprocess.run(["cargo", "build", "--release", "--package=caller", "--target-dir", tree / "target"], cwd=tree / "benches", check=True)
    return {"Rust": [str(tree / "target/release/caller")], **callers.build(tree, tree / "target/callers")}


def ratio(pair: Callable[[], list[float]]) -> str:
    """Returns the geometric mean of one figure over another, such as our rate over the release's, with its error."""
    logs: list[float] = []
    error = math.inf
    while len(logs) < PAIRS_MAX and error > ERROR_WANTED:
        first, second = pair()
        logs.append(math.log(first / second))
        if len(logs) >= PAIRS_MIN:
            error = 2 * statistics.stdev(logs) / math.sqrt(len(logs))
    return f"{math.exp(statistics.mean(logs)):.2f} ± {error:.2f}"


def server_rates(case: str, *pair: Cluster) -> list[float]:
    """Runs a case on both clusters, in a random order."""
    rates = {cluster: compare.measure(cluster, case)["rate"] for cluster in random.sample(pair, len(pair))}
    return [rates[cluster] for cluster in pair]


def library_rates(*pair: Caller) -> list[float]:
    """Runs both callers by turns. Each gets half of the time, also after the other has ended."""
    with contextlib.ExitStack() as stack:
        outputs = [stack.enter_context(tempfile.TemporaryFile()) for _ in pair]
        processes = [subprocess.Popen(command, env=env, stdout=output) for (command, env), output in zip(pair, outputs)]
        for process in processes:
            stack.callback(process.kill)
        until = time.monotonic() + PATIENCE
        for running, stopped in itertools.cycle(itertools.permutations(processes)):
            stopped.send_signal(signal.SIGSTOP)
            running.send_signal(signal.SIGCONT)
            time.sleep(TURN_SECONDS)
            codes = [process.poll() for process in processes]
            assert not any(codes) and time.monotonic() < until, f"a caller failed or hangs: {codes}"
            if None not in codes:
                break
        for output in outputs:
            output.seek(0)
        return [len(result["acquires_us"]) / result["seconds"] for result in map(json.load, outputs)]


@contextlib.contextmanager
def on_one_core() -> Iterator[None]:
    """Pins the processes that start meanwhile. On a virtual machine, waking another core takes longer than a library's work."""
    cores = os.sched_getaffinity(0)
    os.sched_setaffinity(0, {max(cores)})
    try:
        yield
    finally:
        os.sched_setaffinity(0, cores)


def run_server() -> None:
    new, old = build_servers()
    program("load")
    with ClusterOf(new) as ours, ClusterOf(old) as theirs:
        ours.settle()
        theirs.settle()
        row = [ratio(partial(server_rates, case, ours, theirs)) for case in compare.CASES]
    report.show([f"relative to {RELEASE}", *compare.CASES], [[compare.CLUSTER, *row]])


def await_costs(command: list[str]) -> list[float]:
    result = figures(*command, "await")
    return [result["after_ns"], result["before_ns"]]


def run_await() -> None:
    """A library that hooks promises slows down the whole program, which the rate of its own calls does not show."""
    tree = released_tree()
    commands = [callers.build_typescript(ROOT, TARGET / "callers"), callers.build_typescript(tree, tree / "target/callers")]
    row = [ratio(partial(await_costs, command)) for command in commands]
    report.show(["Node.js", "this build", RELEASE], [["CPU time of an `await` after the first block, relative to before", *row]])


def run_libraries() -> None:
    run_await()
    tree = released_tree()
    blocking = {"Python, blocking": [*callers.PYTHON, "blocking"]}
    ours, theirs = callers.commands() | blocking, build_libraries(tree) | blocking
    program("ticketing")
    # Without a disk, the client's own CPU decides the rate. Each caller has a server, because both use the same keys.
    with on_one_core(), Single() as our_server, Single() as their_server:

        def measure(name: str, case: tuple[str, str]) -> str:
            arguments = [*case, *EXTRA_ARGUMENTS.get(name, [])]
            new = [*ours[name], *arguments], callers.environment(our_server)
            old = [*theirs[name], *arguments], callers.environment(their_server, tree)
            result = ratio(partial(library_rates, new, old))
            # The whole table takes over half an hour.
            print(f"{name}, {' '.join(case)}: {result}", flush=True)
            return result

        rows = [[name, *(measure(name, case) for case in LIBRARY_CASES)] for name in ours]
    report.show([f"relative to {RELEASE}", *map(" ".join, LIBRARY_CASES)], rows)
