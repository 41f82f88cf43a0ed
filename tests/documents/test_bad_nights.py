"""Runs every example of the README and the recipes that takes a lock: with its work failing, and with the cluster down.

The examples are found in the pages, so a new one is tested without a change here.
"""

import re
import subprocess
import unittest
from pathlib import Path

from harness import PATIENCE, ROOT, ServerTest, run, running

# The reader's programs. Those that an example calls as ./NAME need no entry.
PROGRAMS = ("make-report", "migrate", "pg_dump", "psql", "terraform")
FAILING_WORK = '#!/bin/sh\ntouch "$HOME/started"\necho half of a result\nexit 3\n'
CANNOT_FAIL = r"""(-- |-c ["'])(true|echo|sleep \d+)\b"""

# A service has nothing better to do than to wait, and must log the outage meanwhile.
SERVICES = r" (reboot|scheduler|worker-ids)\b"
WAIT = r"--wait[ =](\w+)"
# After this wait, the mail about a nightly job still arrives before the morning.
WAIT_SECONDS_MAX = 3 * 3600


def examples() -> list[str]:
    """Returns each call of `once`, `lock` and `acquire` as a line for a shell."""
    found = []
    for page in ("README.md", "docs/guide/RECIPES.md"):
        text = (ROOT / page).read_text().replace("\\\n", "")
        code = re.findall(r"(?s)```\w+\n(.*?)```", text) + re.findall(r"`(ticketing [^`]* KEY\b[^`]*)`", text)
        calls = re.findall(r"ticketing,? (?:once|lock|acquire)\b.*", "\n".join(code))
        assert calls, page
        found += calls
    return [standing_alone(call) for call in found]


def standing_alone(call: str) -> str:
    """Removes what belongs to the surrounding manifest or script, and fills in the placeholders."""
    if call.endswith("]"):
        call = call[:-1].replace(",", "")
    if call.count('"') % 2:
        call = call.removesuffix('"')
    call = re.sub(r" +(# .*|&&?|\|\| exit)$", "", call)
    call = call.replace("${{ strategy.job-index }}", "0").replace("$HOLDER", "run-1-staging")
    return call.replace("ZONE", "UTC").replace("LINE", "make-report").replace("/mnt/backups", ".")


def seconds(duration: str) -> float:
    if duration == "forever":
        return float("inf")
    number, unit = re.fullmatch(r"(\d+)([smhd]?)", duration).groups()
    return int(number) * {"": 1, "s": 1, "m": 60, "h": 3600, "d": 86400}[unit]


class BadNights(ServerTest):
    def home(self, number: int, line: str) -> dict[str, object]:
        """Makes a folder with failing programs and an earlier result, and returns the options that run a line there."""
        home = self.folder / str(number)
        home.mkdir()
        for name in (*PROGRAMS, *re.findall(r"\./([\w.-]+)", line)):
            (home / name).write_text(FAILING_WORK)
            (home / name).chmod(0o755)
        for result in self.results(home, line):
            result.write_text("yesterday's")
        settings = {"HOME": str(home), "PATH": f"{home}:{self.environment['PATH']}"}
        return {"cwd": home, "env": self.cluster.client_settings | settings}

    def results(self, home: Path, line: str) -> list[Path]:
        """Returns the file that the work writes last, if it writes any."""
        names = [] if " acquire " in line else re.findall(r"(?:>|mv \S+ )([\w./]+)", line)
        return [home / name for name in names[-1:]]

    def check_results_are_kept(self, home: Path, line: str) -> None:
        for result in self.results(home, line):
            self.assertEqual(result.read_text(), "yesterday's")

    def test_failed_work_keeps_the_last_result_and_fails_the_call(self) -> None:
        for number, line in enumerate(examples()):
            if re.search(f" acquire | --forget| --show|{CANNOT_FAIL}", line):
                continue
            # Several examples name the same run.
            if " once " in line:
                line = re.sub(r'"?--schedule.*?--tz[ =]\S+( --grace \S+)?|--per \S+|--id \S+ --remember \S+', f"--id={number} --remember=1h", line, count=1)
            # A loaded machine may need more than a short wait.
            line = re.sub(WAIT, f"--wait={PATIENCE}", line)
            with self.subTest(line):
                options = self.home(number, line)
                ended = run("sh", "-c", line, **options)
                self.assertEqual((ended.returncode, (options["cwd"] / "started").exists()), (3, True), ended)
                self.check_results_are_kept(options["cwd"], line)

    def test_an_outage_starts_no_work_and_is_reported(self) -> None:
        self.cluster.kill(*self.cluster.indexes)
        calls = []
        for number, line in enumerate(examples()):
            is_service = bool(re.search(SERVICES, line))
            shortened = line if is_service else re.sub(WAIT, "--wait=1", line)
            options = self.home(number, line) | {"stderr": subprocess.PIPE}
            call = self.enterContext(running("timeout", str(PATIENCE), "sh", "-c", f"exec {shortened}", **options))
            calls.append((line, is_service, options["cwd"], call))
        for line, is_service, home, call in calls:
            with self.subTest(line):
                if is_service:
                    self.assertTrue(any("still waiting for a server" in said for said in call.stderr))
                else:
                    self.check_waits_for_a_limited_time(line)
                    self.assertIn(self.cluster.addresses[0], call.stderr.read())
                    self.assertEqual(call.wait(), 69)
                self.assertFalse((home / "started").exists())
                self.check_results_are_kept(home, line)

    def check_waits_for_a_limited_time(self, line: str) -> None:
        if wait := re.search(WAIT, line):
            self.assertLessEqual(seconds(wait[1]), WAIT_SECONDS_MAX)
        elif not re.search("--forget|--show", line):
            self.assertNotIn(" once ", line, "by default, `once` waits until the next run is due")


class Limits(unittest.TestCase):
    def test_a_scheduled_job_has_a_maximum_hold_that_the_other_hosts_wait_for(self) -> None:
        for line in examples():
            if "--schedule" in line and not re.search(f"--forget|--show|{CANNOT_FAIL}", line):
                with self.subTest(line):
                    hold, wait = re.search(r"--max-hold[ =](\w+)", line), re.search(WAIT, line)
                    self.assertTrue(hold and wait)
                    self.assertLess(seconds(hold[1]), seconds(wait[1]))
