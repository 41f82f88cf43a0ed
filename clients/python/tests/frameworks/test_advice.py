"""The README's recipes and remedies, as written and with the first change that a reader makes."""

from __future__ import annotations

import importlib.metadata
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from test_frameworks import PATIENCE, readme_example

import ticketing.blocking
from ticketing.pytest_plugin import Server

Start = Callable[[str], "subprocess.Popen[str]"]

#: `PyDLL` keeps the GIL during a call.
KEEP_GIL = "import ctypes; print(flush=True); ctypes.PyDLL(None).sleep(5)"

CLIENT = "import signal, sys, time, ticketing.blocking\nclient = ticketing.blocking.Client.from_env()\n"


def readme_text(beginning: str) -> str:
    """Returns the one piece of inline code, or the one command, that begins like this."""
    readme = importlib.metadata.metadata("ticketing-client").get_payload()
    [text] = re.findall(rf"(?m)(?:`|^)({re.escape(beginning)}[^`\n]*)", readme)
    return text


def changed(text: str, old: str, new: str) -> str:
    assert old in text
    return text.replace(old, new)


@pytest.fixture
def shell(request: pytest.FixtureRequest, ticketing_server: Server, tmp_path: Path) -> Iterator[Start]:
    """Starts a line in which `ticketing` and `python` are those under test."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/ticketing").symlink_to(shutil.which(request.config.getoption("--ticketing-binary")))
    environment = {
        **os.environ,
        "PATH": os.pathsep.join([str(tmp_path / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]]),
        "PYTHONUNBUFFERED": "1",
        "TICKETING_ADDRS": ",".join(ticketing_server.addresses),
        "TICKETING_AUTH_TOKEN": ticketing_server.auth_token,
    }
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
    processes = []

    def start(line: str) -> subprocess.Popen[str]:
        processes.append(subprocess.Popen(["sh", "-c", f"exec {line}"], cwd=tmp_path, env=environment, **pipes))
        return processes[-1]

    yield start
    for process in processes:
        process.kill()
        process.wait()


@pytest.fixture
def python(shell: Start, tmp_path: Path) -> Start:
    def start(program: str) -> subprocess.Popen[str]:
        script = tmp_path / f"script{len(list(tmp_path.glob('*.py')))}.py"
        script.write_text(program)
        return shell(f"python {script}")

    return start


def finish(process: subprocess.Popen[str], code: int = 0) -> tuple[str, str]:
    output, errors = process.communicate(timeout=PATIENCE)
    assert process.returncode == code, errors
    return output, errors


def test_a_call_that_keeps_the_gil_loses_a_short_lease_and_both_remedies_keep_the_lock(
    python: Start, shell: Start, tmp_path: Path
) -> None:
    """The call takes a ninth of the README's 45 s, and the leases are shortened likewise."""
    longer = changed(readme_text('client.lock("model"'), "135", "15")
    (tmp_path / "train.py").write_text(KEEP_GIL)
    wrapped = changed(readme_text("ticketing lock model"), " model ", " --lease 4 wrapped ")
    short = python(f'{CLIENT}with client.lock("short", lease=3): {KEEP_GIL}')
    remedies = [python(f"{CLIENT}with {longer} as ticket: {KEEP_GIL}; assert not ticket.loss"), shell(wrapped)]
    lost = "LockLost: the lock was lost before the work was done: the lease was not renewed in time\n"
    assert finish(short, 1)[1].endswith(lost)
    for process in remedies:
        finish(process)


def test_a_check_straight_after_such_a_call_succeeds(python: Start) -> None:
    """The call ends 11 s after the grant, within the last third of the lease."""
    keep_gil = changed(KEEP_GIL, "sleep(5)", "sleep(11)")
    block = 'client.lock("a", lease=16)'
    finish(python(f"{CLIENT}with {block} as ticket: {keep_gil}; assert not ticket.loss"))


@pytest.mark.parametrize("kind", ["blocking", "asyncio"])
def test_the_handlers_for_sigterm_release_the_lock(
    python: Start, ticketing_client: ticketing.blocking.Client, kind: str
) -> None:
    programs = {
        "blocking": f"""{CLIENT}{readme_text("signal.signal(")}
with client.lock("a", lease=250):
    print(flush=True)
    time.sleep(250)
""",
        "asyncio": f"""import asyncio, signal, ticketing
async def main():
    {readme_text("asyncio.get_running_loop()")}
    async with ticketing.Client.from_env() as client, client.lock("a", lease=250):
        print(flush=True)
        await asyncio.sleep(250)
asyncio.run(main())
""",
    }
    process = python(programs[kind])
    assert process.stdout.readline() == "\n"
    process.send_signal(signal.SIGTERM)
    process.wait(PATIENCE)
    assert ticketing_client.holders("a") == []


