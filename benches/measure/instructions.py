"""Counts the instructions of the parts in benches/parts. Unlike a time, the count does not depend on the machine's load."""

import re
import subprocess

from servers import TARGET

from . import report
from .processes import program

ROUNDS = 200
OPERATIONS_PER_ROUND = 64


def instructions(part: str, rounds: int) -> int:
    valgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={TARGET}/callgrind.{part}"]
    ended = subprocess.run([*valgrind, program("parts"), part, str(rounds)], check=True, capture_output=True)
    return int(re.findall(rb"Collected : (\d+)", ended.stderr)[0])


def run() -> None:
    rows = []
    for part in ("codec", "lock_table", "coordinator"):
        start = instructions(part, 0)
        rows.append([part, (instructions(part, ROUNDS) - start) // (ROUNDS * OPERATIONS_PER_ROUND)])
    report.show(["part", "instructions for an operation"], rows)
