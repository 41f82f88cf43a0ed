"""Builds programs, runs them, and reads what servers use."""

import functools
import json
import os
import re
import subprocess
import time
from pathlib import Path

from servers import PATIENCE, ROOT, TARGET, Servers

DRIVERS = ["baseline", "caller", "load"]


@functools.cache
def program(name):
    """Returns the path of the server as it is shipped, or of an optimised package of this folder."""
    if name == "ticketing":
        if "SERVER_BINARY" in os.environ:
            return Path(os.environ["SERVER_BINARY"]).resolve()
        subprocess.run([ROOT / "deploy/release/binary.sh", TARGET / "shipped/ticketing"], cwd=ROOT, check=True)
        return TARGET / "shipped/ticketing"
    # Built together, these share the features of their dependencies, so each of those is compiled once.
    packages = [f"--package={package}" for package in (DRIVERS if name in DRIVERS else [name])]
    subprocess.run(["cargo", "build", "--release", "--locked", *packages, "--target-dir", TARGET], cwd=ROOT / "benches", check=True)
    return TARGET / "release" / name


def figures(*command):
    """Returns the JSON that a command prints."""
    return json.loads(subprocess.check_output([str(word) for word in command], timeout=PATIENCE))


def cpu_seconds(servers: Servers) -> float:
    """Returns the time that all processes have run. The clock's id is that of clock_getcpuclockid(3)."""
    return sum(time.clock_gettime(~process.pid << 3 | 2) for process in servers.processes.values())


def memory(servers: Servers, index: int, field: str) -> int:
    """Returns a field of /proc/PID/status, in bytes."""
    status = Path(f"/proc/{servers.processes[index].pid}/status").read_text()
    return 1024 * int(re.findall(rf"{field}:\s*(\d+)", status)[0])
