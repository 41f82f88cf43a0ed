"""The table of real programs: a wrapped command is no worse off than without the wrapper, and ends with its lock."""

import itertools
import os
import shutil
import signal
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from trial import BINARY, Job, Row, observe

CLEANS_UP = "cleans up"


def has_saved_state(folder: Path) -> bool:
    state = "".join(path.read_text() for path in folder.glob("terraform.tfstate"))
    # After a second TERM it exits at once, and loses any resource that a provider is still creating.
    has_given_up = "Two interrupts" in (folder / "away/log").read_text()
    return '"first"' in state and not has_given_up and not any(folder.glob(".terraform.tfstate.lock*"))


# Its shutdown waits for a read from a pipe, which ends two seconds after the stop.
TOFU = Job(
    is_clean=has_saved_state,
    setup="""cd away; mkfifo other.tfstate
        { : >../ready; until [ -e ../stopped ]; do sleep 0.2; done; sleep 2; echo '{"version": 4}'; } >other.tfstate &""",
)

# It removes its lock through a child. With a capability, /proc hides its executable from its own user.
BACKUP = "./restic --no-cache --insecure-no-password -r sftp:host:repo -o sftp.command=/usr/lib/openssh/sftp-server backup --stdin-from-command ./step"
RESTIC = Job(
    is_clean=lambda folder: not any(folder.glob("repo/locks/*")),
    setup="""cp "$RESTIC" restic; setcap cap_dac_read_search+ep restic
        ./restic --no-cache --insecure-no-password -r repo init; chown -R nobody repo""",
    user="nobody",
)

# Each finishes its cleanup after `kill PID`. Most need longer for that than their --kill-after.
PROGRAMS = {
    "./worker.sh": Job(),
    "./worker.py": Job(),
    "node worker.js": Job(),
    "make script": Job(),
    "make python": Job(),
    "make nested": Job(),
    "tofu apply -auto-approve": TOFU,
    "make apply": TOFU,
    BACKUP: RESTIC,
    "celery --app tasks worker --concurrency 1": Job(),
    "npm run --no-update-notifier worker": Job(),
    "uv run --offline --no-project --python /usr/bin/python3 python worker.py": Job(),
    "task step": Job(),
    "su -s /bin/bash nobody -c ./count": Job(),
    "runuser -u nobody ./count": Job(),
    "sudo -u nobody ./worker.py": Job(),
    "sudo -u nobody ./worker.sh": Job(),
    # It sends TERM twice itself.
    'timeout 600 ./worker.sh ""': Job(),
    "tini -s ./worker.py": Job(),
    "tini -s ./worker.sh": Job(),
}
WRAPPED = ("-- {}", "-c 'cd . && {}'")
OF_PROGRAMS = {
    Row(form.format(command), stop, kill_after=1, job=job): result
    for command, job in PROGRAMS.items()
    for stop, forms, result in [("TERM", ("{}", *WRAPPED), CLEANS_UP), ("suspension", WRAPPED, "ends in time")]
    for form in forms
}
# These continue after one TERM, as they do unwrapped.
OF_PROGRAMS |= {Row(form.format(command), "TERM twice"): CLEANS_UP for command in ("task worker", "node patient.js") for form in WRAPPED}

SU = "su -s /bin/bash nobody -c"
WRAPPERS = (
    f"{SU} JOB",
    "su -l -s /bin/bash nobody -c JOB",
    "runuser -s /bin/bash nobody -c JOB",
    "sudo -u nobody JOB",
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
ROWS = [
    Row(form.format(wrapper), stop, place)
    for wrapper, form, place in itertools.product(WRAPPERS, ("-- {}", "-c '{}; exit'"), PLACES)
    for stop in PLACES[place]
]

# Without `exec`, dash would lead the terminal of `script`, and its death would hang up the job.
WITH_SESSIONS = (*WRAPPERS[:5], f"sudo {SU} JOB", 'script -qec "exec JOB" /dev/null')
# A trap on TERM, one on EXIT, and a trapping script that waits for the wrapper's output.
ROWS += [
    Row(f"-c '{caller}{wrapper.replace('JOB', script)}'", stop, place)
    for caller, script in [("", "JOB.term"), ("", "JOB.exit"), ("exec ./capture ", "JOB.lines")]
    for wrapper, place, stop in itertools.product(WITH_SESSIONS, PLACES, ("--max-hold", "TERM"))
    # `script` sends a second TERM, which can end bash in its EXIT trap.
    if script != "JOB.exit" or not wrapper.startswith("script")
]
# A program under a wrapper still shields its own children.
ROWS += [Row(f"-- {words}", "TERM", place) for words in (f"{SU} './database JOB'", "sudo -u nobody ./installer JOB") for place in PLACES]
# TERM arrives once, although the wrapper passes it on.
ROWS += [Row("-- " + wrapper.replace("JOB", '"$PWD/count"'), "--max-hold", "terminal") for wrapper in WRAPPERS[:5]]
ROWS += [Row(f"-- {wrapper} ./count.trap", "TERM", "terminal") for wrapper in (SU, "sudo -u nobody", f"sudo {SU}")]
ROWS += [Row(f"--signal INT -- {SU} ./count", "TERM", "terminal")]

OF_WRAPPERS = dict.fromkeys(ROWS, CLEANS_UP)
# This `setsid` becomes the job, so nothing tells its caller from `installer`.
OF_WRAPPERS |= {Row("-c 'exec ./capture setsid -w JOB.lines'", "TERM", place): "still holds the key" for place in PLACES}
OF_WRAPPERS |= {
    Row(words, "Ctrl-C", "terminal"): result
    for words, result in [
        # The worker got the INT itself, and ignores it.
        ("-- timeout 600 JOB", "is killed"),
        ("-- flock -o JOB.lock JOB", "is killed"),
        ("-c 'flock -o JOB.lock JOB; exit'", "is killed"),
        # As in any script, only the shell gets the INT, and it waits for its child.
        ("-c 'setsid -w JOB; exit'", "still holds the key"),
        ("-c 'timeout 600 JOB; exit'", "still holds the key"),
    ]
}
# The default --kill-after leaves enough time for each cleanup.
OF_WRAPPERS |= {
    row._replace(kill_after=None): result
    for row, result in OF_WRAPPERS.items()
    if result == CLEANS_UP and row.place == "cron" and row.stop in ("--max-hold", "TERM")
}


class Stops(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        # Children would inherit an INT that is ignored.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        # The user `nobody` may be unable to enter the repository.
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        folder.chmod(0o755)
        shutil.copy(BINARY, folder / "ticketing")
        os.environ.update(PATH=f"{folder}:{os.environ['PATH']}", SHELL="/bin/sh")

    def check(self, table: dict[Row, str], at_a_time: int) -> None:
        with ThreadPoolExecutor(at_a_time) as pool:
            results = zip(table, pool.map(observe, table))
            wrong = [f"{row.words} [{row.stop}, {row.place}, {row.kill_after}]: {result}" for row, result in results if result != table[row]]
        self.assertFalse(len(wrong), "\n" + "\n".join(wrong))

    def test_each_cleanup_that_finishes_unwrapped_finishes_wrapped_and_nothing_outlives_a_lease(self) -> None:
        self.check(OF_PROGRAMS, 16)

    def test_a_stop_ends_the_work_under_each_wrapper_and_spares_its_daemon(self) -> None:
        self.check(OF_WRAPPERS, 24)
