"""Starts one job in a copy of `jobs`, stops it, and tells what became of its processes. It needs root.

A job creates the file `ready` when it runs, and `cleaned` when it has cleaned up. Its processes are those whose
working directory is that copy.
"""

import contextlib
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from servers import BINARY, PATIENCE, await_that, free_port, listens

LEASE = 20

# The scripts that run their job in another session, and create `finished` if it was left to them.
SHIELDS = ("installer", "database", "agent")


class Job(NamedTuple):
    """How to observe a program that does not create the two files."""

    ready: str = "ready"
    is_clean: Callable[[Path], bool] = lambda folder: (folder / "cleaned").exists()
    setup: str = ""
    user: str | None = None


class Row(NamedTuple):
    # What follows the key of `once`. Without `--` or `-c`, it runs unwrapped. JOB is the path of `job`.
    words: str
    stop: str
    place: str = "cron"
    # `su` takes 2 s to exit, and much longer under load. If KILL finds the first process alive, daemons get it too.
    # So a row with None, for the default, checks only the cleanup and not the daemon.
    kill_after: int | None = 8
    job: Job = Job()


class Trial(contextlib.ExitStack):
    def __init__(self, row: Row) -> None:
        super().__init__()
        self.row, self.words = row, row.words
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory())).resolve()
        self.away = self.folder / "away"
        self.callback(self.kill_all)

    def observe(self) -> str:
        shutil.copytree(Path(__file__).with_name("jobs"), self.folder, dirs_exist_ok=True)
        self.away.mkdir()
        for path in (self.folder, *self.folder.iterdir()):
            path.chmod(0o777)
        self.log = self.enter_context((self.away / "log").open("w"))
        subprocess.run(["sh", "-ec", self.row.job.setup], cwd=self.folder, stdout=self.log, stderr=self.log, check=True)
        self.words = self.words.replace("JOB", str(self.folder / "job"))
        return self.wrapped() if self.words.startswith("-") else self.unwrapped()

    def unwrapped(self) -> str:
        process = self.start_job(self.words)
        self.terminate(process)
        process.wait(PATIENCE)
        await_that(f"{self.words} has ended", lambda: not self.processes())
        return self.cleanup()

    def wrapped(self) -> str:
        # Each row has a server of its own, because some freeze it.
        port, token = free_port((0, 1000)), secrets.token_hex()
        address, admin = f"--addrs=127.0.0.1:{port}", f"127.0.0.1:{port + 1000}"
        settings = {"ALLOW_VOLATILE_STATE": "true", "ADMIN_TOKEN": token}
        server = self.start(BINARY, "serve", f"--port={port}", f"--admin-bind={admin}", env=settings, stderr=subprocess.DEVNULL)
        await_that("the server listens", lambda: listens(port))
        stop = self.row.stop
        limit = f"--max-hold={LEASE}" if stop == "--max-hold" else f"--lease={LEASE}"
        if self.row.kill_after is not None:
            limit += f" --kill-after={self.row.kill_after}"
        once = self.start_job(f"ticketing once -q {address} --id=1 --remember=1h {limit} job {self.words}")
        if once.poll() is not None:
            return f"exits {once.returncode} before the job is ready"

        if stop == "lost lease":
            server.send_signal(signal.SIGSTOP)
            time.sleep(LEASE)
            left = self.processes()
            server.send_signal(signal.SIGCONT)
        elif stop == "forced release":
            flags = ["--force", "--yes", "--reason=test", "--timeout-ms=60s", f"--admin={admin}"]
            assert self.start(BINARY, "release", *flags, "job", env={"TICKETING_ADMIN_TOKEN": token}).wait(PATIENCE) == 0
            once.wait(PATIENCE)
            left = self.processes()
        else:
            # The next holder lists the job's processes under the lock.
            find = ["find", "/proc", "-maxdepth", "2", "-name", "cwd", "-lname", str(self.folder)]
            successor = self.start(BINARY, "lock", "-q", address, f"--wait={3 * LEASE}", "job", "--", *find, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
            if stop == "suspension":
                once.send_signal(signal.SIGSTOP)
            elif stop == "Ctrl-C":
                os.write(self.keyboard, b"\x03")
            elif "TERM" in stop:
                self.terminate(once)
            left = {int(path.split(b"/")[2]) for path in successor.communicate(timeout=PATIENCE)[0].split()}
            if successor.returncode == os.EX_TEMPFAIL:
                return "still holds the key"
            once.send_signal(signal.SIGCONT)
        once.wait(PATIENCE)
        if left - {once.pid}:
            return "overlaps"
        # How far a real program gets in the last seconds of a lease depends on the machine.
        return "ends in time" if stop == "suspension" else self.cleanup()

    def cleanup(self) -> str:
        result = "cleans up" if self.row.job.is_clean(self.folder) else "is killed"
        if self.row.stop == "TERM" and any(name in self.row.words for name in SHIELDS) and not (self.folder / "finished").exists():
            result += ", shutdown cut short"
        if (self.folder / "continued").exists():
            result += ", next line ran"
        checks_daemon = self.row.kill_after is not None and (self.away / "daemon").exists()
        if checks_daemon and self.start("flock", "--nonblock", "daemon", "true").wait() == 0:
            result += ", daemon killed"
        return result

    def start(self, *command: str | Path, **options: object) -> subprocess.Popen[bytes]:
        defaults = {"cwd": self.away, "stdin": subprocess.DEVNULL, "stdout": self.log, "stderr": self.log}
        process = self.enter_context(subprocess.Popen(command, **defaults | options))
        self.callback(process.kill)
        return process

    def start_job(self, line: str) -> subprocess.Popen[bytes]:
        """Runs `line` in a session of its own, and returns when the job is ready or has ended."""
        options: dict[str, object] = {"cwd": self.folder, "user": self.row.job.user, "env": os.environ | {"HOME": str(self.away)}}
        setsid = ["setsid"]
        if self.row.place == "terminal":
            self.keyboard, terminal = os.openpty()
            for descriptor in (self.keyboard, terminal):
                self.callback(os.close, descriptor)
            options |= dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
            setsid.append("--ctty")
        process = self.start(*setsid, "sh", "-c", f"exec {line}", **options)
        await_that(f"{line} is ready", lambda: any(self.folder.glob(self.row.job.ready)) or process.poll() is not None, pause=0.2)
        assert self.words.startswith("-") or process.poll() is None, (self.away / "log").read_text()
        return process

    def terminate(self, process: subprocess.Popen[bytes]) -> None:
        process.terminate()
        (self.folder / "stopped").touch()
        if self.row.stop == "TERM twice":
            # Two that come together count as one.
            time.sleep(3)
            process.terminate()

    def processes(self, folder: Path | None = None) -> set[int]:
        found = set()
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(OSError):
                if os.readlink(f"/proc/{pid}/cwd") == str(folder or self.folder):
                    found.add(int(pid))
        return found

    def kill_all(self) -> None:
        for pid in self.processes() | self.processes(self.away):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)


def observe(row: Row) -> str:
    with Trial(row) as trial:
        try:
            return trial.observe()
        except (AssertionError, subprocess.SubprocessError) as error:
            # One row must not hide the results of the others.
            return f"{error!r}: {(trial.away / 'log').read_text()}"
