"""Reads code from the documents, and starts what it runs against."""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import unittest
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from init_cluster import InitCluster
from servers import BINARY, PATIENCE, ROOT, Cluster, await_that, free_port, listens, running

# The tests import these from here, because only this module knows where they are.
__all__ = ["BINARY", "PATIENCE", "ROOT", "Cluster", "InitCluster", "await_that", "free_port", "listens", "running"]

# With the default timers, a test machine that is overloaded keeps no leader.
PATIENT_TIMERS = ("CLUSTER_ELECTION_TIMEOUT_MS=5000", "CLUSTER_HEARTBEAT_MS=600")


def block(page, heading, index: int = 0):
    """Returns a block of code, by default the first, below a heading of a page in docs/."""
    section = (ROOT / "docs" / page).read_text().split(f"## {heading}\n")[1]
    return re.findall(r"```\w+\n(.*?)```", section, re.DOTALL)[index]


def function(code: str, name: str) -> Callable[..., object]:
    """Returns a function that a block of Python defines."""
    names = {}
    exec(code, names)
    return names[name]


def readme_crontab() -> tuple[str, str]:
    """Returns the variables and the line of the README's crontab."""
    ((settings, line),) = re.findall(r"(?m)((?:^\w+=.*\n)+)(\d.* ticketing once .*\n)", (ROOT / "README.md").read_text())
    return settings, line


def daily_schedule(recipe: str) -> tuple[int, int, ZoneInfo]:
    """Returns the hour, the minute and the zone that a recipe gives to each call of `once`."""
    ((minute, hour, zone),) = set(re.findall(r"schedule\W+(\d+) (\d+) \* \* \*\W+tz\W+([\w/]+)", recipe))
    return int(hour), int(minute), ZoneInfo(zone)


def avoid_tick(recipe: str) -> None:
    """Lets a recipe's next tick pass if it is near, so that all hosts of a test name the same run."""
    hour, minute, zone = daily_schedule(recipe)
    left = datetime.now(zone).replace(hour=hour, minute=minute, second=0).timestamp() - time.time()
    if 0 < left < PATIENCE:
        time.sleep(left)


def require(what: str, found: object) -> None:
    """Skips a test whose tool is missing. In CI that is a failure."""
    if not found:
        raise (AssertionError if os.environ.get("CI") else unittest.SkipTest)(f"{what} is not installed")


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, **options)


def said(*command, **options):
    """Returns the output of a command that must succeed."""
    ended = run(*command, **options)
    assert ended.returncode == 0, ended
    return ended.stdout.strip()


class FolderTest(unittest.TestCase):
    """A test with a folder of its own, and with `ticketing` in its environment's path."""

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.folder / "ticketing").symlink_to(BINARY)
        self.environment = {"PATH": f"{self.folder}:/usr/bin:/bin"}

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


class ServerTest(FolderTest):
    """A test that also has three nodes from `init`."""

    def setUp(self):
        super().setUp()
        self.cluster = self.enterContext(InitCluster())

    def acquire(self, key, lease):
        """Returns the token of a new grant. On a busy machine a short lease can be over before it is printed."""
        command = [BINARY, "acquire", f"--lease={lease}", "--output=token", key]
        return int(await_that(f"{key} is granted", lambda: run(*command, env=self.cluster.client_settings).stdout))
