"""Builds the services of docs/guide/payments, and runs them as replicas."""

import http.client
import importlib.util
import os
import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

from harness import PATIENCE, ROOT, await_that, free_port, require, run, said

SOURCES = ROOT / "docs/guide/payments"
PYTHON_ENVIRONMENT = {"PYTHONPATH": str(ROOT / "clients/python/src"), "PYTHONDONTWRITEBYTECODE": "1"}
GO_ENVIRONMENT = os.environ | {"GOPROXY": "off"}

# Debian's copies of the modules that payments.go imports, so that its build needs no module proxy.
GO_MODULES = {
    "github.com/lib/pq@v1.0.0": Path("/usr/share/gocode/src/github.com/lib/pq"),
    "github.com/robfig/cron/v3@v3.0.0": Path("/usr/share/gocode/src/github.com/robfig/cron"),
}


def python_service(sources: Path = SOURCES) -> list[str]:
    """Returns the command that starts a replica, without the port."""
    require("psycopg or APScheduler", importlib.util.find_spec("psycopg") and importlib.util.find_spec("apscheduler"))
    return [sys.executable, str(sources / "payments.py")]


def go_service(folder: Path, sources: Path = SOURCES) -> list[str]:
    """Likewise. The file has no module of its own, so the linters of Go run here too."""
    module = folder / "go"
    module.mkdir()
    shutil.copy(sources / "payments.go", module)
    command = build_go(module)
    assert said("gofmt", "-d", ".", cwd=module) == "", "payments.go needs gofmt"
    said("go", "vet", cwd=module, env=GO_ENVIRONMENT)
    return command


def build_go(module: Path, tree: Path = ROOT) -> list[str]:
    """Builds the files in a folder with the library of a checkout, and returns the program."""
    require("Go, lib/pq or robfig/cron", shutil.which("go") and all(map(Path.is_dir, GO_MODULES.values())))
    library, options = tree / "clients/go", {"cwd": module, "env": GO_ENVIRONMENT}
    said("go", "mod", "init", "payments", **options)
    for version, path in (GO_MODULES | {f"{(library / 'go.mod').read_text().split()[1]}@v0.0.0": library}).items():
        said("go", "mod", "edit", f"-require={version}", f"-replace={version}={path}", **options)
    said("go", "build", "-buildvcs=false", **options)
    return [str(module / "payments")]


def create_database(psql: list[str], name: str, sources: Path = SOURCES) -> dict[str, str]:
    """Makes a database with the page's schema, and returns the variables that select it."""
    said(*psql, "-c", f"CREATE DATABASE {name} ENCODING UTF8 TEMPLATE template0")
    said(*psql, "-v", "ON_ERROR_STOP=1", "-f", sources / "schema.sql", name)
    return {"PGDATABASE": name, "PGSSLMODE": "disable"}


class Replica:
    """One replica, which keeps its port and its log when it is restarted. PostgreSQL knows it by its name."""

    def __init__(self, name: str, command: list[str], environment: dict[str, str], folder: Path) -> None:
        self.name, self.port, self.log = name, free_port(), folder / f"{name}.log"
        self.command = [*command, str(self.port)]
        self.environment = environment | PYTHON_ENVIRONMENT | {"PGAPPNAME": name}
        self.process: subprocess.Popen[bytes] | None = None
        # The Unix time from which its scheduler is sure to call.
        self.ready = 0.0

    def start(self) -> None:
        with self.log.open("a") as log:
            self.process = subprocess.Popen(self.command, env=self.environment, stdout=log, stderr=log)
        await_that(f"{self.name} answers", lambda: self.has_ended() or self.request("GET", "/leads"))
        assert not self.has_ended(), self.log.read_text()
        self.ready = time.time()

    def make_up(self) -> subprocess.CompletedProcess[str]:
        """Calls the job by hand, in this replica's environment."""
        return run(*self.command[:-1], "fees", env=self.environment)

    def has_ended(self) -> bool:
        return self.process.poll() is not None

    def await_clean_exit(self) -> None:
        await_that(f"{self.name} exits after TERM", self.has_ended)
        assert self.process.returncode == 0, f"{self.name} exited with {self.process.returncode}"

    def stop(self) -> None:
        self.process.terminate()
        self.await_clean_exit()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def request(self, method: str, path: str) -> tuple[int, str] | None:
        """Returns the status and the text, or None if there was no reply."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE)
        try:
            connection.request(method, path)
            reply = connection.getresponse()
            return reply.status, reply.read().decode().strip()
        except (OSError, http.client.HTTPException):
            return None
        finally:
            connection.close()

    def leads(self) -> bool:
        return self.request("GET", "/leads") == (200, "yes")

    def nights_begun(self) -> list[str]:
        return re.findall(r"charging the fees of (\S+Z)", self.log.read_text())

    def has_lost_a_lock_of_its_job(self, account: str) -> bool:
        """Looks for the library's warning, since the latest job began."""
        since = self.log.read_text().rpartition("charging the fees")[2]
        return bool(re.search(rf"lost ('|key=)(fees|account/{account})\b", since))
