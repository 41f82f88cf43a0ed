"""The rows of the table of faults for Python and Go, and their examples that are no services."""

import importlib.util
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path

from harness import FolderTest, require, said
from payment_replicas import build_go, create_database
from service_cell import Cell, Job, Leader, Service
from service_examples import TREE, Example
from service_faults import (
    FAILURES_PER_SECOND_MAX,
    OUTAGE,
    assert_repeats,
    await_candidacies,
    await_later_run,
    await_logged_failure,
    await_record,
    every_other_minute,
    hold_step_of_job,
    outage_while_steps_end,
    stop_during_step,
)

PYTHON, GO = "clients/python/README.md", "clients/go/README.md"
PAYMENTS = "docs/guide/payments"

PYTHON_STEP = """import os, socket

def take_step(run, name):
    with socket.create_connection(("127.0.0.1", int(os.environ["STEP_PORT"]))) as test:
        test.sendall(f"{os.environ['REPLICA']} {run} {name}\\n".encode())
        if test.makefile().read() != "ok\\n":
            raise RuntimeError("the step failed")

"""

GO_STEP = """package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
)

func takeStep(run, name string) error {
	test, err := net.Dial("tcp", "127.0.0.1:"+os.Getenv("STEP_PORT"))
	if err != nil {
		return err
	}
	defer test.Close()
	fmt.Fprintln(test, os.Getenv("REPLICA"), run, name)
	if reply, _ := io.ReadAll(test); string(reply) != "ok\\n" {
		return errors.New("the step failed")
	}
	return nil
}
"""

# Starts a program in each minute that SCHEDULE names, and passes TERM on to it.
CRON = """
import os, signal, subprocess, sys, time

def stop(*_):
    for program in running:
        program.terminate()
    sys.exit(max((program.wait() for program in running), key=abs, default=0))

running, minutes = [], os.environ["SCHEDULE"].split()[0].split(",")
signal.signal(signal.SIGTERM, stop)
while True:
    time.sleep(60 - time.time() % 60)
    running = [program for program in running if program.poll() is None]
    if minutes == ["*"] or str(time.gmtime().tm_min) in minutes:
        running.append(subprocess.Popen(sys.argv[1:]))
"""

# Beat is a thread of the worker, so that the two can share a broker in memory.
CELERY_MAIN = """
import celery.beat, celery.signals

app.conf.broker_url = "memory://"
beat = celery.beat.EmbeddedService(app, thread=True, schedule_filename=os.environ["BEAT_FILES"] + os.environ["REPLICA"])
celery.signals.worker_ready.connect(lambda **_: beat.start(), weak=False)
celery.signals.worker_shutdown.connect(lambda **_: beat.stop(), weak=False)
app.worker_main(["worker", "--concurrency=1", "--without-mingle", "--without-gossip", "--loglevel=info"])
"""


def build_python(code: str, folder: Path, modules: str = "asyncio") -> list[str]:
    """Compiles the modules once. The tools are installed without bytecode, which would cost each replica seconds."""
    python = ["env", f"PYTHONPATH={TREE}/clients/python/src", f"PYTHONPYCACHEPREFIX={folder}", sys.executable, "-u"]
    said(*python, "-c", f"import ticketing.blocking, {modules}", env={})
    (folder / "example.py").write_text(PYTHON_STEP + code)
    return [*python, str(folder / "example.py")]


def build_python_payments(code: str, folder: Path) -> list[str]:
    require("psycopg or APScheduler", importlib.util.find_spec("psycopg") and importlib.util.find_spec("apscheduler"))
    return [*build_python(code, folder, "psycopg, apscheduler.schedulers.background, http.server"), "{port}"]


def build_celery(code: str, folder: Path) -> list[str]:
    require("Celery", importlib.util.find_spec("celery"))
    return build_python(code + CELERY_MAIN, folder, "celery.bin.celery, celery.apps.worker, celery.worker.consumer")


def build_go_example(code: str, folder: Path) -> list[str]:
    (folder / "example.go").write_text(code)
    (folder / "step.go").write_text(GO_STEP)
    return build_go(folder, TREE)


def start_database(cell: Cell) -> None:
    owner = FolderTest()
    cell.stack.callback(owner.doCleanups)
    owner.setUp()
    cell.environment |= create_database(owner.start_postgresql(), "payments", TREE / PAYMENTS) | owner.environment


