"""Counts what a commit costs in units that do not depend on the machine's load.

One task acquires and releases one key, so each request is a commit of its own.
"""

import os
import re
import subprocess
import time
from pathlib import Path

from . import report
from .floor import Floor
from .level2 import RELEASE, ReleasedCluster
from .processes import Servers, figures, program
from .ticketing import Cluster

COMMITS = 4000

# valgrind makes a commit about ten times slower.
COMMITS_UNDER_VALGRIND = 600

SECTOR_BYTES = 512

# rustix asks the kernel for the address of the vDSO, which valgrind has unmapped. After an error it asks valgrind.
WITHOUT_VDSO = ["strace", "-D", "-f", "--seccomp-bpf", "-o/dev/null", "-etrace=prctl", "-einject=prctl:error=EINVAL"]

# So that heartbeats are about as rare among the commits as without valgrind.
SLOW_TIMERS = ["--cluster-heartbeat-ms=1000", "--cluster-election-timeout-ms=5000"]


def bench(address: str, commits: int) -> list[str]:
    flags = ["--json", "--tasks=1", "--keys=1", f"--operations={commits // 2}", f"--addrs={address}"]
    return [str(program("ticketing")), "bench", *flags]


def pids(servers: Servers) -> list[int]:
    return [process.pid for process in servers.processes.values()]


def total(paths: list[Path], field: str) -> int:
    text = "".join(path.read_text() for path in paths)
    return sum(map(int, re.findall(rf"^{field}:\s*(\d+)", text, re.MULTILINE)))


def kernel_counts(servers: Servers) -> list[int]:
    """Returns the sleeps of all threads, the bytes that they were charged for, and those that the device wrote."""
    threads = [path for pid in pids(servers) for path in Path(f"/proc/{pid}/task").glob("*/status")]
    device = os.stat(servers.folder).st_dev
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    charged = total([Path(f"/proc/{pid}/io") for pid in pids(servers)], "write_bytes")
    return [total(threads, "voluntary_ctxt_switches"), charged, int(sectors) * SECTOR_BYTES]


def system_calls(servers: Servers) -> float:
    processes = ",".join(map(str, pids(servers)))
    perf = ["perf", "stat", "-x,", "--event=raw_syscalls:sys_enter", f"--pid={processes}", "--"]
    ended = subprocess.run([*perf, *bench(servers.address(), COMMITS)], check=True, capture_output=True, text=True)
    return int(ended.stderr.strip().splitlines()[-1].split(",")[0]) / COMMITS


def in_kernel(servers: Servers) -> list[float]:
    with servers:
        if isinstance(servers, Cluster):
            servers.settle()
        os.sync()
        address, before = servers.address(), kernel_counts(servers)
        figures(*bench(address, COMMITS))
        sleeps, charged, written = ((now - then) / COMMITS for then, now in zip(before, kernel_counts(servers)))
        return [sleeps, system_calls(servers), charged / 1024, written / 1024]


def in_process(servers: Cluster) -> list[float]:
    """Returns the instructions and allocations of a commit, from callgrind."""
    command = servers.command
    valgrind = ["valgrind", "--tool=callgrind", "--compress-strings=no", "--callgrind-out-file=callgrind.%p"]
    servers.command = lambda index: [*WITHOUT_VDSO, *valgrind, *command(index)]  # type: ignore[method-assign]

    def control(action: str) -> None:
        for pid in pids(servers):
            subprocess.run(["callgrind_control", action, str(pid)], check=True, capture_output=True)

    with servers:
        figures(*bench(servers.address(), COMMITS_UNDER_VALGRIND))
        control("--zero")
        figures(*bench(servers.address(), COMMITS_UNDER_VALGRIND))
        control("--dump")
        time.sleep(1)
        profile = "".join(path.read_text() for path in servers.folder.glob("callgrind.*.1"))
    instructions = re.findall(r"^totals: (\d+)", profile, re.MULTILINE)
    allocations = re.findall(r"^cfn=(?:malloc|calloc|realloc|posix_memalign)\ncalls=(\d+)", profile, re.MULTILINE)
    return [sum(map(int, found)) / COMMITS_UNDER_VALGRIND for found in (instructions, allocations)]


def run() -> None:
    kinds = {RELEASE: ReleasedCluster, "Ticketing": Cluster}
    columns: dict[str, list[object]] = {}
    for name, kind in kinds.items():
        columns[name] = [*in_kernel(kind()), *in_process(kind(*SLOW_TIMERS))]
    columns["the floor"] = [*in_kernel(Floor()), "", ""]
    names = ["thread wake-ups", "system calls", "KiB charged in `/proc/PID/io`", "KiB written by the device"]
    names += ["instructions outside the kernel", "allocations"]
    report.table("counts", ["for one commit, on all three nodes", *columns], list(zip(names, *columns.values())))
