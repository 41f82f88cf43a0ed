"""The adapter for ``ticketing conformance client``, see docs/reference/CONFORMANCE.md.

It checks the asyncio client, or with the argument ``blocking`` the one for programs without an event loop.
"""

import asyncio
import contextlib
import json
import math
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "src"))

import ticketing
import ticketing.blocking

#: The limit that stands for a shared lock.
SHARED = 1024

RELEASED = {
    ticketing.ReleaseOutcome.RELEASED: "released",
    ticketing.ReleaseOutcome.NOT_CURRENT: "not_current",
    # It is unknown whether the lock was held until now.
    ticketing.ReleaseOutcome.OVER: "indeterminate",
}

#: The event that ends each block.
LEAVING = {}


class WorkFailed(ValueError):
    """The error of a job's own work."""


def report(call, outcome, **details):
    # In one write: threads may report at the same time.
    line = json.dumps({"call": call, "outcome": outcome, **details}) + "\n"
    sys.stdout.write(line)
    sys.stdout.flush()


def report_error(call, verb, error):
    if verb == "renew":
        outcome = "not_renewed"
    elif isinstance(error, ticketing.LockTimeout):
        outcome = "timed_out"
    elif isinstance(error, ticketing.Forbidden):
        outcome = "forbidden"
    elif isinstance(error, ticketing.Unsupported):
        outcome = "old_server"
    elif isinstance(error, ticketing.Busy):
        outcome = "busy"
    elif isinstance(error, ticketing.NotRecorded):
        outcome = "not_recorded"
    elif isinstance(error, ticketing.LockLost) and verb in ("renew_sticky", "once"):
        outcome = "lost"
    elif isinstance(error, WorkFailed):
        outcome = "failed"
    elif isinstance(error, ValueError):
        outcome = "refused"
    else:
        outcome = "refused" if error.is_definitive else "indeterminate"
    report(call, outcome, reason=str(error))


def report_ticket(call, outcome, ticket, **details):
    report(call, outcome, remaining_ms=int(ticket.remaining() * 1000), **details)


def report_granted(call, ticket):
    if hasattr(ticket, "tokens"):
        report_ticket(call, "granted", ticket, tokens={key: str(token) for key, token in ticket.tokens.items()})
    else:
        report_ticket(call, "granted", ticket, token=str(ticket.token), slot=ticket.slot)


def report_holders(call, holders):
    report(call, "holders", holders=[{"token": str(token), "label": label} for token, label in holders])


def acquire(client, instruction):
    """Calls either kind of client."""
    names = {"wait_s": "wait", "lease_s": "lease", "max_hold_s": "max_hold"}
    names.update({name: name for name in ("label", "retry", "renew")})
    options = {name: instruction[field] for field, name in names.items() if field in instruction}
    if "lease" not in options and not options.get("renew"):
        # The kit checks the default lease, which a call gets only if it has a budget.
        options["work_budget"] = 0
    limit = instruction.get("limit", 1)
    if limit > 1:
        options.update({"shared": True} if limit == SHARED else {"permits": limit})
    if instruction["do"] == "acquire_all":
        return client.acquire_all(instruction["keys"], **options)
    return client.acquire(instruction["key"], **options)


def block(client, instruction):
    """Returns the block of either kind of client."""
    fields = ("wait_s", "lease_s", "work_budget_s", "renew")
    options = {field.removesuffix("_s"): instruction[field] for field in fields if field in instruction}
    return client.lock(instruction["key"], **options)


def elect(client, instruction):
    """Calls either kind of client."""
    return client.elect(instruction["key"], "adapter", lease=instruction["lease_s"])


def call_sticky(client, instruction):
    """Calls either kind of client."""
    names = instruction["key"], instruction["holder"]
    lease = instruction["lease_s"] or math.inf if "lease_s" in instruction else None
    if instruction["do"] == "acquire_sticky":
        return client.acquire_sticky(*names, lease, wait=instruction["wait_s"], label=instruction.get("label"))
    if instruction["do"] == "renew_sticky":
        return client.renew_sticky(*names, lease)
    return client.release_sticky(*names, int(instruction["token"]) if "token" in instruction else None)


def report_sticky(call, result):
    if result in RELEASED:
        return report(call, RELEASED[result])
    remaining_ms = None if result.remaining is None else int(result.remaining * 1000)
    report(call, "granted", token=str(result.token), remaining_ms=remaining_ms, slot=result.slot)


def once(client, instruction):
    """Returns the decorator of either kind of client."""
    fields = ["id", "label", "at_most_once", "retry_failed"]
    fields += ["per_s", "remember_s", "wait_s", "lease_s", "work_budget_s", "max_hold_s"]
    options = {field.removesuffix("_s"): instruction[field] for field in fields if field in instruction}
    if "at_ms" in instruction:
        options["at"] = instruction["at_ms"] / 1000
    options["on_skip"] = lambda label: {"outcome": "skipped", "label": label}
    return client.once(lambda _: instruction["key"], **options)


def work(instruction):
    report(instruction["call"], "working")
    if instruction.get("fail"):
        raise WorkFailed
    return {"outcome": "ran"}


async def work_in_loop(instruction):
    result = work(instruction)
    if instruction.get("until_stopped"):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
    if "work_s" in instruction:
        await asyncio.sleep(instruction["work_s"])
    return result


