"""The columns of the table. A library is driven through its adapter for the conformance kit."""

import json
import os
import queue
import subprocess
import threading
from pathlib import Path

from network import Link, run
from servers import BINARY, PATIENCE, ROOT, TARGET

CLIENTS = ROOT / "clients"
OUT = TARGET / "network"

# Python's rules for certificates differ between its versions.
PYTHONS = {Path(path).name: path for path in os.environ.get("PYTHONS", "python3").split(os.pathsep)}

ADAPTERS = {
    "rust": [BINARY.parent / "examples/conformance"],
    "go": [OUT / "conformance"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData", "-cp", OUT / "java", "ticketing.Conformance"],
    "typescript": ["node", OUT / "typescript/test/conformance.js"],
    **{name: [path, "-B", CLIENTS / "python/tests/conformance.py"] for name, path in PYTHONS.items()},
}
LOCKERS = [*ADAPTERS, "lock", "once"]
ADMIN_COMMANDS = ["status", "locks"]
COLUMNS = LOCKERS + ADMIN_COMMANDS

# Keys and labels are long, so that a packet filter can recognise an acquire under TLS.
KEY_BYTES = 120
LABEL = "-" * 64

# Longer than any case, so a key never becomes free because its lease has expired.
LEASE_S = 250
WAIT_S = 60

# An admin command has a short time limit, which a busy machine can exceed. The faults are the same in each try.
ADMIN_TRIES = 3


def build():
    run("go", "build", "-o", f"{OUT}/", "./internal/conformance", cwd=CLIENTS / "go")
    sources = ["--source-path", "src/main/java:src/test/java", "src/test/java/ticketing/Conformance.java"]
    run("javac", "-d", OUT / "java", *sources, cwd=CLIENTS / "java")
    run("tsc", "--outDir", OUT / "typescript", cwd=CLIENTS / "typescript")


def client(name, settings):
    return (Library if name in ADAPTERS else Command if name in LOCKERS else AdminCommand)(name, settings)


class Client:
    def __init__(self, name, settings):
        self.name, self.settings = name, settings
        self.key = name.ljust(KEY_BYTES, "-")
        self.link = Link(group=1000 + COLUMNS.index(name))
        self.log = Path(f"{name}.log")
        self.log.touch()
        self.process = None
        # Durations in seconds, which are printed below the row.
        self.figures = {}

    def start(self, *command):
        options = {"env": {**os.environ, **self.settings}, "group": self.link.group, "text": True}
        with self.log.open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, **options)
        self.lines = queue.SimpleQueue()
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self):
        for line in self.process.stdout:
            with self.log.open("a") as log:
                log.write(line)
            self.lines.put(line)
        self.lines.put("")

    def next_line(self):
        """Returns an empty string at the end of the output."""
        return self.lines.get(timeout=PATIENCE)

    def close(self):
        self.process.stdin.close()
        self.reader.join(PATIENCE)
        return self.process.wait(PATIENCE)

    def kill(self):
        self.process.kill()

    def connections(self):
        """Returns both addresses of each of the process's open connections."""
        lines = run("ss", "--tcp", "--numeric", "--no-header", "--processes", "state", "established").splitlines()
        return {tuple(line.split()[2:4]) for line in lines if f"pid={self.process.pid}," in line}

    def is_served(self):
        self.acquire()
        return self.is_granted() and self.release()


class Library(Client):
    def open(self):
        self.start(*ADAPTERS[self.name])

    def acquire(self, lease_s=LEASE_S):
        self.open()
        self.send("acquire", key=self.key, label=LABEL, wait_s=WAIT_S, lease_s=lease_s, retry=True, renew=True)

    def send(self, verb, **fields):
        print(json.dumps({"call": "a", "do": verb, **fields}, separators=(",", ":")), file=self.process.stdin, flush=True)

    def outcome(self):
        return json.loads(self.next_line())["outcome"]

    def is_granted(self):
        return self.outcome() == "granted"

    def release(self):
        self.send("release")
        return self.outcome() == "released"

    def cancel(self):
        self.send("cancel")
        assert self.outcome() == "cancelled", "the call was not cancelled"


class Command(Client):
    """`lock` or `once`, whose work lasts until its input ends."""

    def acquire(self, lease_s=LEASE_S):
        flags = [f"--wait={WAIT_S}", f"--lease={lease_s}", f"--label={LABEL}"]
        flags += ["--renew"] if self.name == "lock" else ["--id=1", "--remember=1d"]
        self.start(BINARY, self.name, *flags, self.key, "--", "sh", "-c", "echo granted; cat")

    def is_granted(self):
        return self.next_line() == "granted\n"

    def release(self):
        return self.close() == 0

    def cancel(self):
        self.process.terminate()


class AdminCommand(Client):
    def is_served(self):
        for _ in range(ADMIN_TRIES):
            self.start(BINARY, self.name)
            if self.close() == 0:
                return True
        return False
