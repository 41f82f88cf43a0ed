"""Holders with renewed leases of 3 s, in every client, on the command line and over HTTP."""

import json
import subprocess
import threading
import time
import urllib.error
import urllib.request
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Self

from servers import PATIENCE

from . import callers
from .processes import program
from .ticketing import Cluster

# As in benches/callers. The locks are spread over one period of renewal, so a fault meets each phase.
LOCKS = 8
STAGGER_SECONDS = 0.125
LEASE_SECONDS = 3


def hold_over_http(ports: list[int], number: int, stop: threading.Event) -> bool:
    """Returns true if the lock was lost. Tries the next node only if one is silent: any error response is a loss."""
    node = number

    def post(route: str, **body: object) -> dict[str, object]:
        nonlocal node
        while True:
            url = f"http://127.0.0.1:{ports[node % len(ports)]}/v1/{route}"
            try:
                with urllib.request.urlopen(url, json.dumps(body).encode(), timeout=LEASE_SECONDS / 3) as response:
                    return dict(json.load(response))
            except TimeoutError:
                node += 1

    try:
        sent = time.monotonic()
        handle = post("acquire", key=f"http-{number}", lease=LEASE_SECONDS)["handle"]
        while not stop.wait(sent + LEASE_SECONDS / 3 - time.monotonic()):
            deadline, sent = sent + LEASE_SECONDS, time.monotonic()
            post("renew", handle=handle, lease=LEASE_SECONDS)
            if time.monotonic() > deadline:
                return True
        post("release", handle=handle)
    except urllib.error.HTTPError as error:
        print(f"an HTTP holder got {error.code}: {error.read().decode()}")
        return True
    return False


class Holders:
    """Holds the locks for a `with` block."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.stop = threading.Event()
        self.threads = ThreadPoolExecutor(LOCKS)
        self.libraries: dict[str, subprocess.Popen[bytes]] = {}
        self.commands: list[subprocess.Popen[bytes]] = []
        self.http: list[Future[bool]] = []

    def start(self, command: list[str]) -> subprocess.Popen[bytes]:
        """Returns when the command has printed a line."""
        environment = callers.environment(self.cluster)
        process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert process.stdout and process.stdout.readline(), command
        return process

    def __enter__(self) -> Self:
        for number, (name, command) in enumerate(callers.commands().items()):
            self.libraries[name] = self.start([*command, "hold", f"library-{number}"])
        for number in range(LOCKS):
            lock = ["lock", f"--lease={LEASE_SECONDS}", f"command-{number}"]
            self.commands.append(self.start([str(program("ticketing")), *lock, "--", "sh", "-c", "echo; cat"]))
            self.http.append(self.threads.submit(hold_over_http, self.cluster.http_ports, number, self.stop))
            time.sleep(STAGGER_SECONDS)
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        for process in [*self.libraries.values(), *self.commands]:
            process.kill()

    def release(self) -> dict[str, int]:
        """Releases the locks, and returns how many each kind of holder had lost."""
        self.stop.set()
        lost = {name: json.loads(one.communicate(timeout=PATIENCE)[0])["lost"] for name, one in self.libraries.items()}
        for command in self.commands:
            command.communicate(timeout=PATIENCE)
        lost["`lock`"] = sum(command.returncode != 0 for command in self.commands)
        lost["HTTP"] = sum(holder.result() for holder in self.http)
        return lost
