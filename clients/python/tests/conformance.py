"""The adapter for ``ticketing conformance client``, see docs/reference/CONFORMANCE.md.

It checks the asyncio client, or with the argument ``blocking`` the one for programs without an event loop.
"""

import asyncio
import json
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "src"))

import ticketing
import ticketing.blocking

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
    elif isinstance(error, ticketing.Busy):
        outcome = "busy"
    elif isinstance(error, ValueError):
        outcome = "refused"
    else:
        outcome = "refused" if error.is_definitive else "indeterminate"
    report(call, outcome, reason=str(error))


def report_granted(call, ticket):
    report(call, "granted", token=str(ticket.token), remaining_ms=int(ticket.remaining() * 1000))


def arguments(instruction):
    return {"wait": instruction["wait_s"], "lease": instruction["lease_s"]}


async def hold(broker, instruction, end):
    """Acquires a lock and holds it until ``end`` is set or the lease is over."""
    call = instruction["call"]
    try:
        ticket = await broker.acquire(instruction["key"], **arguments(instruction))
        report_granted(call, ticket)
        waiting = [asyncio.ensure_future(end.wait()), asyncio.ensure_future(ticket.lease_over())]
        await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
        for task in waiting:
            task.cancel()
        if end.is_set():
            report(call, RELEASED[await ticket.release()], remaining_ms=int(ticket.remaining() * 1000))
        else:
            report(call, "lost")
    except asyncio.CancelledError:
        report(call, "cancelled")
    except ticketing.Error as error:
        report_error(call, error)


async def check_asyncio():
    loop = asyncio.get_running_loop()
    calls = {}
    async with ticketing.Client.from_env() as broker:
        while True:
            line = await loop.run_in_executor(None, sys.stdin.readline)
            if not line:
                return
            instruction = json.loads(line)
            call = instruction["call"]
            if instruction["do"] == "acquire":
                end = asyncio.Event()
                calls[call] = loop.create_task(hold(broker, instruction, end)), end
            elif instruction["do"] == "release":
                calls[call][1].set()
            elif instruction["do"] == "release_token":
                try:
                    report(call, RELEASED[await broker.release(instruction["key"], int(instruction["token"]))])
                except (ticketing.Error, ValueError) as error:
                    report_error(call, error)
            else:
                calls[call][0].cancel()


def hold_blocking(broker, instruction, end):
    call = instruction["call"]
    try:
        ticket = broker.acquire(instruction["key"], **arguments(instruction))
        report_granted(call, ticket)
        while not end.wait(0.01):
            if ticket.remaining() == 0:
                return report(call, "lost")
        report(call, RELEASED[ticket.release()], remaining_ms=int(ticket.remaining() * 1000))
    except ticketing.Error as error:
        report_error(call, error)


def check_blocking():
    calls = {}
    with ticketing.blocking.Client.from_env() as broker:
        for line in sys.stdin:
            instruction = json.loads(line)
            call = instruction["call"]
            if instruction["do"] == "acquire":
                calls[call] = threading.Event()
                arguments = (broker, instruction, calls[call])
                threading.Thread(target=hold_blocking, args=arguments, daemon=True).start()
            elif instruction["do"] == "release":
                calls[call].set()
            elif instruction["do"] == "release_token":
                try:
                    report(call, RELEASED[broker.release(instruction["key"], int(instruction["token"]))])
                except (ticketing.Error, ValueError) as error:
                    report_error(call, error)
            else:
                # Only an exception in its own thread withdraws a blocking call.
                report(call, "unsupported")


if __name__ == "__main__":
    if sys.argv[1:] == ["blocking"]:
        check_blocking()
    else:
        asyncio.run(check_asyncio())
