"""One cell of the table of faults: a cluster, the replicas of one example, and the steps that they take.

The test decides how each step ends. To take one, a replica connects to STEP_PORT on loopback, sends the line
`REPLICA RUN STEP`, and reads `ok` or `fail`. RUN is the id of a job's run, or `-`. After `fail`, the step must fail
with the message "the step failed", in the way that is usual for its language.
"""

import contextlib
import json
import os
import socketserver
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from harness import PATIENCE, PATIENT_TIMERS, Cluster, await_that, free_port
from servers import Single
from service_examples import Changes, Example

STEP_FAILED = "the step failed"

Check = Callable[["Cell"], None]


@dataclass(kw_only=True)
class Service:
    """A row of the table."""

    name: str
    example: Example
    # They make the example take its steps as described above, read its schedule from SCHEDULE, and run until TERM.
    changes: Changes
    # Gets the changed code and an empty folder, and returns a replica's command. `{port}` stands for a free port.
    build: Callable[[str, Path], list[str]]
    # The key of the job, the election or the lock.
    key: str
    # Runs first in each cell, to add to its `environment`, or to start a database on its `stack`.
    prepare: Check = lambda _: None
    # The exit code after TERM.
    clean_exit: int = 0
    # The reason for each fault that makes no sense for this example alone.
    not_applicable: dict[str, str] = field(default_factory=dict)
    # Further cells, for this example alone.
    extras: dict[str, Check] = field(default_factory=dict)


@dataclass(kw_only=True)
class Job(Service):
    # The steps of one run, in order: at least two.
    steps: tuple[str, ...]
    # A pattern for the line that the example logs when its call of `once` fails.
    complaint: str
    # Whether a standby repeats a run that has failed.
    retries: bool


@dataclass(kw_only=True)
class Leader(Service):
    # For a leader that works through a queue: adds items to it, each of which is the name of a step.
    # Without a queue, every step is named `-`.
    enqueue: Callable[["Cell", list[str]], None] | None = None


@dataclass(kw_only=True)
class Task(Service):
    """Takes one step under a lock, and exits."""


@dataclass
class Step:
    replica: str
    run: str
    name: str
    began: float
    # None while the step is in progress.
    succeeded: bool | None = None


def held_locks(server: Single) -> list[dict]:
    with urllib.request.urlopen(f"http://127.0.0.1:{server.admin_ports[0]}/v1/locks", timeout=PATIENCE) as page:
        return json.load(page)["locks"]


class Replica:
    def __init__(self, name: str, command: list[str], environment: dict[str, str], folder: Path) -> None:
        self.name, self.log = name, folder / f"{name}.log"
        command = [str(free_port()) if word == "{port}" else word for word in command]
        with self.log.open("w") as log:
            self.process = subprocess.Popen(command, env=environment | {"REPLICA": name}, stdout=log, stderr=log)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def has_ended(self) -> bool:
        return self.process.poll() is not None


class Cell:
    def __init__(self, service: Service, command: list[str], stack: contextlib.ExitStack) -> None:
        self.service, self.command, self.stack = service, command, stack
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.cluster = Cluster(count=1)
        self.cluster.environment |= dict(setting.split("=") for setting in PATIENT_TIMERS)
        stack.enter_context(self.cluster)
        self.steps: list[Step] = []
        self.replicas: dict[str, Replica] = {}
        # The replicas that may exit. The exit of any other fails the cell.
        self.leaving: set[str] = set()
        # A fault replaces these. A step stays in progress while `holds` is true for it, and then `fails` decides.
        self.holds: Callable[[Step], bool] = lambda _: False
        self.fails: Callable[[Step], bool] = lambda _: False
        self.environment = {
            "PATH": os.environ["PATH"],
            "TICKETING_ADDRS": self.cluster.addresses[0],
            "STEP_PORT": str(stack.enter_context(self.serving_steps())),
            "SCHEDULE": "* * * * *",
        }
        service.prepare(self)
        stack.callback(self.kill_replicas)

    @contextlib.contextmanager
    def serving_steps(self) -> Iterator[int]:
        cell, deciding = self, threading.Lock()

        class Handler(socketserver.StreamRequestHandler):
            def handle(self) -> None:
                # A replica that is stopped may have sent nothing, or may not wait for the reply.
                with contextlib.suppress(OSError):
                    if words := self.rfile.readline().decode().split():
                        step = Step(*words, began=time.time())
                        cell.steps.append(step)
                        while cell.holds(step):
                            time.sleep(0.05)
                        with deciding:
                            step.succeeded = not cell.fails(step)
                        self.wfile.write(b"ok\n" if step.succeeded else b"fail\n")

        with socketserver.ThreadingTCPServer(("127.0.0.1", free_port()), Handler) as server:
            threading.Thread(target=server.serve_forever).start()
            try:
                yield server.server_address[1]
            finally:
                self.release_steps()
                server.shutdown()

    def release_steps(self) -> None:
        self.holds = lambda _: False

    def start(self, *names: str) -> None:
        for name in names:
            self.replicas[name] = Replica(name, self.command, self.environment, self.folder)

    def terminate(self, name: str) -> None:
        self.leaving.add(name)
        self.replicas[name].process.terminate()

    def await_exit(self, name: str, code: int) -> None:
        self.await_that(f"{name} exits", self.replicas[name].has_ended)
        actual = self.replicas[name].process.returncode
        assert actual == code, f"{name} exited with {actual}"

    def kill_replicas(self) -> None:
        for replica in self.replicas.values():
            replica.process.kill()
            replica.process.wait()

    def await_that(self, what: str, condition):
        """Like the function of that name, but fails at once if a replica exits by itself."""

        def check():
            for name, replica in self.replicas.items():
                if name not in self.leaving:
                    assert not replica.has_ended(), f"{name} exited with {replica.process.returncode}"
            return condition()

        return await_that(what, check, pause=0.2)

    def await_step(self, what: str, condition: Callable[[Step], bool]) -> Step:
        return self.await_that(what, lambda: next(filter(condition, self.steps), None))

    def await_time(self, moment: float) -> None:
        self.await_that("the time has passed", lambda: time.time() >= moment)

    def await_waiters(self, count: int) -> None:
        self.await_that(f"{count} replicas wait for the key", lambda: self.lock().get("waiters") == count)

    def lock(self, suffix: str = "") -> dict:
        """Returns the grant of the service's key, or with `@RUN` a run's record. It is empty if there is none."""
        return next((lock for lock in held_locks(self.cluster) if lock["key"] == self.service.key + suffix), {})

    def finished(self) -> Counter[tuple[str, str]]:
        """Counts how often each step of each run has succeeded."""
        return Counter((step.run, step.name) for step in self.steps if step.succeeded)

    def describe(self) -> str:
        """Returns the latest steps and each replica's latest output, for the report of a failure."""
        lines = [str(step) for step in self.steps[-15:]]
        for name, replica in self.replicas.items():
            lines += [f"--- {name}", *replica.output().splitlines()[-15:]]
        return "\n".join(lines)