def start_database_without_fees(cell: Cell) -> None:
    start_database(cell)
    sql(cell, "DELETE FROM accounts")


def sql(cell: Cell, statement: str) -> None:
    said("psql", "-X", "-c", statement, env=cell.environment)


def add_payments(cell: Cell, items: list[str]) -> None:
    sql(cell, f"INSERT INTO payments (id, changes) SELECT unnest(ARRAY{items}), '[]'")


def leader_loses_its_database(cell: Cell) -> None:
    """A refused mail does not end a term, so this is the fault that makes these leaders stand again."""
    cell.start("a", "b")
    cell.await_waiters(1)
    began = time.time()
    sql(cell, "ALTER TABLE payments RENAME TO away")
    cell.await_time(began + OUTAGE)
    cell.await_that("both log it", lambda: all("does not exist" in it.output() for it in cell.replicas.values()))
    sql(cell, "ALTER TABLE away RENAME TO payments")
    for replica in cell.replicas.values():
        failures = replica.output().count("not leading")
        assert failures <= FAILURES_PER_SECOND_MAX * (time.time() - began), f"{failures} failures"
    await_candidacies(cell)


def only_worker(fault: Callable[[Cell, str], None], outcome: str) -> Callable[[Cell], None]:
    """Returns a cell for Celery, whose tasks wait in its queue, and so are no standbys. `fault` gets the replica."""

    def check(cell: Cell) -> None:
        held = hold_step_of_job(cell, cell.service.steps[-1], "a")
        fault(cell, held.replica)
        await_record(cell, held.run, outcome)
        await_later_run(cell, held.run)
        assert_repeats(cell, 1)
        has_complained = bool(re.search(cell.service.complaint, cell.replicas["a"].output()))
        assert has_complained == (outcome == "failed"), "the task's result differs from the run's record"

    return check


def fail_the_step(cell: Cell, _: str) -> None:
    held = cell.steps[-1]
    cell.fails = lambda step: step is held
    cell.release_steps()
    await_logged_failure(cell, held)


def replace_the_worker(cell: Cell, name: str) -> None:
    stop_during_step(cell, name)
    cell.start("b")


