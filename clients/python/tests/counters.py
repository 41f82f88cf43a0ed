"""Holds one renewed lock and increments counters under others until its input ends, see clients/README.md."""

import asyncio
import json
import sys
import threading
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "src"))

import ticketing

KEYS = 8
TASKS = 24


class Counter:
    """What one lock protects. Nothing else runs during one of its methods. They do nothing for a holder that was
    too slow, and so no longer holds the lock."""

    def __init__(self):
        self.value = 0
        self.operations = 0
        self.fence = 0

    def read(self, ticket):
        if ticket.remaining() == 0:
            return 0
        assert ticket.token > self.fence, "a later holder has a greater token"
        self.fence = ticket.token
        return self.value

    def write(self, ticket, value):
        if ticket.remaining() > 0:
            assert self.fence == ticket.token, "two hold the lock at once"
            self.value = value
            self.operations += 1


async def work(broker, counters, task, is_over):
    operation = task
    while not is_over.is_set():
        operation += 1
        index = operation % KEYS
        try:
            ticket = await broker.acquire(f"counter-{index}", wait=5, lease=3, retry=True)
            value = counters[index].read(ticket)
            await asyncio.sleep(0.001)
            counters[index].write(ticket, value + 1)
            await ticket.release()
        except ticketing.Error:
            # The leader was killed.
            await asyncio.sleep(0.01)


async def main():
    is_over = threading.Event()
    threading.Thread(target=lambda: (sys.stdin.read(), is_over.set()), daemon=True).start()
    counters = [Counter() for _ in range(KEYS)]
    async with ticketing.Client.from_env() as broker:
        renewed = await broker.acquire("renewed", wait=60, lease=10, label="counters", renew=True, retry=True)
        print(json.dumps({"holding": str(renewed.token)}), flush=True)
        await asyncio.gather(*(work(broker, counters, task, is_over) for task in range(TASKS)))
        assert renewed.loss is None, renewed.loss
        assert await renewed.release() is not ticketing.ReleaseOutcome.NOT_CURRENT
    assert all(counter.value == counter.operations for counter in counters), "every counter is exact"
    print(json.dumps({"operations": sum(counter.operations for counter in counters), "token": str(renewed.token)}))


asyncio.run(main())
