"""Tries what the manual says about work under `su`, `sudo` and other wrappers, with the real programs and real cron."""

import itertools
import json
import secrets
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import Network, docker
from harness import PATIENCE, await_that, block

WRAPPERS = (
    "su report -c JOB",
    "su - report -c JOB",
    "runuser report -c JOB",
    "sudo -u report JOB",
    "setsid -w JOB",
    "script -qec JOB /dev/null",
    "timeout 600 JOB",
    "flock -o JOB.lock JOB",
    "./installer JOB",
    "./database JOB",
    "./agent JOB",
)
STOPS = ("--max-hold", "lost lease", "forced release", "TERM")
PLACES = {"cron": STOPS, "terminal": (*STOPS, "Ctrl-C")}
CASES = [
    (form.format(wrapper), place, stop)
    for wrapper, form, place in itertools.product(WRAPPERS, ("-- {}", "-c '{}; exit'"), PLACES)
    for stop in PLACES[place]
]

# Without `exec`, dash would lead the terminal of `script`, and its death would hang up the job.
WITH_SESSIONS = (*WRAPPERS[:5], "sudo su report -c JOB", 'script -qec "exec JOB" /dev/null')
# A trap on TERM, one on EXIT, and a trapping script that waits for the wrapper's output.
CASES += [
    (f"-c '{caller}{wrapper.replace('JOB', script)}'", place, stop)
    for caller, script in [("", "JOB.term"), ("", "JOB.exit"), ("exec ./capture ", "JOB.lines")]
    for wrapper, place, stop in itertools.product(WITH_SESSIONS, PLACES, ("--max-hold", "TERM"))
    # A second TERM can end bash in its EXIT trap. `script` sends two, and without a terminal `sudo` repeats its group's.
    if script != "JOB.exit" or not (wrapper.startswith("script") or (wrapper.startswith("sudo -u") and place == "cron"))
]
# A program under a wrapper still shields its own children.
CASES += [(f"-- {words}", place, "TERM") for words in ("su report -c './database JOB'", "sudo -u report ./installer JOB") for place in PLACES]

# This `setsid` becomes the job, so nothing tells its caller from `installer`.
SHIELDED = {("-c 'exec ./capture setsid -w JOB.lines'", place, "TERM"): "still holds the key" for place in PLACES}

# In all other cases the work cleans up, and is gone in time.
AFTER_CTRL_C = {
    # The worker got the INT itself, and ignores it.
    "-- timeout 600 JOB": "is killed",
    "-- flock -o JOB.lock JOB": "is killed",
    "-c 'flock -o JOB.lock JOB; exit'": "is killed",
    # As in any script, only the shell gets the INT, and it waits for its child.
    "-c 'setsid -w JOB; exit'": "still holds the key",
    "-c 'timeout 600 JOB; exit'": "still holds the key",
}

# Its child holds a lock on a file that the hosts share.
BACKUP = """#!/bin/sh
exec 9>>/mnt/runs
flock --nonblock 9 && echo "alone on $(hostname)" >&9 || echo overlap >&9
sleep 600
"""

# Notes each TERM, and exits a second after the first.
COUNTER = """#!/usr/bin/python3
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
open("/tmp/counting", "w").close()
patience = 600
while signal.sigtimedwait([signal.SIGTERM], patience):
    print("got TERM", flush=True)
    patience = 1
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
    maxDiff = None

    def setUp(self) -> None:
        self.network = self.enterContext(Network())
        self.host = self.network.machine("web-1", "python3")
        self.host.run("useradd --create-home --shell /bin/bash report")

    def table(self) -> dict[tuple[str, str, str], str]:
        self.host.write("wrappers.py", Path(__file__).with_name("wrappers.py").read_text())
        command = ["exec", "--interactive", self.host.container, "python3", "wrappers.py"]
        return dict(zip(CASES, json.loads(docker(*command, stdin=json.dumps(CASES).encode(), timeout=15 * PATIENCE))))

    def test_a_stop_ends_the_work_under_each_wrapper_and_spares_its_daemon(self) -> None:
        unusual = {case: result for case, result in self.table().items() if result != "cleans up"}
        self.assertEqual(unusual, SHIELDED | {(words, "terminal", "Ctrl-C"): result for words, result in AFTER_CTRL_C.items()})

    def test_a_wrapper_that_relays_term_does_not_double_it(self) -> None:
        self.host.write("/usr/local/bin/count", COUNTER, "755")
        self.host.run("systemd-run ticketing serve")
        for wrapper in WRAPPERS[:5]:
            line = f"rm -f /tmp/counting; ticketing lock --max-hold 8 --kill-after 4 job -- {wrapper.replace('JOB', 'count')}; true"
            output = docker("exec", "--tty", self.host.container, "sh", "-c", line).decode()
            self.assertEqual(output.count("got TERM"), 1, f"{wrapper}: {output}")

    def test_a_forwarded_stop_reaches_a_program_under_a_wrapper_once(self) -> None:
        self.host.write("/usr/local/bin/count", COUNTER, "755")
        self.host.write("/usr/local/bin/trapping", "#!/bin/sh\ntrap : TERM\ncount\n", "755")
        self.host.run("systemd-run ticketing serve")
        scripts = [f"-- {wrapper} trapping" for wrapper in ("su report -c", "sudo -u report", "sudo su report -c")]
        for words in [*scripts, "--signal INT -- su report -c count"]:
            stop = "until rm /tmp/counting 2>&-; do sleep 0.1; done; kill $$"
            line = f"({stop}) & exec ticketing lock job {words}"
            output = docker("exec", "--tty", self.host.container, "sh", "-c", 'sh -c "$0"; true', line).decode()
            self.assertEqual((output.count("got TERM"), "KeyboardInterrupt" in output), (1, False), f"{words}: {output}")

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
