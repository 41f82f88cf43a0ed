"""Further cells for the jobs of Java and Node.js, which run in Berlin, and can be called by hand with `now`."""

import time
from datetime import datetime, timedelta
from subprocess import CompletedProcess
from zoneinfo import ZoneInfo

from guide_hosts import FAKETIME
from harness import BINARY, PATIENCE, require, run, said
from servers import Single
from service_cell import STEP_FAILED, Cell, Check, held_locks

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


def call_by_hand(cell: Cell, **variables: str) -> CompletedProcess[str]:
    return run(*cell.command, "now", env=cell.environment | {"REPLICA": "by-hand"} | variables)


class Calendar:
    """Gives a cell a server whose wall clock the test sets."""

    def __init__(self, cell: Cell, schedule: str) -> None:
        require("faketime", FAKETIME)
        self.cell, self.clock, self.server = cell, cell.folder / "clock", Single()
        self.clock.write_text("+0")
        self.server.environment |= {**FAKED, "FAKETIME_TIMESTAMP_FILE": str(self.clock), "FAKETIME_NO_CACHE": "1"}
        cell.stack.enter_context(self.server)
        cell.environment |= {"TICKETING_ADDRS": self.server.addresses[0], "SCHEDULE": schedule}

    def starts_of_work(self, now: datetime) -> list[float]:
        """Calls the job at this time, and returns when its work began, if it did."""
        offset, new = round(now.timestamp() - time.time()), self.clock.with_suffix(".new")
        new.write_text(f"{offset:+}")
        new.replace(self.clock)
        self.cell.steps.clear()
        ended = call_by_hand(self.cell, **FAKED, FAKETIME=f"{offset:+}")
        assert ended.returncode == 0 and "probably not what was meant" not in ended.stdout + ended.stderr, ended
        return [step.began + offset for step in self.cell.steps if step.name == self.cell.service.steps[0]]

    def expire_records(self, seconds: float) -> None:
        """Removes the records that would expire in this time, because the server's leases ignore a faked clock."""
        records = [lock for lock in held_locks(self.server) if "@" in lock["key"]]
        assert records
        for record in records:
            if record["remaining_ms"] < seconds * 1000:
                key, run_id = record["key"].split("@")
                said(BINARY, "once", "--forget", f"--id={run_id}", key, env=self.cell.environment)


def is_not_repeated(schedule: str, tick: datetime, next_tick: datetime) -> Check:
    def check(cell: Cell) -> None:
        calendar = Calendar(cell, schedule)
        first, last = tick + timedelta(minutes=1), next_tick - timedelta(minutes=30)
        assert len(calendar.starts_of_work(first)) == 1, "the job did not run"
        calendar.expire_records(last.timestamp() - first.timestamp())
        assert calendar.starts_of_work(last) == [], "the job ran again"

    return check


def does_not_start_before_midnight(cell: Cell) -> None:
    schedule, _, midnight = MONTHLY
    [began] = Calendar(cell, schedule).starts_of_work(midnight - timedelta(seconds=8))
    assert began >= midnight.timestamp(), "the job began on the previous day"


def both_sides_use_the_zone(cell: Cell) -> None:
    """The job has ticks only around the present, so a scheduler or a call in another zone would have none."""
    times = [datetime.fromtimestamp(time.time() + 60 * minutes, BERLIN) for minutes in range(1, 5)]
    minutes, hours = (",".join({str(getattr(moment, unit)) for moment in times}) for unit in ("minute", "hour"))
    cell.environment["SCHEDULE"] = f"{minutes} {hours} * * *"
    cell.start("a")
    step = cell.await_step("the job begins", lambda _: True)
    assert 0 <= step.began - datetime.fromisoformat(step.run).timestamp() < PATIENCE, f"the run is {step.run}"


def failed_run_is_made_up(cell: Cell) -> None:
    operator = {"TICKETING_ADMIN_ADDRS": f"127.0.0.1:{cell.cluster.admin_ports[0]}"}
    cell.environment["SCHEDULE"] = f"{(int(time.time()) // 60 - 10) % 60} * * * *"
    cell.fails = lambda _: True
    failed = call_by_hand(cell)
    assert failed.returncode != 0 and STEP_FAILED in failed.stderr, failed
    report = run(BINARY, "jobs", "--check", env=operator)
    assert report.returncode != 0 and cell.service.key in report.stdout + report.stderr, report
    cell.fails = lambda _: False
    for _ in range(2):
        ended = call_by_hand(cell)
        assert ended.returncode == 0, ended
        assert [step.name for step in cell.steps if step.succeeded] == list(cell.service.steps)
    said(BINARY, "jobs", "--check", env=operator)


CALENDAR_CELLS: dict[str, Check] = {
    "zone": both_sides_use_the_zone,
    "by-hand": failed_run_is_made_up,
    "weekly": is_not_repeated(*WEEKLY),
    "monthly": is_not_repeated(*MONTHLY),
    "midnight": does_not_start_before_midnight,
}
