"""The hosts and the cluster that the guide's transcripts run on.

A host is a shell whose output goes to a terminal. The wall clock stands at the time in the prompt, for the hosts and
the server alike, while leases run in real time. The cluster has one node, so that no election on a busy machine can
change a token.
"""

import contextlib
import fcntl
import os
import pty
import re
import signal
import struct
import subprocess
import tempfile
import termios
import tty
import zlib
from collections import Counter
from datetime import datetime, timedelta
from pathlib import Path
from typing import Self
from zoneinfo import ZoneInfo

from harness import BINARY, await_that
from servers import Cluster
from transcript import Command, words

FAKETIME = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"), None)

MONDAY = datetime(2027, 3, 1, tzinfo=ZoneInfo("Europe/Berlin"))
DAYS = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"]

COLUMNS = 80

# The shell prints this and the exit code after each command.
END = "\x1e"

# The default label has the real host name and process id, which would also change the layout of tables.
# These three get no admin address, as under cron.
TICKETING = """
case $1 in
once | lock | acquire)
    unset TICKETING_ADMIN_ADDRS
    subcommand=$1
    shift
    set -- "$subcommand" --label "$LABEL" "$@"
esac
exec "$BINARY" "$@"
"""

# Only the first dump after the file `slow` appears hangs.
PG_DUMP = """
if [ -e "$HOME/down" ]; then
    echo 'pg_dump: error: connection to server at "db" (10.0.0.5), port 5432 failed: Connection refused' >&2
    printf '\\tIs the server running on that host and accepting TCP/IP connections?\\n' >&2
    exit 1
fi
mv "$HOME/slow" "$HOME/dumping" 2>/dev/null && exec sleep 600
echo "the dump of $TICKETING_RUN"
"""


class Shell:
    """One host's shell. It keeps its variables and background jobs from one command to the next."""

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self.terminal, output = pty.openpty()
        tty.setraw(output)
        fcntl.ioctl(output, termios.TIOCSWINSZ, struct.pack("4H", 24, COLUMNS, 0, 0))
        os.set_blocking(self.terminal, False)
        options = {"cwd": folder, "env": environment, "start_new_session": True, "text": True}
        self.process = subprocess.Popen(["sh"], stdin=subprocess.PIPE, stdout=output, stderr=output, **options)
        os.close(output)
        self.unread, self.code = b"", 0
        self.typed: Counter[str] = Counter()

    def read(self) -> str:
        with contextlib.suppress(BlockingIOError):
            while chunk := os.read(self.terminal, 4096):
                self.unread += chunk
        return self.unread.decode(errors="replace")

    def type(self, command: Command) -> list[str]:
        """Returns a command's output. For one in the background, waits for as many words as the page shows."""
        # Independent of the other commands, so that a new example changes no other.
        self.typed[command.text] += 1
        pid = 1000 + zlib.crc32(f"{command.time} {command.host} {command.text} {self.typed[command.text]}".encode()) % 9000
        label = f"export LABEL='app@{command.host or 'web-1'} pid {pid}'"
        script = f"{label}; (exit {self.code}); {{ {command.text}\n}} </dev/null; echo {END}$?"
        print(script, file=self.process.stdin, flush=True)
        end = await_that(f"line {command.line} ends", lambda: re.search(rf"{END}(\d+)\n", self.read()))
        self.code = int(end[1])

        def lines() -> list[str]:
            text = re.sub(rf"{END}\d+\n", "", self.read())
            return command.relevant(text.split("\n")[:-1])

        if command.text.endswith("&"):
            shown = len(words(command.output))
            await_that(f"line {command.line} prints its output", lambda: len(words(lines())) >= shown)
        printed, self.unread = lines(), b""
        return printed

    def kill(self) -> None:
        """Kills the shell and its jobs. The supervisor of a `lock` then kills that command."""
        os.killpg(self.process.pid, signal.SIGKILL)
        self.process.communicate()
        os.close(self.terminal)


class Hosts(contextlib.ExitStack):
    """A new cluster, and hosts that share one folder. `scripts` are on their path."""

    def __init__(self, scripts: dict[str, str]) -> None:
        super().__init__()
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory()))
        self.shells: dict[str, Shell] = {}
        self.cluster = Cluster(count=1)
        self.set_clock("Mon 00:00")
        self.cluster.environment = {
            "LD_PRELOAD": str(FAKETIME),
            "FAKETIME_TIMESTAMP_FILE": str(self.folder / "clock"),
            "FAKETIME_FMT": "%s",
            "FAKETIME_NO_CACHE": "1",
            "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            "FAKETIME_DISABLE_SHM": "1",
            "TZ": "UTC",
        }
        self.environment = self.cluster.environment | {
            "PATH": f"{self.folder}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "BINARY": str(BINARY),
            "NO_COLOR": "1",
            "TZ": "Europe/Berlin",
            "TICKETING_ADDRS": self.cluster.addresses[0],
            "TICKETING_ADMIN_ADDRS": f"127.0.0.1:{self.cluster.admin_ports[0]}",
        }
        for name, script in ({"ticketing": TICKETING, "pg_dump": PG_DUMP} | scripts).items():
            (self.folder / name).write_text(f"#!/bin/sh\n{script}")
            (self.folder / name).chmod(0o755)

    def __enter__(self) -> Self:
        self.enter_context(self.cluster)
        self.callback(lambda: [shell.kill() for shell in self.shells.values()])
        return self

    def set_clock(self, time: str) -> None:
        day, hour, minute = re.split("[ :]", time)
        now = MONDAY + timedelta(days=DAYS.index(day), hours=int(hour), minutes=int(minute), seconds=2)
        # Renamed, so that no process reads half of it.
        (self.folder / "clock.new").write_text(f"{now.timestamp():.0f}")
        (self.folder / "clock.new").rename(self.folder / "clock")

    def type(self, command: Command) -> tuple[list[str], int]:
        """Returns the output, with the addresses of `ticketing dev`'s first node, and the exit code."""
        if command.time:
            self.set_clock(command.time)
        if command.host not in self.shells:
            self.shells[command.host] = Shell(self.folder, self.environment)
        shell = self.shells[command.host]
        lines = shell.type(command)
        for real, shown in ((self.cluster.ports[0], 5225), (self.cluster.admin_ports[0], 7225)):
            lines = [line.replace(f"127.0.0.1:{real}", f"127.0.0.1:{shown}") for line in lines]
        return lines, shell.code

    def bring_about(self, event: str) -> None:
        match event.removesuffix(".").split():
            case ["The", "database", "is", "down"]:
                (self.folder / "down").touch()
            case ["The", "database", "is", "back"]:
                (self.folder / "down").unlink()
            case ["The", "database", "is", "slow", "tonight"]:
                (self.folder / "slow").touch()
            case ["The", "dump", "has", "begun"]:
                await_that("the dump begins", (self.folder / "dumping").exists)
            case [host, "loses", "power"]:
                self.shells.pop(host).kill()
            case ["The", "cluster", "goes", "down"]:
                self.cluster.kill(0)
            case ["The", "cluster", "is", "back"]:
                self.cluster.start(0)
                self.cluster.leader()
            case _:
                raise ValueError(f"the test cannot bring this about: {event}")
