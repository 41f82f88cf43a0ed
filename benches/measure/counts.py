"""Counts what a commit costs in units that do not depend on the machine's load.

One task acquires and releases one key, so each request is a commit of its own.
"""

import os
import re
import subprocess
from pathlib import Path

from servers import Servers

from . import report
from .baseline import Baseline
from .processes import figures, program
from .ticketing import Cluster

COMMITS = 4000

SECTOR_BYTES = 512


def bench(address: str) -> list[str]:
    flags = ["--json", "--tasks=1", "--keys=1", f"--operations={COMMITS // 2}", f"--addrs={address}"]
    return [str(program("ticketing")), "bench", *flags]


def pids(servers: Servers) -> list[int]:
    return [process.pid for process in servers.processes.values()]


def total(paths: list[Path], field: str) -> int:
    text = "".join(path.read_text() for path in paths)
    return sum(map(int, re.findall(rf"^{field}:\s*(\d+)", text, re.MULTILINE)))


def kernel_counts(servers: Servers) -> list[int]:
    """Returns the sleeps of all threads, and the bytes that the device wrote."""
    threads = [path for pid in pids(servers) for path in Path(f"/proc/{pid}/task").glob("*/status")]
    device = os.stat(servers.folder).st_dev
    sectors = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]
    return [total(threads, "voluntary_ctxt_switches"), int(sectors) * SECTOR_BYTES]


def system_calls(servers: Servers) -> float:
    processes = ",".join(map(str, pids(servers)))
    perf = ["perf", "stat", "-x,", "--event=raw_syscalls:sys_enter", f"--pid={processes}", "--"]
    ended = subprocess.run([*perf, *bench(servers.address())], check=True, capture_output=True, text=True)
    return int(ended.stderr.strip().splitlines()[-1].split(",")[0]) / COMMITS


def in_kernel(servers: Servers) -> list[float]:
    with servers:
        if isinstance(servers, Cluster):
            servers.settle()
        os.sync()
        address, before = servers.address(), kernel_counts(servers)
        figures(*bench(address))
        sleeps, written = ((now - then) / COMMITS for then, now in zip(before, kernel_counts(servers)))
        return [sleeps, system_calls(servers), written / 1024]


def run() -> None:
    rows = [["Ticketing", *in_kernel(Cluster())], ["the baseline", *in_kernel(Baseline())]]
    report.table("counts", ["one commit, all nodes", "thread wake-ups", "system calls", "KiB written"], rows)
