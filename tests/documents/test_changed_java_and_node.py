"""Runs the services in the READMEs of Java and Node.js, after the first changes that a reader would make."""

import json
import os
import re
import shutil
import tempfile
import time
import unittest
import urllib.request
from datetime import datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from guide_hosts import FAKETIME
from harness import BINARY, PATIENCE, ROOT, await_that, require, run, running, said
from servers import Single

BERLIN = ZoneInfo("Europe/Berlin")

FAKED = {
    "LD_PRELOAD": str(FAKETIME),
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    "FAKETIME_DISABLE_SHM": "1",
    # Leaves the JVM's timed waits alone.
    "FAKETIME_FORCE_MONOTONIC_FIX": "0",
}

# A schedule, and two of its ticks in a row. Both intervals are an hour longer than usual, because the clocks change.
WEEKLY = ("0 0 * * mon", datetime(2027, 10, 25, tzinfo=BERLIN), datetime(2027, 11, 1, tzinfo=BERLIN))
MONTHLY = ("0 0 1 * *", datetime(2027, 10, 1, tzinfo=BERLIN), datetime(2027, 11, 1, tzinfo=BERLIN))


def example(language: str, words: str) -> str:
    """Returns the example with these words in a library's README."""
    page = (ROOT / "clients" / language / "README.md").read_text()
    [code] = [code for code in re.findall(r"(?ms)^```\w+\n(.*?)^```", page) if words in code]
    return code


def change(code: str, pattern: str, replacement: str) -> str:
    changed, count = re.subn(pattern, replacement, code)
    assert count == 1, f"the example has {pattern} {count} times"
    return changed


class Examples:
    """The tests of both languages. A subclass builds the library in `folder`, and adapts the examples."""

    language: str
    folder: Path

    def build(self, code: str) -> list[str]:
        """Returns the command for an example, which then runs until TERM."""
        raise NotImplementedError

    def job(self, schedule: str) -> str:
        """Returns the job's example with this schedule. It prints `began MILLISECONDS` and `call ended`."""
        raise NotImplementedError

    def setUp(self) -> None:
        require("faketime", FAKETIME)
        self.clock = self.folder / "clock"
        self.clock.write_text("+0")
        self.server = Single()
        self.server.environment |= {**FAKED, "FAKETIME_TIMESTAMP_FILE": str(self.clock), "FAKETIME_NO_CACHE": "1"}
        self.enterContext(self.server)
        self.settings = {"PATH": os.environ["PATH"], "TICKETING_ADDRS": self.server.addresses[0]}

    def set_clock(self, now: datetime) -> str:
        """Sets the server's wall clock, and returns its offset for faketime."""
        offset = f"{now.timestamp() - time.time():+.0f}"
        new = self.clock.with_suffix(".new")
        new.write_text(offset)
        new.replace(self.clock)
        return offset

    def expire_records(self, seconds: float) -> None:
        """Removes the records that would expire in this time, because the server's leases ignore a faked clock."""
        with urllib.request.urlopen(f"http://127.0.0.1:{self.server.admin_ports[0]}/v1/locks", timeout=PATIENCE) as page:
            records = [lock for lock in json.load(page)["locks"] if "@" in lock["key"]]
        self.assertTrue(records)
        for record in records:
            if record["remaining_ms"] < seconds * 1000:
                key, run_id = record["key"].split("@")
                said(BINARY, "once", "--forget", f"--id={run_id}", key, env=self.settings)

    def run_until(self, command: list[str], words: str, **variables: str) -> str:
        """Runs a service until it has printed these words, ends it with TERM, and returns its output."""
        log = self.folder / "replica.log"
        environment = self.settings | variables
        with log.open("w") as output, running(*command, env=environment, stdout=output, stderr=output) as process:
            await_that(f"the service prints {words}", lambda: words in log.read_text() or process.poll() is not None)
            self.assertIn(words, log.read_text())
            process.terminate()
            self.assertIn(process.wait(PATIENCE), (0, 143), log.read_text())
        return log.read_text()

    def starts_of_work(self, command: list[str], now: datetime) -> list[float]:
        """Starts a replica at this time, and returns when its first call began the work, if it did."""
        output = self.run_until(command, "call ended", **FAKED, FAKETIME=self.set_clock(now))
        self.assertNotIn("probably not what was meant", output)
        return [int(ms) / 1000 for ms in re.findall(r"began (\d+)", output)]

    def check_schedule(self, schedule: str, tick: datetime, next_tick: datetime) -> None:
        command = self.build(self.job(schedule))
        first, last = tick + timedelta(minutes=1), next_tick - timedelta(minutes=30)
        self.assertEqual(len(self.starts_of_work(command, first)), 1)
        self.expire_records(last.timestamp() - first.timestamp())
        self.assertEqual(self.starts_of_work(command, last), [], "the job ran again")

    def test_a_weekly_job_is_not_repeated(self) -> None:
        self.check_schedule(*WEEKLY)

    def test_a_monthly_job_is_not_repeated(self) -> None:
        self.check_schedule(*MONTHLY)

    def test_a_job_at_midnight_does_not_start_on_the_previous_day(self) -> None:
        schedule, _, midnight = MONTHLY
        command = self.build(self.job(schedule))
        [began] = self.starts_of_work(command, midnight - timedelta(seconds=8))
        self.assertGreaterEqual(began, midnight.timestamp())

    def test_a_leader_resigns_at_term(self) -> None:
        self.run_until(self.build(example(self.language, ".elect(")), "leading with token")
        successor = run(BINARY, "acquire", "--wait=0", "--lease=30", "scheduler", env=self.settings)
        self.assertEqual(successor.returncode, 0, successor.stderr)


