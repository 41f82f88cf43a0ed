"""Written against the Python client of the release f291808. It must keep working, so do not update it.

These programs rely on when a lock is lost. They mostly wait, so they run side by side.
"""

from __future__ import annotations

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import ticketing
import ticketing.blocking
from ticketing.testing import MemoryClient

ADDRESSES = sys.argv[1:]

#: The work takes more than half of the maximum hold, and fits into its budget.
BOUNDED: dict[str, Any] = {"wait": 60, "lease": 60, "work_budget": 11, "renew": True, "max_hold": 15}
WORK_SECONDS = 8


async def finish_work_within_its_budget(client: ticketing.Client) -> None:
    async def under_one_key() -> None:
        async with client.lock("python-budget", **BOUNDED):
            await asyncio.sleep(WORK_SECONDS)

    async def under_two_keys() -> None:
        async with client.lock_all(["python-budget-a", "python-budget-b"], **BOUNDED):
            await asyncio.sleep(WORK_SECONDS)

    async with client:
        await asyncio.gather(under_one_key(), under_two_keys())


def finish_blocking_work_within_its_budget() -> None:
    with ticketing.blocking.Client(ADDRESSES) as client, client.lock("python-budget-blocking", **BOUNDED) as ticket:
        time.sleep(WORK_SECONDS)
        assert ticket.loss is None


async def replace_a_leader_whose_loop_hangs() -> None:
    async with ticketing.Client(ADDRESSES) as client:
        leadership = await client.elect("python-hung-leader", "hung", lease=2)
        # The wait for the successor is what blocks this event loop.
        with ticketing.blocking.Client(ADDRESSES) as other, other.lock("python-hung-leader", wait=40) as successor:
            assert successor.token > leadership.token
        assert leadership.loss is ticketing.Loss.EXPIRED


with ThreadPoolExecutor(4) as pool:
    programs = [
        pool.submit(asyncio.run, finish_work_within_its_budget(ticketing.Client(ADDRESSES))),
        pool.submit(asyncio.run, finish_work_within_its_budget(MemoryClient())),
        pool.submit(finish_blocking_work_within_its_budget),
        pool.submit(asyncio.run, replace_a_leader_whose_loop_hangs()),
    ]
failures = [repr(program.exception()) for program in programs if program.exception()]
assert not failures, failures
