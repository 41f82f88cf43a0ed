"""Tries what the manual says about work under `su`, `sudo` and other wrappers, where that needs a machine of its own.

tests/programs has the table of wrappers and stops.
"""

import itertools
import secrets
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import Network
from harness import await_that, block

# Its child holds a lock on a file that the hosts share.
BACKUP = """#!/bin/sh
exec 9>>/mnt/runs
flock --nonblock 9 && echo "alone on $(hostname)" >&9 || echo overlap >&9
sleep 600
"""

# Ignores TERM, locks a file for as long as it lives, and makes itself hard to see in /proc.
ELUSIVE = """#!/usr/bin/python3
import ctypes, fcntl, os, signal, sys, threading, time
libc, PR_SET_PDEATHSIG, PR_SET_DUMPABLE = ctypes.CDLL(None), 1, 4
signal.signal(signal.SIGTERM, signal.SIG_IGN)
fcntl.flock(os.open(sys.argv[2], os.O_CREAT), fcntl.LOCK_EX)
threading.Thread(target=time.sleep, args=[600]).start()
if sys.argv[1] == "undumpable":
    # A setgid exec does both.
    libc.prctl(PR_SET_PDEATHSIG, 0)
    libc.prctl(PR_SET_DUMPABLE, 0)
else:
    libc.pthread_exit(None)
"""


class Wrappers(unittest.TestCase):
    def setUp(self) -> None:
        self.network = self.enterContext(Network())
        self.host = self.network.machine("web-1", "python3")
        self.host.run("useradd --create-home --shell /bin/bash report")

    def test_work_under_the_sudo_of_an_ordinary_user_is_reported_unless_sudo_comes_first(self) -> None:
        self.host.write("/etc/sudoers.d/report", "report ALL=(ALL) NOPASSWD: ALL\n", "440")
        self.host.write("/usr/local/bin/make-report", "#!/bin/sh\ntrap '' TERM\nexec sleep 600 >&- 2>&-\n", "755")
        self.host.run("systemd-run ticketing serve --allow-volatile-state --port 6000")
        remedy = block("guide/RECIPES.md", "Other users").replace("30m", "8s")
        inside = remedy[remedy.index("ticketing once") :].replace("make-report", "sudo make-report")
        for line, survives in [(remedy, False), (inside, True)]:
            self.host.write("/tmp/line", f"export TICKETING_ADDRS=127.0.0.1:6000\n{line}")
            output = self.host.run("su report -c 'sh /tmp/line' >log 2>&1 || echo exit $?; cat log")
            self.assertIn("exit 76", output)
            self.assertEqual(self.host.succeeds("pgrep -x sleep"), survives)
            self.assertEqual("not permitted to kill" in output and '"sleep"' in output, survives, output)

    def test_work_that_proc_hides_or_shows_as_a_zombie_ends_with_the_lock(self) -> None:
        self.host.write("/usr/local/bin/elusive", ELUSIVE, "755")
        self.host.run("systemd-run ticketing serve; mount -o remount,hidepid=2 /proc")
        forms = ("-- {}", "-c '{}; exit'", "-- setsid -w {}")
        for number, (kind, form) in enumerate(itertools.product(("undumpable", "pthread_exit"), forms)):
            with self.subTest(kind=kind, form=form):
                file = f"/tmp/work-{number}"
                line = f"ticketing lock --max-hold 8 --kill-after 2 job {form.format(f'elusive {kind} {file}')}"
                self.assertIn("exit 76", self.host.run(f"runuser -u report -- {line} >log 2>&1 || echo exit $?; cat log"))
                self.assertTrue(self.host.succeeds(f"flock --nonblock 9 9<{file}"))

    def test_two_hosts_do_not_overlap_when_a_job_under_su_hangs(self) -> None:
        hosts = [self.host, self.network.machine("web-2", "python3")]
        token = secrets.token_hex()
        self.host.run(f"install -m 666 /dev/null /mnt/runs; systemd-run ticketing serve --allow-volatile-state --bind $(hostname -i) --auth-token {token}")
        settings = f"TICKETING_ADDRS=web-1:5225\nTICKETING_AUTH_TOKEN={token}"
        for host in hosts:
            host.run("useradd --create-home --shell /bin/bash postgres")
            host.write("/home/postgres/backup.sh", BACKUP, "755")
            host.write("crontab", f"{settings}\n* * * * * ticketing once --id 1 --remember 1h --max-hold 16 backup -c 'su - postgres -c ./backup.sh'\n")
        for host in hosts:
            host.run("crontab crontab; systemctl start cron")
        await_that("both hosts have run it", lambda: len(set(self.runs())) > 1, pause=0.5)
        self.assertEqual(set(self.runs()), {"alone on web-1", "alone on web-2"})

    def runs(self) -> list[str]:
        return self.host.run("cat /mnt/runs").splitlines()
