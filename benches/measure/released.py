"""The rate of each library, relative to that of the last release."""

import json
import shutil
import statistics
import subprocess
from pathlib import Path

from servers import PATIENCE, ROOT, TARGET, Servers

from . import callers, report
from .ticketing import Single

RELEASE = "de87f944"
PAIRS = 7
CASES = [(mode, tasks) for mode in ("rate", "block") for tasks in (1, 64)]


def build_release(tree: Path) -> dict[str, list[str]]:
    """Builds today's callers with the libraries of the release."""
    tree.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], input=subprocess.check_output(["git", "archive", RELEASE], cwd=ROOT), cwd=tree, check=True)
    shutil.copytree(ROOT / "benches/callers", tree / "benches/callers", dirs_exist_ok=True)
    subprocess.run(["cargo", "build", "--release", "--package=caller", "--target-dir", tree / "target"], cwd=tree / "benches", check=True)
    return {"Rust": [str(tree / "target/release/caller")], **callers.build(tree, tree / "target/callers")}


def rate(command: list[str], root: Path, server: Servers) -> float:
    result = json.loads(subprocess.check_output(command, env=callers.environment(server, root), timeout=PATIENCE))
    return len(result["acquires_us"]) / float(result["seconds"])


def ratio(ours: list[str], theirs: list[str], tree: Path, server: Servers) -> float:
    return statistics.median(rate(ours, ROOT, server) / rate(theirs, tree, server) for _ in range(PAIRS))


def run() -> None:
    tree = TARGET / f"libraries-{RELEASE}"
    blocking = {"Python, blocking": [*callers.PYTHON, "blocking"]}
    ours, theirs = callers.commands() | blocking, build_release(tree) | blocking
    # Without a disk, the client's own CPU decides the rate.
    with Single() as server:
        rows = [
            [name, *(ratio([*ours[name], mode, str(tasks)], [*theirs[name], mode, str(tasks)], tree, server) for mode, tasks in CASES)]
            for name in ours
        ]
    report.show([f"relative to {RELEASE}", *(f"{mode} {tasks}" for mode, tasks in CASES)], rows)