def test_the_celery_recipe_remembers_a_monthly_run_for_as_long_as_a_late_beat_can_send_it(
    python: Start,
) -> None:
    monthly = changed(readme_example("Celery"), '"0 * * * *"', '"0 0 1 * *"')
    monthly = changed(monthly, "INTERVAL = 3600", "INTERVAL = 31 * 86_400")
    check = """
report(time.time())
record = time.strftime("report@%Y-%m-01T00:00Z", time.gmtime())
print(client.renew_sticky(record, "once", 1).remaining)
"""
    assert float(finish(python(monthly + check))[0].split()[-1]) > 32 * 86_400


@pytest.mark.parametrize(("name", "after_a_change"), [('f"report at {SCHEDULE}"', False), ('"report"', True)])
def test_beat_makes_up_a_missed_tick_but_not_the_tick_of_a_new_schedule(
    python: Start, name: str, after_a_change: bool
) -> None:
    def is_due_at_start(schedule: str, now: str) -> bool:
        recipe = changed(changed(readme_example("Celery"), "0 * * * *", schedule), 'f"report at {SCHEDULE}"', name)
        start = """
beat = celery.beat.PersistentScheduler(app, schedule_filename="beat")
print(any(entry.is_due().is_due for entry in beat.schedule.values()))
beat.close()
"""
        freeze = f"import celery.beat, freezegun; freezegun.freeze_time({now!r}).start()\n"
        return finish(python(freeze + recipe + start))[0] == "True\n"

    assert not is_due_at_start("30 1 * * *", "2027-03-01 02:00")
    assert is_due_at_start("30 4 * * *", "2027-03-01 12:00") == after_a_change
    assert is_due_at_start("30 4 * * *", "2027-03-02 12:00")


def test_a_backfill_reports_a_failed_date_and_repeats_only_that_one(python: Start) -> None:
    recipe = readme_example("def backfill")
    output, errors = finish(python(changed(recipe, '    print("l', '    assert day.day != 2\n    print("l')), 1)
    assert (output.count("loading"), "2027-01-02 failed" in errors) == (6, True)
    assert finish(python(recipe))[0] == "loading 2027-01-02\n"
    assert finish(python(changed(recipe, '"v1"', '"v2"')))[0].count("loading") == 7


def test_both_forms_of_gpu_slots_share_the_gpus_and_a_fifth_program_waits(
    python: Start, shell: Start, tmp_path: Path, ticketing_client: ticketing.blocking.Client
) -> None:
    recipe = changed(readme_example("CUDA"), "  # Import your framework here.", "; input()")
    (tmp_path / "train.py").write_text('import os; print("on", os.environ["CUDA_VISIBLE_DEVICES"]); input()')
    programs = [python(recipe), python(recipe), *(shell(readme_text("ticketing lock --permits")) for _ in range(2))]
    slots = [program.stdout.readline().split()[-1] for program in programs]
    assert sorted(slots) == ["0", "1", "2", "3"]
    assert ticketing_client.try_acquire(f"gpu/{socket.gethostname()}", permits=4, lease=30) is None
    fifth = python(recipe)
    for program in programs:
        program.communicate("\n", PATIENCE)
        if program is programs[0]:
            assert fifth.stdout.readline().split()[-1] == slots[0]


def test_joblib_cannot_pickle_the_main_scripts_client_and_both_forms_work(python: Start, tmp_path: Path) -> None:
    inside, module = readme_example("joblib"), readme_example("# tasks.py")
    main = f"from joblib import Parallel, delayed\n{inside.splitlines()[-1]}\n"
    assert "Could not pickle" in finish(python(module + main), 1)[1]
    (tmp_path / "tasks.py").write_text(module)
    for program in (inside, f"{readme_text('from tasks import')}\n{main}"):
        assert finish(python(program)) == (f"{[f'shard/{shard}' for shard in range(4)]}\n", "")
