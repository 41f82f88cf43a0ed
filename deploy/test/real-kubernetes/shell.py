"""Runs programs and waits for conditions."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

# Kubernetes is slow on two cores.
PATIENCE_SECONDS = 300


def attempt(*command: object, stdin: str = "", seconds_max: int = PATIENCE_SECONDS) -> subprocess.CompletedProcess[str]:
    """Runs a program, whatever its exit code."""
    words = [str(word) for word in command]
    return subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds_max, check=False)


def run(*command: object, stdin: str = "", seconds_max: int = PATIENCE_SECONDS) -> str:
    """Runs a program that must succeed, and returns its output."""
    ended = attempt(*command, stdin=stdin, seconds_max=seconds_max)
    if ended.returncode != 0:
        raise RuntimeError(f"{ended.args} ended with {ended.returncode}:\n{ended.stdout}{ended.stderr}")
    return ended.stdout


def write(name: str, content: object) -> Path:
    """Writes text, or anything else as JSON, to a file in the working directory."""
    path = Path(name).absolute()
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def spawn(program: str, **flags: object) -> subprocess.Popen[bytes]:
    words = [f"--{flag.replace('_', '-')}={value}" for flag, value in flags.items()]
    with open(f"{program}.log", "w") as log:
        return subprocess.Popen([program, *words], stdout=log, stderr=log)


def get(*what: str) -> Any:
    """Returns objects of Kubernetes."""
    return json.loads(run("kubectl", "get", *what, "--output=json"))


def create(kind: str, metadata: dict[str, Any], **fields: Any) -> None:
    """Creates an object, by default of the core API."""
    item = {"apiVersion": "v1", "kind": kind, "metadata": metadata, **fields}
    run("kubectl", "create", "--filename=-", stdin=json.dumps(item))


def until(what: str, condition: Callable[[], object]) -> None:
    """Waits until a condition holds."""
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {PATIENCE_SECONDS} s: {what}")
        time.sleep(1)
