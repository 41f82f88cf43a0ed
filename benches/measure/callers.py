"""Builds the programs of benches/callers."""

import functools
import os
import subprocess
import sys
from pathlib import Path

from servers import ROOT, TARGET, Servers

from .processes import program

PYTHON = [sys.executable, "-B", str(ROOT / "benches/callers/caller.py")]


@functools.cache
def build_typescript(root: Path, out: Path) -> list[str]:
    subprocess.run(["tsc", "--project", root / "benches/callers", "--outDir", out], check=True)
    return ["node", str(out / "benches/callers/caller.js")]


@functools.cache
def build(root: Path, out: Path) -> dict[str, list[str]]:
    """Returns the command of each language but Rust, with the libraries of the tree at `root`."""
    sources = root / "benches/callers"
    subprocess.run(["go", "build", "-buildvcs=false", "-o", out / "go", "."], cwd=sources / "go", check=True)
    java = ["-d", str(out), "--source-path", str(root / "clients/java/src/main/java")]
    subprocess.run(["javac", *java, sources / "Caller.java"], check=True)
    return {
        "Go": [str(out / "go")],
        "Java": ["java", "-cp", str(out), "Caller"],
        "TypeScript": build_typescript(root, out),
        "Python, asyncio": [*PYTHON, "asyncio"],
    }


def commands() -> dict[str, list[str]]:
    """Returns the command of each language."""
    return {"Rust": [str(program("caller"))], **build(ROOT, TARGET / "callers")}


def environment(servers: Servers, root: Path = ROOT) -> dict[str, str]:
    addresses = ",".join(f"127.0.0.1:{port}" for port in servers.ports)
    return {**os.environ, "TICKETING_ADDRS": addresses, "PYTHONPATH": str(root / "clients/python/src")}
