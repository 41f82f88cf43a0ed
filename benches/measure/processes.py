"""Builds programs, runs groups of servers on loopback, and reads what they use."""

import functools
import itertools
import json
import os
import re
import socket
import subprocess
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()

# Seconds for everything that has to happen.
PATIENCE = 90

# Below those that the kernel gives to connections, so a server finds its port free again.
PORTS = itertools.cycle(range(31_000, 32_700))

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


def await_that(what, condition, pause=0.02):
    """Waits until the condition returns something, and returns that. A connection may fail meanwhile."""
    until = time.monotonic() + PATIENCE
    while time.monotonic() < until:
        try:
            if result := condition():
                return result
        except OSError:
            pass
        time.sleep(pause)
    raise SystemExit(f"this did not happen within {PATIENCE} s: {what}")


def free_ports(count):
    def is_free(port):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) != 0

    return list(itertools.islice(filter(is_free, PORTS), count))


class Servers:
    """Processes with a temporary folder, for a `with` block. A subclass says `command` and `leads`."""

    def __init__(self, count):
        self.indexes = range(count)
        self.ports, self.peer_ports = free_ports(count), free_ports(count)
        self.processes = {}
        # Not in /tmp, which may be in memory.
        TARGET.mkdir(exist_ok=True)
        self.temporary = tempfile.TemporaryDirectory(dir=TARGET)
        self.folder = Path(self.temporary.name)

    def __enter__(self):
        try:
            self.start(*self.indexes)
            self.leader()
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, error, *_):
        self.kill(*self.processes)
        for log in self.folder.glob("*.log") if error else []:
            print(f"--- {log.name}", *log.read_text().splitlines()[-10:], sep="\n")
        self.temporary.cleanup()

    def start(self, *indexes):
        for index in indexes:
            with open(self.folder / f"{index}.log", "a") as log:
                self.processes[index] = subprocess.Popen(self.command(index), cwd=self.folder, stdout=log, stderr=log)

    def kill(self, *indexes):
        for index in indexes:
            self.processes[index].kill()
        for index in indexes:
            self.processes.pop(index).wait()

    def leader(self):
        """Returns the index of the server that leads."""
        return await_that("a server leads", lambda: list(filter(self.leads, self.processes)))[0]

    def address(self):
        return f"127.0.0.1:{self.ports[self.leader()]}"

    def cpu_seconds(self):
        """Returns the time that all processes have run. The clock's id is that of clock_getcpuclockid(3)."""
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self.processes.values())

    def memory(self, index, field):
        """Returns a field of /proc/PID/status, in bytes."""
        status = Path(f"/proc/{self.processes[index].pid}/status").read_text()
        return 1024 * int(re.search(rf"{field}:\s*(\d+)", status)[1])
