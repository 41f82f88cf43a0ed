"""Starts servers on loopback, for the tests and benchmarks that are written in Python.

The server is target/debug/ticketing, or what SERVER_BINARY names.
"""

import abc
import contextlib
import itertools
import os
import re
import signal
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any, Self, TypeVar

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
BINARY = Path(os.environ.get("SERVER_BINARY", TARGET / "debug/ticketing")).resolve()

# Seconds for everything that has to happen: the machine may be busy.
PATIENCE = 180

# Lines of each server's log that are shown after a failure.
LAST_LINES = 20

# Below the ports that the kernel gives to connections, so a server that restarts finds its port free.
_candidates = itertools.count(10_000 + os.getpid() * 31 % 16_000)
_reservations = contextlib.ExitStack()

T = TypeVar("T")


def await_that(what: str, condition: Callable[[], T | None], pause: float = 0.05) -> T:
    """Waits until the condition returns something, and returns that. A connection may fail meanwhile."""
    until, error = time.monotonic() + PATIENCE, None
    while time.monotonic() < until:
        try:
            if result := condition():
                return result
        except OSError as caught:
            error = caught
        time.sleep(pause)
    raise AssertionError(f"this did not happen within {PATIENCE} s: {what}") from error


def free_port(offsets: Sequence[int] = (0,)) -> int:
    """Returns a port that is free with each offset added, and reserves those ports until this process ends.

    A UDP socket is the reservation, as in the Rust tests, so all can run side by side.
    """
    while True:
        port = next(_candidates)
        with contextlib.suppress(OSError), contextlib.ExitStack() as group:
            for offset in offsets:
                group.enter_context(socket.socket(type=socket.SOCK_DGRAM)).bind(("127.0.0.1", port + offset))
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port + offset))
            _reservations.push(group.pop_all())
            return port


def free_ports(count: int) -> list[int]:
    return [free_port() for _ in range(count)]


def listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def read_metric(admin_port: int, name: str) -> float:
    """Returns a metric of a node, or 0 if the node does not report it yet."""
    with urllib.request.urlopen(f"http://127.0.0.1:{admin_port}/metrics", timeout=PATIENCE) as page:
        found = re.search(f"^ticketing_{name} (.*)", page.read().decode(), re.MULTILINE)
        return float(found[1]) if found else 0


@contextlib.contextmanager
def running(*command: str | Path, **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Runs a process until the block ends. Its output is dropped unless the options say otherwise."""
    options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **options}
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


class Servers(abc.ABC):
    """The processes of one service, which run in a temporary folder during a `with` block."""

    # None passes on the caller's environment.
    environment: dict[str, str] | None = None

    def __init__(self, count: int) -> None:
        self.indexes = range(count)
        self.ports, self.peer_ports = free_ports(count), free_ports(count)
        self.addresses = [f"127.0.0.1:{port}" for port in self.ports]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.paused: set[int] = set()
        # Not in /tmp, which may be in memory.
        TARGET.mkdir(exist_ok=True)
        self.temporary = tempfile.TemporaryDirectory(dir=TARGET)
        self.folder = Path(self.temporary.name)

    @abc.abstractmethod
    def command(self, index: int) -> list[str]:
        """Returns the command that starts a server."""

    @abc.abstractmethod
    def leads(self, index: int) -> bool:
        """Asks a server whether it leads. Raises OSError if it does not listen yet."""

    def __enter__(self) -> Self:
        try:
            self.start(*self.indexes)
            self.leader()
        except BaseException as error:
            self.__exit__(error)
            raise
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.kill(*self.processes)
        for log in sorted(self.folder.glob("*.log")) if error else []:
            lines = log.read_text(errors="replace").splitlines()
            print(f"--- {log.name}", *lines[-LAST_LINES:], sep="\n", file=sys.stderr)
        self.temporary.cleanup()

    def start(self, *indexes: int) -> None:
        for index in indexes:
            with open(self.folder / f"{index}.log", "a") as log:
                self.processes[index] = subprocess.Popen(
                    self.command(index), cwd=self.folder, env=self.environment, stdout=log, stderr=log
                )

    def kill(self, *indexes: int) -> None:
        for index in indexes:
            self.processes[index].kill()
        for index in indexes:
            self.processes.pop(index).wait()

    def pause(self, index: int) -> None:
        """Returns when all threads have stopped, so none can answer a later request."""
        process = self.processes[index]
        process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self.paused.add(index)

    def resume(self, index: int) -> None:
        self.processes[index].send_signal(signal.SIGCONT)
        self.paused.remove(index)

    def leader(self) -> int:
        """Waits until all servers that run answer and one of them leads. Returns its index."""
        awake = [index for index in self.processes if index not in self.paused]
        return await_that("a server leads", lambda: list(filter(self.leads, awake)))[0]

    def address(self) -> str:
        """Returns the leader's address."""
        return self.addresses[self.leader()]


class Single(Servers):
    """One server without a log. With `http` it serves the HTTP API too."""

    def __init__(self, *flags: str, count: int = 1, http: bool = False) -> None:
        super().__init__(count)
        self.flags, self.admin_ports = flags, free_ports(count)
        self.http_ports = free_ports(count) if http else []
        # The caller's shell may have settings for another server.
        self.environment = {"ALLOW_VOLATILE_STATE": "true"}

    def binary(self) -> Path:
        return BINARY

    def command(self, index: int) -> list[str]:
        ports = [f"--port={self.ports[index]}", f"--admin-bind=127.0.0.1:{self.admin_ports[index]}"]
        if self.http_ports:
            ports.append(f"--http-bind=127.0.0.1:{self.http_ports[index]}")
        return [str(self.binary()), "serve", *ports, *self.flags]

    def leads(self, index: int) -> bool:
        return bool(self.metric(index, "active"))

    def metric(self, index: int, name: str) -> float:
        return read_metric(self.admin_ports[index], name)

    def await_all(self, name: str, value: float) -> None:
        await_that(f"{name} is {value}", lambda: all(self.metric(index, name) == value for index in self.processes))


class Cluster(Single):
    """Nodes that bootstrap by themselves, with default settings but for the flags. They dial each other at `peer_host`."""

    def __init__(self, *flags: str, count: int = 3, http: bool = False, peer_host: str = "127.0.0.1") -> None:
        super().__init__(*flags, count=count, http=http)
        self.peers = ",".join(f"{address}={peer_host}:{port}" for address, port in zip(self.addresses, self.peer_ports))

    def command(self, index: int) -> list[str]:
        own = [f"--cluster-self={self.addresses[index]}", f"--data-dir={index}"]
        return [*super().command(index), f"--cluster-peers={self.peers}", "--cluster-bootstrap=auto", *own]
