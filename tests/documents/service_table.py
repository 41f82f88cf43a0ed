"""Applies each fault of service_faults.py to each example that is a service, and prints the table.

    python3 tests/documents/service_table.py [PATTERN...]

A pattern such as `java-job/term` or `*-leader/*` selects cells. SOURCE_TREE selects another checkout's examples.
"""

import contextlib
import sys
import tempfile
import time
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from pathlib import Path

import service_rows_java_node_rust
import service_rows_python_go
from service_cell import Cell, Check, Job, Service
from service_faults import cells_of

GROUPS = (service_rows_java_node_rust, service_rows_python_go)
SERVICES: list[Service] = [service for group in GROUPS for service in group.SERVICES]
EXEMPT = {example: reason for group in GROUPS for example, reason in group.EXEMPT.items()}

# Cells mostly wait, so many can run side by side. Their starts need the CPU, so they are some seconds apart.
CELLS_AT_ONCE = 16
SECONDS_BETWEEN_STARTS = 2


def failure(name: str, details: str = "") -> str:
    """Reports the exception that is being handled, and returns the cell's result."""
    error = sys.exception()
    if isinstance(error, unittest.SkipTest):
        print(f"not run: {name}: {error}", flush=True)
        return "not run"
    print(f"=== {name}\n{traceback.format_exc()}{details}\n", flush=True)
    return f"FAILED: {error!s:.120}".splitlines()[0]


def run_cell(name: str, service: Service, command: list[str], check: Check) -> str:
    began, cell = time.monotonic(), None
    with contextlib.ExitStack() as stack:
        try:
            cell = Cell(service, command, stack)
            check(cell)
        except Exception:  # noqa: BLE001 - one failure must not hide the others.
            return failure(name, cell.describe() if cell else "")
    print(f"{name} passed in {time.monotonic() - began:.0f} s", flush=True)
    return "ok"


def main(patterns: list[str]) -> int:
    results: dict[str, str] = {}
    cells = []
    with tempfile.TemporaryDirectory() as builds:
        for service in SERVICES:
            checks = {}
            for fault, check in cells_of(service).items():
                name = f"{service.name}/{fault}"
                if not any(fnmatch(name, pattern) for pattern in patterns):
                    continue
                if isinstance(check, str):
                    results[name] = f"does not apply: {check}"
                else:
                    results[name], checks[name] = "", check
            if not checks:
                continue
            folder = Path(builds, service.name)
            folder.mkdir()
            try:
                command = service.build(service.example.changed(service.changes), folder)
            except Exception:  # noqa: BLE001 - one failure must not hide the others.
                results |= dict.fromkeys(checks, failure(service.name))
            else:
                cells += [(name, service, command, check) for name, check in checks.items()]
        # The jobs take longest, so they begin first.
        cells.sort(key=lambda cell: not isinstance(cell[1], Job))
        with ThreadPoolExecutor(CELLS_AT_ONCE) as pool:
            running = {}
            for cell in cells:
                running[cell[0]] = pool.submit(run_cell, *cell)
                time.sleep(SECONDS_BETWEEN_STARTS)
        results |= {name: future.result() for name, future in running.items()}
    if not results:
        sys.exit("no cell matches")
    for name, result in results.items():
        print(f"{name:40} {result}")
    return any(result.startswith("FAILED") for result in results.values())


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or ["*"]))