def work_in_thread(instruction):
    result = work(instruction)
    if instruction.get("until_stopped"):
        ticketing.blocking.current_ticket().wait_lost()
    time.sleep(instruction.get("work_s", 0))
    return result


async def stay(call, held, tickets, leaving):
    """Stays in a block until it is told to leave, or is cancelled by a loss."""
    with contextlib.suppress(ticketing.LockLost):
        async with held as ticket:
            tickets[call] = ticket
            report_granted(call, ticket)
            try:
                await leaving.wait()
            finally:
                if ticket.loss:
                    report(call, "lost")
        if leaving.is_set():
            report(call, "released")


def stay_in_thread(call, held, tickets, leaving):
    with contextlib.suppress(ticketing.LockLost, ticketing.Closed):
        with held as ticket:
            tickets[call] = ticket
            report_granted(call, ticket)
            while not leaving.is_set() and not ticket.wait_lost(0.02):
                pass
            if ticket.loss:
                report(call, "lost")
        if leaving.is_set():
            report(call, "released")


async def follow(client, instruction, tickets):
    """Follows one instruction with the asyncio client."""
    call, verb = instruction["call"], instruction["do"]
    try:
        if verb in ("acquire", "acquire_all"):
            ticket = tickets[call] = await acquire(client, instruction)
            report_granted(call, ticket)
            if await ticket.lost():
                report(call, "lost")
        elif verb == "block":
            await stay(call, block(client, instruction), tickets, LEAVING.setdefault(call, asyncio.Event()))
        elif verb == "elect":
            await stay(call, await elect(client, instruction), tickets, asyncio.Event())
        elif verb == "resign":
            report(call, RELEASED[await tickets[call].resign()])
        elif verb == "close":
            await client.close()
        elif verb == "release" and call in LEAVING:
            LEAVING[call].set()
        elif verb == "release":
            report_ticket(call, RELEASED[await tickets[call].release()], tickets[call])
        elif verb == "release_token":
            report(call, RELEASED[await client.release(instruction["key"], int(instruction["token"]))])
        elif verb == "renew":
            await tickets[call].renew()
            report_ticket(call, "renewed", tickets[call])
        elif verb == "remaining":
            report_ticket(call, "remaining", tickets[call])
        elif verb.endswith("_sticky"):
            report_sticky(call, await call_sticky(client, instruction))
        elif verb == "once":
            report(call, **await once(client, instruction)(work_in_loop)(instruction))
        elif verb == "watch":
            async for holders in client.watch(instruction["key"]):
                report_holders(call, holders)
        else:
            report(call, "unsupported")
    except (ticketing.Error, ValueError) as error:
        report_error(call, verb, error)


async def check_asyncio():
    loop = asyncio.get_running_loop()
    tasks, tickets = {}, {}
    async with ticketing.Client.from_env() as client:
        while line := await loop.run_in_executor(None, sys.stdin.readline):
            instruction = json.loads(line)
            call = instruction["call"]
            if instruction["do"] == "cancel":
                tasks[call][0].cancel()
                report(call, "cancelled")
            else:
                tasks.setdefault(call, []).append(loop.create_task(follow(client, instruction, tickets)))


def follow_blocking(client, instruction, tickets):
    """Follows one instruction with the blocking client."""
    call, verb = instruction["call"], instruction["do"]
    try:
        if verb in ("acquire", "acquire_all"):
            ticket = tickets[call] = acquire(client, instruction)
            report_granted(call, ticket)
            with contextlib.suppress(ticketing.Closed):
                if ticket.wait_lost():
                    report(call, "lost")
        elif verb == "block":
            stay_in_thread(call, block(client, instruction), tickets, LEAVING.setdefault(call, threading.Event()))
        elif verb == "elect":
            stay_in_thread(call, elect(client, instruction), tickets, threading.Event())
        elif verb == "resign":
            report(call, RELEASED[tickets[call].resign()])
        elif verb == "close":
            client.close()
        elif verb == "release" and call in LEAVING:
            LEAVING[call].set()
        elif verb == "release":
            report_ticket(call, RELEASED[tickets[call].release()], tickets[call])
        elif verb == "release_token":
            report(call, RELEASED[client.release(instruction["key"], int(instruction["token"]))])
        elif verb == "renew":
            tickets[call].renew()
            report_ticket(call, "renewed", tickets[call])
        elif verb == "remaining":
            report_ticket(call, "remaining", tickets[call])
        elif verb.endswith("_sticky"):
            report_sticky(call, call_sticky(client, instruction))
        elif verb == "once":
            report(call, **once(client, instruction)(work_in_thread)(instruction))
        elif verb == "watch":
            for holders in client.watch(instruction["key"]):
                report_holders(call, holders)
        else:
            # Only an exception in its own thread cancels a blocking call.
            report(call, "unsupported")
    except (ticketing.Error, ValueError) as error:
        report_error(call, verb, error)


def check_blocking():
    tickets, threads = {}, []
    with ticketing.blocking.Client.from_env() as client:
        for line in sys.stdin:
            threads.append(threading.Thread(target=follow_blocking, args=(client, json.loads(line), tickets)))
            threads[-1].start()
    for thread in threads:
        thread.join()


if __name__ == "__main__":
    if sys.argv[1:] == ["blocking"]:
        check_blocking()
    else:
        asyncio.run(check_asyncio())
