"""Reads code from the documents, and starts what it runs against.

The server is target/debug/ticketing, or what SERVER_BINARY names.
"""

import contextlib
import os
import re
import shutil
import socket
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
BINARY = Path(os.environ.get("SERVER_BINARY", ROOT / "target/debug/ticketing")).resolve()

# Seconds for everything that has to happen: the machine may be busy.
PATIENCE = 180


def block(page, heading, index: int = 0):
    """Returns a block of code, by default the first, below a heading of a page in docs/."""
    section = (ROOT / "docs" / page).read_text().split(f"\n## {heading}\n")[1]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[index]


def require(what: str, found: object) -> None:
    """Skips a test whose tool is missing. In CI that is a failure."""
    if not found:
        raise (AssertionError if os.environ.get("CI") else unittest.SkipTest)(f"{what} is not installed")


def await_that(what, condition):
    """Waits until the condition returns something, and returns that."""
    until = time.monotonic() + PATIENCE
    while not (result := condition()):
        if time.monotonic() > until:
            raise AssertionError(f"this did not happen within {PATIENCE} s: {what}")
        time.sleep(0.1)
    return result


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, **options)


def said(*command, **options):
    """Returns the output of a command that must succeed."""
    ended = run(*command, **options)
    assert ended.returncode == 0, ended
    return ended.stdout.strip()


@contextlib.contextmanager
def running(*command, **options):
    """Runs a process until the block ends. Its output is dropped unless the options say otherwise."""
    options = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL, **options}
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.terminate()


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return listener.getsockname()[1]


def listens(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class ServerTest(unittest.TestCase):
    """A test with a single server and a folder of its own."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        port = free_port()
        self.enterContext(running(BINARY, "serve", f"--port={port}", "--admin-bind=off", env={}))
        await_that("the server listens", lambda: listens(port))
        self.environment = {
            "PATH": f"{self.folder}:{BINARY.parent}:/usr/bin:/bin",
            "TICKETING_ADDRS": f"127.0.0.1:{port}",
        }

    def start_postgresql(self) -> list[str]:
        """Starts a database that `psql` finds in the test's environment, and returns a client."""
        # Debian keeps the server's programs out of the PATH.
        programs = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=Path("/")).parent
        require("PostgreSQL", (programs / "initdb").exists())
        # PostgreSQL does not run as root.
        user = "nobody" if os.getuid() == 0 else None
        if user:
            shutil.chown(self.folder, user)
        options = {"cwd": self.folder, "env": {}, "user": user}
        said(programs / "initdb", "--no-sync", "--username=postgres", "data", **options)
        self.enterContext(running(programs / "postgres", "-F", "-D", "data", "-h", "", "-k", self.folder, **options))
        self.environment |= {"PGHOST": str(self.folder), "PGUSER": "postgres"}
        client = [str(programs / "psql"), "-XAtq", "-h", str(self.folder), "-U", "postgres"]
        await_that("the database answers", lambda: run(*client, input="SELECT 1;").returncode == 0)
        return client

    def acquire(self, key, lease):
        """Returns the token of a new grant. On a busy machine a short lease can be over before it is printed."""
        command = [BINARY, "acquire", f"--lease={lease}", "--output=token", key]
        return int(await_that(f"{key} is granted", lambda: run(*command, env=self.environment).stdout))
