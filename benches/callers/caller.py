"""The Python client, as benches/callers/README.md describes. Before the arguments: asyncio, blocking or redis."""

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import ticketing
import ticketing.blocking

RUN_SECONDS = 1.5
WAIT_SECONDS = 30
IS_BLOCK = sys.argv[2] == "block"

# Acquires a key, and returns the function that releases it.
Acquire = Callable[[str], Callable[[], object]]


def report(results: list[list[int]], began: float) -> dict[str, object]:
    return {"acquires_us": [took for result in results for took in result], "seconds": time.perf_counter() - began}


async def rate(client: ticketing.Client, tasks: int) -> dict[str, object]:
    async def work(key: str) -> list[int]:
        acquires = []
        while (asked := time.perf_counter()) - began < RUN_SECONDS:
            if IS_BLOCK:
                async with client.lock(key, wait=WAIT_SECONDS):
                    acquires.append(round(1e6 * (time.perf_counter() - asked)))
                continue
            ticket = await client.acquire(key, wait=WAIT_SECONDS, lease=WAIT_SECONDS)
            acquires.append(round(1e6 * (time.perf_counter() - asked)))
            await ticket.release()
        return acquires

    began = time.perf_counter()
    return report(await asyncio.gather(*(work(f"rate-{task}") for task in range(tasks))), began)


def rate_with_threads(acquire: Acquire, tasks: int) -> dict[str, object]:
    def work(key: str) -> list[int]:
        acquires = []
        while (asked := time.perf_counter()) - began < RUN_SECONDS:
            release = acquire(key)
            acquires.append(round(1e6 * (time.perf_counter() - asked)))
            release()
        return acquires

    began = time.perf_counter()
    with ThreadPoolExecutor(tasks) as threads:
        return report(list(threads.map(work, [f"rate-{task}" for task in range(tasks)])), began)


async def hold(client: ticketing.Client, prefix: str) -> dict[str, object]:
    tickets = []
    for number in range(8):
        tickets.append(await client.acquire(f"{prefix}-{number}", wait=WAIT_SECONDS, lease=3, renew=True))
        await asyncio.sleep(0.125)
    print(flush=True)
    await asyncio.to_thread(sys.stdin.read)
    return {"lost": sum([await ticket.release() is not ticketing.ReleaseOutcome.RELEASED for ticket in tickets])}


async def with_asyncio(mode: str, argument: str) -> dict[str, object]:
    async with ticketing.Client.from_env() as client:
        if mode == "hold":
            return await hold(client, argument)
        await rate(client, int(argument))
        return await rate(client, int(argument))


def blocking_acquire() -> Acquire:
    client = ticketing.blocking.Client.from_env()

    def enter(key: str) -> Callable[[], object]:
        block = client.lock(key, wait=WAIT_SECONDS)
        block.__enter__()
        return lambda: block.__exit__(None, None, None)

    if IS_BLOCK:
        return enter
    return lambda key: client.acquire(key, wait=WAIT_SECONDS, lease=WAIT_SECONDS).release


def redis_acquire() -> Acquire:
    import redis

    client = redis.Redis.from_url(f"redis://{os.environ['TICKETING_ADDRS']}")

    def acquire(key: str) -> Callable[[], object]:
        lock = client.lock(key, timeout=WAIT_SECONDS)
        assert lock.acquire()
        return lock.release

    return acquire


def main(kind: str, mode: str, argument: str) -> dict[str, object]:
    if kind == "asyncio":
        return asyncio.run(with_asyncio(mode, argument))
    acquire = redis_acquire() if kind == "redis" else blocking_acquire()
    rate_with_threads(acquire, int(argument))
    return rate_with_threads(acquire, int(argument))


print(json.dumps(main(*sys.argv[1:])))
