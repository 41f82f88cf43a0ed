"""Builds the programs of benches/callers."""

import functools
import os
import subprocess
import sys

from servers import ROOT, TARGET, Servers

from .processes import program

SOURCES = ROOT / "benches/callers"
PYTHON = [sys.executable, "-B", str(SOURCES / "caller.py")]


@functools.cache
def commands() -> dict[str, list[str]]:
    """Returns the command of each language."""
    out = TARGET / "callers"
    subprocess.run(["go", "build", "-o", out / "go", "."], cwd=SOURCES / "go", check=True)
    java = ["-d", str(out), "--source-path", str(ROOT / "clients/java/src/main/java")]
    subprocess.run(["javac", *java, SOURCES / "Caller.java"], check=True)
    subprocess.run(["tsc", "--project", SOURCES, "--outDir", out], check=True)
    return {
        "Rust": [str(program("caller"))],
        "Go": [str(out / "go")],
        "Java": ["java", "-cp", str(out), "Caller"],
        "TypeScript": ["node", str(out / "benches/callers/caller.js")],
        "Python, asyncio": [*PYTHON, "asyncio"],
    }


def environment(servers: Servers) -> dict[str, str]:
    addresses = ",".join(f"127.0.0.1:{port}" for port in servers.ports)
    return {**os.environ, "TICKETING_ADDRS": addresses, "PYTHONPATH": str(ROOT / "clients/python/src")}