class Java(Examples, unittest.TestCase):
    language = "java"

    @classmethod
    def setUpClass(cls) -> None:
        require("Java", shutil.which("javac"))
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.compile(*(ROOT / "clients/java/src/main/java/ticketing").glob("*.java"))

    @classmethod
    def compile(cls, *sources: Path) -> None:
        said("javac", "-J-XX:TieredStopAtLevel=1", "-cp", cls.folder, "-d", cls.folder, *sources)

    def build(self, code: str) -> list[str]:
        source = self.folder / "Example.java"
        source.write_text(change(code, r"Thread.sleep\(\d+\); // A service would run until TERM", "Thread.sleep(1L << 40); //"))
        self.compile(source)
        return ["java", "-cp", str(self.folder), "Example"]

    def job(self, schedule: str) -> str:
        code = change(example(self.language, ".once("), r'schedule\(".*?", ".*?"\)', f'schedule("{schedule}", "{BERLIN}")')
        code = change(code, r"String \w+ = ticket.run", r'System.out.println("began " + System.currentTimeMillis()); \g<0>')
        return change(code, r"if \(result.ran\(\)\).*", r'\g<0> System.out.println("call ended");')


class Node(Examples, unittest.TestCase):
    language = "typescript"

    @classmethod
    def setUpClass(cls) -> None:
        require("TypeScript", shutil.which("tsc"))
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        source, package = ROOT / "clients/typescript", cls.folder / "node_modules/ticketing-client"
        settings = {
            "extends": str(source / "tsconfig.json"),
            "include": [str(source / "src"), str(source / "types")],
            "compilerOptions": {"outDir": str(package / "dist"), "declaration": False, "skipLibCheck": True},
        }
        (cls.folder / "tsconfig.json").write_text(json.dumps(settings))
        said("tsc", "--project", cls.folder)
        shutil.copy(source / "package.json", package)

    def build(self, code: str) -> list[str]:
        source = self.folder / "example.mjs"
        source.write_text(change(code, r".*// Stands in for a deploy.*", ""))
        return ["node", str(source)]

    def job(self, schedule: str) -> str:
        code = example(self.language, "schedule:")
        code = change(code, r'schedule: ".*?", tz: ".*?"', f'schedule: "{schedule}", tz: "{BERLIN}"')
        code = change(code, r"async function chargeFees.*", r'\g<0> console.log(`began ${Date.now()}`);')
        report = 'const once = jobs.once.bind(jobs); jobs.once = (...all) => once(...all).then(ended);'
        ended = 'const ended = (result) => { console.log("call ended"); return result; };'
        return change(code, r"const locks = .*", rf"\g<0> {ended} {report}")
