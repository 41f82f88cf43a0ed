"""Stops a job under each real wrapper in each way, and prints what became of its processes as JSON.

machines_wrappers.py runs it as root in a container that has the user `report`.
"""

import contextlib
import json
import os
import secrets
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

PATIENCE = 60
LEASE = 16

# The job dies of any signal. Its worker cleans up after TERM, but must then be killed.
# The worker and the daemon each lock a file for as long as they live.
DAEMON = """#!/bin/sh
cd "$(dirname "$0")"
setsid -f sh -c 'exec 9>daemon; flock 9; echo; exec sleep 600 >&-' </dev/null 2>&1 | read -r line
"""
JOB = DAEMON + """\
sh -c 'trap "" HUP; trap "trap \\"\\" TERM; sleep 0.5; : >cleaned" TERM; exec 9>work; flock 9
    sleep 1; : >ready; while :; do sleep 1; done' >/dev/null 2>&1 &
wait
"""

# Scripts with a trap and a foreground command. Their cleanup counts only if that command has ended.
TRAP = """cd "$(dirname "$0")"; trap 'flock --wait 1 work touch cleaned; exit'"""
SCRIPTS = {
    "job": JOB,
    "job.plain": DAEMON + "exec 9>work; flock 9; sleep 1; : >ready; exec sleep 600\n",
    "job.lines": '#!/bin/sh\ncd "$(dirname "$0")"; ./job.plain; : >continued\n',
    "job.term": f"#!/bin/sh\n{TRAP} TERM; ./job.plain; : >continued\n",
    "job.exit": f"#!/bin/bash\n{TRAP} EXIT; ./job.plain; : >continued\n",
    "capture": f'#!/bin/sh\n{TRAP} TERM; x=$("$@"); : >continued\n',
}

# Each of these runs the job in another session, and still needs it for a moment after TERM.
SHIELDS = {
    # Like unattended-upgrade with dpkg, it waits until its child has finished.
    "installer": """trap : TERM
setsid sh -c '"$0" & until [ -e finish ]; do sleep 0.2; done' "$1" & child=$!
wait; sleep 1; : >finish; wait $child && : >finished""",
    # Like postgres with its backends, it later stops the child itself.
    "database": """trap : TERM
setsid "$1" & child=$!
wait; sleep 1; kill -USR1 $child; wait $child; [ "$(kill -l $?)" = USR1 ] && : >finished""",
    # Like ssh-agent, it starts a helper, and becomes a program that never stops it.
    "agent": """setsid "$1" &
exec sh -c 'trap : TERM; sleep 600 & wait $!; kill $!; sleep 2; [ -e cleaned ] || : >finished'""",
}


def await_that(condition: Callable[[], object]) -> None:
    until = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < until, condition
        time.sleep(0.1)


def succeeds(*command: str | Path) -> bool:
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def observe(port: int, case: list[str]) -> str:
    """Runs `once` with the shell words of a case, on a server of its own."""
    words, place, stop = case
    folder = Path(tempfile.mkdtemp())
    for name, script in SCRIPTS.items():
        (folder / name).write_text(script)
    for name, script in SHIELDS.items():
        (folder / name).write_text(f"#!/bin/sh\n{script}\n")
    for path in (folder, *folder.iterdir()):
        path.chmod(0o777)
    address, admin = f"--addrs=127.0.0.1:{port}", f"127.0.0.1:{port + 1000}"
    is_gone = ["flock", "--nonblock", str(folder / "work"), "true"]

    with contextlib.ExitStack() as stack:

        def start(*command: str, streams: int = subprocess.DEVNULL) -> subprocess.Popen[bytes]:
            process = stack.enter_context(subprocess.Popen(command, stdin=streams, stdout=streams, stderr=streams, cwd=folder))
            stack.callback(process.kill)
            return process

        server = start("env", "ALLOW_VOLATILE_STATE=true", "ticketing", "serve", f"--port={port}", f"--admin-bind={admin}")
        await_that(lambda: succeeds("ticketing", "lock", address, "probe", "--", "true"))
        limit = f"--max-hold={LEASE}" if stop == "--max-hold" else f"--lease={LEASE}"
        line = f"exec ticketing once {address} --id=1 --remember=1h {limit} --kill-after=4 job {words.replace('JOB', str(folder / 'job'))}"
        keyboard, terminal = os.openpty()
        once = start("setsid", "--ctty", "sh", "-c", line, streams=terminal) if place == "terminal" else start("setsid", "sh", "-c", line)
        await_that(lambda: (folder / "ready").exists() or once.poll() is not None)
        if not (folder / "ready").exists():
            return f"exits {once.returncode} before the job is ready"

        if stop == "lost lease":
            server.send_signal(signal.SIGSTOP)
            time.sleep(LEASE)
            in_time = succeeds(*is_gone)
            server.send_signal(signal.SIGCONT)
        elif stop == "forced release":
            flags = ["--force", "--yes", "--reason=test", "--timeout-ms=60s", f"--admin={admin}"]
            subprocess.run(["ticketing", "release", *flags, "job"], stdout=subprocess.DEVNULL, check=True)
            once.wait(PATIENCE)
            in_time = succeeds(*is_gone)
        else:
            successor = start("ticketing", "lock", address, f"--wait={2 * LEASE}", "job", "--", *is_gone)
            if stop == "TERM":
                once.terminate()
            elif stop == "Ctrl-C":
                os.write(keyboard, b"\x03")
            if successor.wait(PATIENCE) == os.EX_TEMPFAIL and not succeeds(*is_gone):
                return "still holds the key"
            in_time = successor.returncode == 0
        once.wait(PATIENCE)
        work = "overlaps" if not in_time else "cleans up" if (folder / "cleaned").exists() else "is killed"
        if stop == "TERM" and any(name in words for name in SHIELDS) and not (folder / "finished").exists():
            work += ", shutdown cut short"
        if (folder / "continued").exists():
            work += ", next line ran"
        return f"{work}, daemon killed" if succeeds("flock", "--nonblock", folder / "daemon", "true") else work


if __name__ == "__main__":
    # Children would inherit an INT that is ignored.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    os.environ["ADMIN_TOKEN"] = os.environ["TICKETING_ADMIN_TOKEN"] = secrets.token_hex()
    with ThreadPoolExecutor(12) as pool:
        json.dump(list(pool.map(observe, range(10_000, 11_000), json.load(sys.stdin))), sys.stdout)
