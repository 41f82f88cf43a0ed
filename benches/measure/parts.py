"""Runs the benchmarks of single parts, which are in benches/parts."""

import os
import re
import subprocess

from . import report
from .processes import TARGET, program

ROUNDS = 200
OPERATIONS_PER_ROUND = 64


def run():
    places = {"CRITERION_HOME": str(TARGET / "criterion"), "TMPDIR": str(TARGET)}
    subprocess.run([program("parts"), "--bench", "--noplot"], env={**os.environ, **places}, check=True)


def instructions(part, rounds):
    valgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={TARGET}/callgrind.{part}"]
    ended = subprocess.run([*valgrind, program("parts"), "repeat", part, str(rounds)], check=True, capture_output=True)
    return int(re.search(rb"Collected : (\d+)", ended.stderr)[1])


def count_instructions():
    rows = []
    for part in ("codec", "lock_table", "coordinator"):
        start = instructions(part, 0)
        rows.append([part, (instructions(part, ROUNDS) - start) // (ROUNDS * OPERATIONS_PER_ROUND)])
    report.show(["part", "instructions for an operation"], rows)
