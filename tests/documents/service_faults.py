"""The five faults that every example of a service must survive.

After each of them, no finished step is repeated without a bound, no finished work is reported as not started, and the
job or the candidacy continues. The clocks are real, so a job's cell waits for up to three ticks.
"""

import re
import time
from collections.abc import Callable

from harness import BINARY, said
from service_cell import STEP_FAILED, Cell, Check, Job, Leader, Service, Step, Task

# Seconds. This is longer than the attempts of a release, and than a leader's default lease.
OUTAGE = 13

# The items for a leader with a queue, and the one at which its faults happen.
ITEMS = [f"item-{number:02}" for number in range(20)]
BAD_ITEM = ITEMS[4]

# A leader may repeat an item whose term ended before the item was marked as done.
ITEM_REPEATS_MAX = 2

# For each candidate. A leader that does not pause after a failure makes hundreds of attempts a second.
FAILURES_PER_SECOND_MAX = 2


def first_time(condition: Callable[[Step], bool]) -> Callable[[Step], bool]:
    """Returns a condition that holds only for the first step that meets this one."""
    first: dict[str, Step] = {}
    return lambda step: condition(step) and first.setdefault("step", step) is step


def outage_while_steps_end(cell: Cell) -> None:
    cell.cluster.kill(0)
    cell.release_steps()
    cell.await_time(time.time() + OUTAGE)
    cell.cluster.start(0)
    cell.cluster.leader()


def assert_repeats(cell: Cell, maximum: int) -> None:
    for (run, name), count in cell.finished().items():
        assert name == "-" or count <= maximum, f"the step {name} of the run {run} was done {count} times"


def await_logged_failure(cell: Cell, step: Step) -> None:
    cell.await_that("the failure is logged", lambda: STEP_FAILED in cell.replicas[step.replica].output())


def stop_standby(cell: Cell, active: str) -> None:
    """Stops one of the two replicas that wait for the key, which must not wait for the active one."""
    cell.await_waiters(2)
    standby = next(name for name in cell.replicas if name != active)
    cell.terminate(standby)
    cell.await_exit(standby, cell.service.clean_exit)
    cell.await_waiters(1)


def stop_during_step(cell: Cell, active: str) -> None:
    """Stops the replica whose step is in progress. Its grant must be gone when it has exited."""
    token = cell.lock()["token"]
    cell.terminate(active)
    cell.await_time(time.time() + 2)
    cell.release_steps()
    cell.await_exit(active, cell.service.clean_exit)
    assert cell.lock().get("token") != token, "the key stays held until its lease ends"


def tick_every(cell: Cell, minutes: int, lead_time: float) -> float:
    """Sets the schedule. Returns its next tick, which is the first full minute after the lead time."""
    minute = int(time.time() + lead_time) // 60 + 1
    cell.environment["SCHEDULE"] = f"{','.join(map(str, range(minute % minutes, 60, minutes)))} * * * *"
    return minute * 60


def every_other_minute(cell: Cell, lead_time: float) -> float:
    return tick_every(cell, 2, lead_time)


def await_record(cell: Cell, run: str, outcome: str) -> None:
    label = cell.await_that(f"the run {run} is recorded", lambda: cell.lock(f"@{run}").get("label"))
    assert label.endswith(outcome), f"the run {run} is recorded as {label}"


def await_later_run(cell: Cell, run: str) -> None:
    last = cell.service.steps[-1]
    later = cell.await_step("a later run ends", lambda step: step.run > run and step.name == last and step.succeeded)
    await_record(cell, later.run, "ok")


def hold_step_of_job(cell: Cell, name: str, *replicas: str) -> Step:
    """Starts the replicas, and returns when one of them is in this step and the others stand by."""
    cell.holds = lambda step: step.name == name
    cell.start(*replicas)
    held = cell.await_step("the job begins", cell.holds)
    cell.await_waiters(len(replicas) - 1)
    return held


def job_step_fails_once(cell: Cell) -> None:
    job = cell.service
    failed = hold_step_of_job(cell, job.steps[-1], "a", "b")
    cell.fails = lambda step: step is failed
    cell.release_steps()
    await_logged_failure(cell, failed)
    assert re.search(job.complaint, cell.replicas[failed.replica].output()), "the failure has another message"
    await_record(cell, failed.run, "ok" if job.retries else "failed")
    await_later_run(cell, failed.run)
    assert_repeats(cell, 2 if job.retries else 1)