def beat_restarts_with_changed_schedule(cell: Cell) -> None:
    """The new schedule has had a tick since beat saved its state under the old one."""
    cell.environment["SCHEDULE"] = f"{(int(time.time()) // 60 - 10) % 60} * * * *"
    cell.start("a")
    cell.await_that("beat has started", lambda: "beat: Starting" in cell.replicas["a"].output())
    cell.terminate("a")
    cell.await_exit("a", 0)
    cell.await_time(time.time() // 60 * 60 + 61)
    tick = every_other_minute(cell, lead_time=60)
    cell.leaving.clear()
    cell.start("a")
    first = cell.await_step("the job begins", lambda _: True)
    assert first.began >= tick, f"the job ran at the start, as {first.run}"
    await_record(cell, first.run, "ok")


SERVICES: list[Service] = [
    Job(
        name="payments.py-job",
        example=Example(f"{PAYMENTS}/payments.py"),
        changes={
            '"FEE_SCHEDULE"': '"SCHEDULE"',
            "book(payment, {ticket.key": 'take_step(payment.split("/")[1], account); book(payment, {ticket.key',
        },
        build=build_python_payments,
        prepare=start_database,
        key="fees",
        steps=("ann", "bob"),
        complaint='Job "nightly.* raised an exception',
        retries=True,
    ),
    Leader(
        name="payments.py-leader",
        example=Example(f"{PAYMENTS}/payments.py"),
        changes={'log.info("receipt for %r", payment)': 'take_step("-", payment)'},
        build=build_python_payments,
        prepare=start_database_without_fees,
        key="receipts",
        enqueue=add_payments,
        extras={"no-database": leader_loses_its_database},
    ),
    Job(
        name="payments.go-job",
        example=Example(f"{PAYMENTS}/payments.go"),
        changes={
            '"FEE_SCHEDULE"': '"SCHEDULE"',
            "return s.book(ctx, payment, map": """
                if err := takeStep(payment[len("fee/"):len(payment)-len(account)-1], account); err != nil { return err }
                return s.book(ctx, payment, map""",
        },
        build=lambda code, folder: [*build_go_example(code, folder), "{port}"],
        prepare=start_database,
        key="fees",
        steps=("ann", "bob"),
        complaint="the fees failed",
        retries=True,
    ),
    Leader(
        name="payments.go-leader",
        example=Example(f"{PAYMENTS}/payments.go"),
        changes={
            'log.Printf("receipt for %q", payment)': 'if err := takeStep("-", payment); err != nil { return err }',
        },
        build=lambda code, folder: [*build_go_example(code, folder), "{port}"],
        prepare=start_database_without_fees,
        key="receipts",
        enqueue=add_payments,
        extras={"no-database": leader_loses_its_database},
    ),
    Job(
        name="celery-job",
        example=Example(PYTHON, "Celery"),
        changes={
            '"0 * * * *"': 'os.environ["SCHEDULE"]',
            'print("writing the report of", sent_at)': (
                'run = ticketing.blocking.current_ticket().run.id; take_step(run, "write"); take_step(run, "book")'
            ),
        },
        build=build_celery,
        prepare=lambda cell: cell.environment.update(BEAT_FILES=f"{cell.folder}/beat-"),
        key="report",
        steps=("write", "book"),
        complaint="raised unexpected|Retry in",
        retries=False,
        extras={
            "fails-once": only_worker(fail_the_step, "failed"),
            "outage": only_worker(lambda cell, _: outage_while_steps_end(cell), "ok"),
            "changed-schedule": beat_restarts_with_changed_schedule,
            "term": only_worker(replace_the_worker, "ok"),
        },
    ),
    Leader(
        name="python-leader",
        example=Example(PYTHON, "await client.elect("),
        changes={
            'print("leading with token", term.token)': 'await asyncio.to_thread(take_step, "-", "-")',
            re.compile(r".*# Ends this example.*"): "",
        },
        build=build_python,
        key="scheduler",
    ),
    Job(
        name="go-job",
        example=Example(GO, "client.Once("),
        changes={
            '"30 4 * * *"': 'os.Getenv("SCHEDULE")',
            re.compile(r'fmt.Println\("writing the report.*\n\treturn nil'): """
                if err := takeStep(ticket.Run().ID, "write"); err != nil { return err }
                return takeStep(ticket.Run().ID, "book")""",
        },
        build=lambda code, folder: [sys.executable, "-c", CRON, *build_go_example(code, folder)],
        key="report",
        steps=("write", "book"),
        # Only log.Fatal begins a line with a date, and does not continue with the library's name.
        complaint=r"(?m)^[\d/]+ [\d:]+ (?!ticketing)",
        retries=False,
        not_applicable={"changed-schedule": "cron starts it at the ticks, and a start in between is a call by hand"},
    ),
    Leader(
        name="go-leader",
        example=Example(GO, "client.Elect("),
        changes={
            re.compile(r'fmt.Println\("leading under token".*'): 'if err := takeStep("-", "-"); err != nil { return err }',
            '\t"fmt"\n': "",
            re.compile(r".*// Ends this example.*"): "",
        },
        build=build_go_example,
        key="scheduler",
    ),
]

ONE_BLOCK = "it runs one block and exits, and a block ends as its bare function would"
EACH_CALL = "each call is one block, and nothing is repeated or scheduled"
TOUR = "a tour of calls, which does no work"
UNIT_TEST = "a unit test, which is no service"

EXEMPT: dict[Example, str] = {
    Example(f"{PAYMENTS}/test_payments.py"): UNIT_TEST,
    Example(PYTHON, 'print("holding"'): ONE_BLOCK,
    Example(PYTHON, "acquire_sticky"): TOUR,
    Example(PYTHON, "django.db"): EACH_CALL,
    Example(PYTHON, "def backfill"): "a script that a person starts; the client's tests run it with a date that fails",
    Example(PYTHON, "CUDA"): ONE_BLOCK,
    Example(PYTHON, "joblib"): EACH_CALL,
    Example(PYTHON, "# tasks.py"): EACH_CALL,
    Example(PYTHON, "MemoryClient"): UNIT_TEST,
    Example(GO, "working under token"): ONE_BLOCK,
    Example(GO, "AcquireSticky"): TOUR,
    Example(GO, "MemoryClient"): UNIT_TEST,
}
