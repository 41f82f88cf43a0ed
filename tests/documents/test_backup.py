"""The lines that write a new file and rename it: a runner that wakes up late must not spoil its successor's result."""

import contextlib
import os
import re
import signal
import subprocess
import unittest
from pathlib import Path

from harness import (
    PATIENCE,
    ROOT,
    ServerTest,
    avoid_tick,
    await_that,
    readme_crontab,
    run,
    running,
    said,
)

# Without cron's five fields.
LINE = readme_crontab()[1].split(maxsplit=5)[5]

# One note in the middle is so long that it is stored apart, behind an index of its own.
ORDERS = """
CREATE TABLE orders (id int, note text);
ALTER TABLE orders ALTER note SET STORAGE EXTERNAL;
INSERT INTO orders SELECT id, repeat(md5(id::text), CASE id WHEN 30000 THEN 1000 ELSE 1 END) FROM generate_series(1, 60000) id;
"""
INDEX_OF_LONG_NOTES = "SELECT indexrelid::regclass FROM pg_index JOIN pg_class ON indrelid = reltoastrelid WHERE relname = 'orders'"


def with_descendants(pid):
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return [pid, *(it for child in children for it in with_descendants(int(child)))]


def send(pids, number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class FrozenRunner(ServerTest):
    def start(self, line):
        return self.enterContext(running("sh", "-c", f"exec {line}", env=self.environment))

    def freeze_in_mid_dump(self, line, folder):
        """Starts a runner and stops it. Returns it, and the ids of its processes, of which the last is `pg_dump`."""
        runner, new = self.start(line), folder / "shop.new"
        await_that("a part of the dump is written", lambda: new.stat().st_size > 100_000)
        pids = with_descendants(runner.pid)
        self.addCleanup(send, pids, signal.SIGCONT)
        send(pids, signal.SIGSTOP)
        return runner, pids

    def test_only_the_removal_of_the_new_file_keeps_it_from_spoiling_the_backup(self):
        psql = self.start_postgresql()
        said(*psql, "-c", "CREATE DATABASE shop")
        psql += ["-d", "shop"]
        said(*psql, "-c", ORDERS)
        self.environment |= self.cluster.client_settings
        avoid_tick(LINE)
        # This holds up each dump at the long note, so no result depends on its speed.
        blocker = self.enterContext(running(*psql, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        print(f"BEGIN; REINDEX INDEX {said(*psql, '-c', INDEX_OF_LONG_NOTES)}; SELECT 'held';", file=blocker.stdin, flush=True)
        self.assertEqual(blocker.stdout.readline(), "held\n")

        lines, frozen = {}, {}
        for key, line in {"cured": LINE, "control": LINE.replace("rm -f shop.new && ", "")}.items():
            (self.folder / key).mkdir()
            lines[key] = line.replace(" backup ", f" {key} ").replace("/mnt/backups", str(self.folder / key))
            frozen[key] = self.freeze_in_mid_dump(lines[key], self.folder / key)
        blocker.communicate("DELETE FROM orders WHERE id % 7 = 0; COMMIT;", PATIENCE)
        successors = [self.start(line) for line in lines.values()]
        self.assertEqual([successor.wait(PATIENCE) for successor in successors], [0, 0])

        def restore(key):
            return run("pg_restore", "--file=-", self.folder / key / "shop.dump", errors="replace")

        before = {key: (self.folder / key / "shop.dump").read_bytes() for key in lines}
        self.assertEqual([restore(key).returncode for key in lines], [0, 0])
        for key, (runner, pids) in frozen.items():
            send(pids[-1:], signal.SIGCONT)
            status = Path(f"/proc/{pids[-1]}/status")
            await_that("the late dump ends", lambda status=status: "zombie" in status.read_text())
            send(pids, signal.SIGCONT)
            self.assertNotEqual(runner.wait(PATIENCE), 0)
            self.assertRegex(said("sh", "-c", lines[key].partition(" -c ")[0] + " --show", env=self.environment), r" ok\b")
        self.assertEqual((self.folder / "cured/shop.dump").read_bytes(), before["cured"])
        self.assertNotEqual(restore("control").returncode, 0)


class AllLines(unittest.TestCase):
    def test_a_file_that_is_written_and_renamed_is_removed_first(self):
        pages = said("git", "ls-files", "*.md", "src/*.txt", ":!CHANGELOG.md", cwd=ROOT).splitlines()
        found = [it for page in pages for it in re.findall(r"(?m)^(.*)> ?([\w./-]+)\)? && mv \2 ", (ROOT / page).read_text())]
        self.assertIn("shop.new", [name for _, name in found])
        for before, name in found:
            self.assertIn(f"rm -f {name} && ", before)
