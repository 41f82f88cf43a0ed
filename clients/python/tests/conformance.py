"""The adapter for ``ticketing conformance client``, see docs/reference/CONFORMANCE.md.

It checks the asyncio client, or with the argument ``blocking`` the one for programs without an event loop.
"""

import asyncio
import contextlib
import json
import sys
import threading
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


def report(call, outcome, **details):
    # In one write: threads may report at the same time.
    line = json.dumps({"call": call, "outcome": outcome, **details}) + "\n"
    sys.stdout.write(line)
    sys.stdout.flush()


def report_error(call, error):
    if isinstance(error, ticketing.LockTimeout):
        outcome = "timed_out"
    elif isinstance(error, ticketing.Forbidden):
        outcome = "forbidden"
    elif isinstance(error, ticketing.Unsupported):
        outcome = "old_server"
    elif isinstance(error, ticketing.Busy):
        outcome = "busy"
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
        report_ticket(call, "granted", ticket, token=str(ticket.token))


def report_holders(call, holders):
    report(call, "holders", holders=[{"token": str(token), "label": label} for token, label in holders])


def acquire(client, instruction):
    """Calls either kind of client."""
    names = {"wait_s": "wait", "lease_s": "lease", "max_hold_s": "max_hold"}
    names.update({name: name for name in ("label", "retry", "renew")})
    options = {name: instruction[field] for field, name in names.items() if field in instruction}
    limit = instruction.get("limit", 1)
    if limit > 1:
        options.update({"shared": True} if limit == SHARED else {"permits": limit})
    if instruction["do"] == "acquire_all":
        return client.acquire_all(instruction["keys"], **options)
    return client.acquire(instruction["key"], **options)


async def follow(client, instruction, tickets):
    """Follows one instruction with the asyncio client."""
    call, verb = instruction["call"], instruction["do"]
    try:
        if verb in ("acquire", "acquire_all"):
            ticket = tickets[call] = await acquire(client, instruction)
            report_granted(call, ticket)
            if await ticket.lost():
                report(call, "lost")
        elif verb == "release":
            report_ticket(call, RELEASED[await tickets[call].release()], tickets[call])
        elif verb == "release_token":
            report(call, RELEASED[await client.release(instruction["key"], int(instruction["token"]))])
        elif verb == "renew":
            await tickets[call].renew()
            report_ticket(call, "renewed", tickets[call])
        elif verb == "remaining":
            report_ticket(call, "remaining", tickets[call])
        elif verb == "watch":
            async for holders in client.watch(instruction["key"]):
                report_holders(call, holders)
        else:
            report(call, "unsupported")
    except (ticketing.Error, ValueError) as error:
        report(call, "not_renewed") if verb == "renew" else report_error(call, error)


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
        elif verb == "release":
            report_ticket(call, RELEASED[tickets[call].release()], tickets[call])
        elif verb == "release_token":
            report(call, RELEASED[client.release(instruction["key"], int(instruction["token"]))])
        elif verb == "renew":
            tickets[call].renew()
            report_ticket(call, "renewed", tickets[call])
        elif verb == "remaining":
            report_ticket(call, "remaining", tickets[call])
        elif verb == "watch":
            for holders in client.watch(instruction["key"]):
                report_holders(call, holders)
        else:
            # Only an exception in its own thread cancels a blocking call.
            report(call, "unsupported")
    except (ticketing.Error, ValueError) as error:
        report(call, "not_renewed") if verb == "renew" else report_error(call, error)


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
