#!/usr/bin/env python3
"""Records the README's picture: starts `ticketing dev`, kills its leader, and prints the session as an animated SVG.

    tests/documents/record.py >docs/images/failover.svg

The text is what the commands printed, without the dead node's last log lines.
The pauses are made for reading, and measure nothing.
"""

import html
import re
import tempfile
import textwrap
from pathlib import Path

from harness import BINARY, await_that, run, running

COLUMNS = 120
COLUMN_PIXELS, LINE_PIXELS, MARGIN_PIXELS = 7.9, 18, 14
COMMAND_SECONDS, OUTPUT_SECONDS = 1.8, 0.08
ENVIRONMENT = {"PATH": f"{BINARY.parent}:/usr/bin:/bin"}


def record(log):
    """Returns the lines of the session. `log` is the file with the output of `dev`."""
    lines = []

    def enter(command, code=0):
        ended = run("sh", "-c", command, env=ENVIRONMENT)
        assert ended.returncode == code, ended
        lines.extend([f"$ {command}", *(ended.stderr + ended.stdout).splitlines()])
        return ended.stdout.strip()

    await_that("all nodes are ready", lambda: run(BINARY, "status").returncode == 0 and "Ctrl-C" in log.read_text())
    start = log.read_text()
    lines += ["$ ticketing dev --data-dir=cluster &", *start.splitlines()]
    token = enter("ticketing acquire --lease 120 --output token demo")
    process = re.search(r"leads.*process (\d+)", start)[1]
    enter(f"kill -9 {process}    # the leader")
    await_that("another node leads", lambda: "leads" in log.read_text()[len(start) :])
    lines += [line for line in log.read_text()[len(start) :].splitlines() if "leads" in line]
    enter("ticketing lock --wait 0 demo -- echo mine    # the lock is still held", code=75)
    enter(f"ticketing release demo {token}")
    enter("ticketing lock demo -- sh -c 'echo mine, under token $TICKETING_TOKEN'")
    return [part for line in lines for part in textwrap.wrap(line, COLUMNS) or [""]]


def draw(lines):
    width = round(max(map(len, lines)) * COLUMN_PIXELS) + 2 * MARGIN_PIXELS
    height = len(lines) * LINE_PIXELS + 2 * MARGIN_PIXELS
    print(f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" viewBox="0 0 {width} {height}" xml:space="preserve">')
    print("<style>text { font-family: monospace; font-size: 13px; white-space: pre; animation: show .1s backwards }")
    print("@keyframes show { from { opacity: 0 } } @media (prefers-reduced-motion) { text { animation: none } }</style>")
    print('<rect width="100%" height="100%" rx="6" fill="#1b1f27"/>')
    seconds = -COMMAND_SECONDS
    for row, line in enumerate(lines, 1):
        pause, colour = (COMMAND_SECONDS, "#8be09a") if line.startswith("$ ") else (OUTPUT_SECONDS, "#dde2ea")
        seconds += pause
        place = f'x="{MARGIN_PIXELS}" y="{MARGIN_PIXELS + row * LINE_PIXELS - 5}"'
        print(f'<text {place} fill="{colour}" style="animation-delay: {seconds:.2f}s">{html.escape(line)}</text>')
    print("</svg>")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, open(f"{folder}/log", "w") as output:
        with running("ticketing", "dev", "--data-dir=cluster", cwd=folder, env=ENVIRONMENT, stdout=output):
            draw(record(Path(output.name)))