def job_step_always_fails(cell: Cell) -> None:
    """The ticks are three minutes apart, so that a service which calls each minute would repeat the first step."""
    tick = tick_every(cell, minutes=3, lead_time=20)
    cell.fails = lambda step: step.name == cell.service.steps[-1]
    cell.start("a", "b")
    # A replica that starts too slowly for this tick must have enough patience left for the next.
    cell.await_time(tick + 60)
    failed = cell.await_step("a step fails", lambda step: step.succeeded is False and step.began >= tick)
    cell.await_time(failed.began // 60 * 60 + 170)
    cell.fails = lambda _: False
    assert_repeats(cell, len(cell.replicas))
    await_later_run(cell, failed.run)


def job_ends_in_outage(cell: Cell) -> None:
    held = hold_step_of_job(cell, cell.service.steps[-1], "a", "b")
    outage_while_steps_end(cell)
    await_record(cell, held.run, "ok")
    await_later_run(cell, held.run)
    assert_repeats(cell, 1)
    assert not re.search(cell.service.complaint, cell.replicas[held.replica].output()), "the run is reported as failed"


def job_starts_with_changed_schedule(cell: Cell) -> None:
    """The old schedule ran ten minutes ago. The new one has had a tick since, for which there is no record."""
    old = f"{(int(time.time()) // 60 - 10) % 60} * * * *"
    said(BINARY, "once", f"--schedule={old}", "--tz=UTC", cell.service.key, "--", "true", env=cell.environment)
    tick = every_other_minute(cell, lead_time=50)
    cell.start("a")
    cell.await_that("the tick comes", lambda: cell.steps or time.time() >= tick)
    first = cell.await_step("the job begins", lambda _: True)
    assert first.began >= tick, f"the job ran at the start, as {first.run}"
    await_record(cell, first.run, "ok")
    assert_repeats(cell, 1)


def job_gets_term(cell: Cell) -> None:
    held = hold_step_of_job(cell, cell.service.steps[0], "a", "b", "c")
    stop_standby(cell, held.replica)
    stop_during_step(cell, held.replica)
    await_record(cell, held.run, "ok")
    taken = [(step.replica, step.name) for step in cell.steps if step.run == held.run]
    assert taken == [(held.replica, name) for name in cell.service.steps], f"the run had the steps {taken}"
    await_later_run(cell, held.run)
    assert_repeats(cell, 1)


def is_faulty(step: Step) -> bool:
    return step.name in (BAD_ITEM, "-")


def start_candidates(cell: Cell, *replicas: str) -> None:
    if cell.service.enqueue:
        cell.service.enqueue(cell, ITEMS)
    cell.start(*replicas)


def await_items(cell: Cell, items: list[str]) -> None:
    def are_done() -> bool:
        assert_repeats(cell, ITEM_REPEATS_MAX)
        return set(items) <= {name for _, name in cell.finished()}

    cell.await_that("the items are done", are_done)


def await_candidacies(cell: Cell) -> None:
    """Waits until one replica leads and takes new steps, and all the others stand for election."""
    now = time.time()
    if cell.service.enqueue:
        cell.service.enqueue(cell, ["item-late"])
        await_items(cell, ["item-late"])
    cell.await_step("a leader takes a step", lambda step: step.began > now and step.succeeded)
    cell.await_waiters(len(cell.replicas) - len(cell.leaving) - 1)
    assert_repeats(cell, ITEM_REPEATS_MAX)


def hold_step_of_leader(cell: Cell, *replicas: str) -> Step:
    cell.holds = first_time(is_faulty)
    start_candidates(cell, *replicas)
    held = cell.await_step("a leader takes a step", is_faulty)
    cell.await_waiters(len(replicas) - 1)
    return held


def leader_recovers(cell: Cell) -> None:
    if cell.service.enqueue:
        await_items(cell, ITEMS)
    await_candidacies(cell)


def leader_step_fails_once(cell: Cell) -> None:
    cell.fails = first_time(is_faulty)
    start_candidates(cell, "a", "b")
    await_logged_failure(cell, cell.await_step("a step fails", lambda step: step.succeeded is False))
    leader_recovers(cell)


def leader_step_always_fails(cell: Cell) -> None:
    """With a queue, one item fails for ever. Without one, every step fails for a while."""
    cell.fails = is_faulty
    start_candidates(cell, "a", "b")
    first = cell.await_step("a step fails", lambda step: step.succeeded is False)
    cell.await_time(first.began + OUTAGE)
    if cell.service.enqueue:
        await_items(cell, [item for item in ITEMS if item != BAD_ITEM])
    else:
        cell.fails = lambda _: False
    failures, seconds = sum(step.succeeded is False for step in cell.steps), time.time() - first.began
    assert failures <= FAILURES_PER_SECOND_MAX * len(cell.replicas) * seconds, f"{failures} failures in {seconds:.0f} s"
    await_candidacies(cell)


def leader_step_ends_in_outage(cell: Cell) -> None:
    hold_step_of_leader(cell, "a", "b")
    outage_while_steps_end(cell)
    leader_recovers(cell)


def leader_gets_term(cell: Cell) -> None:
    held = hold_step_of_leader(cell, "a", "b", "c")
    stop_standby(cell, held.replica)
    stop_during_step(cell, held.replica)
    leader_recovers(cell)


def task_ends_in_outage(cell: Cell) -> None:
    cell.holds = lambda _: True
    cell.start("a")
    cell.await_step("the task begins", cell.holds)
    cell.leaving.add("a")
    outage_while_steps_end(cell)
    cell.await_exit("a", 0)
    assert len(cell.steps) == 1, "the task was repeated"


FAULTS = ("fails-once", "always-fails", "outage", "changed-schedule", "term")

# For each kind of service, in the order of FAULTS: a check, or the reason why the fault makes no sense.
CHECKS: dict[type[Service], tuple[Check | str, ...]] = {
    Job: (
        job_step_fails_once,
        job_step_always_fails,
        job_ends_in_outage,
        job_starts_with_changed_schedule,
        job_gets_term,
    ),
    Leader: (
        leader_step_fails_once,
        leader_step_always_fails,
        leader_step_ends_in_outage,
        "a leader has no schedule",
        leader_gets_term,
    ),
    Task: (
        "a task leaves a failure to its caller",
        "a task leaves a failure to its caller",
        task_ends_in_outage,
        "a task has no schedule",
        "a task leaves signals to its caller",
    ),
}


def cells_of(service: Service) -> dict[str, Check | str]:
    assert set(service.not_applicable) <= set(FAULTS), f"{service.name} names an unknown fault"
    return dict(zip(FAULTS, CHECKS[type(service)], strict=True)) | service.not_applicable | service.extras
