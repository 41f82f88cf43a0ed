"""Prints its token, and renews its lock. It ends only if the lock is lost."""

import asyncio
import sys

import ticketing


async def main() -> None:
    async with (
        ticketing.Client.from_env() as client,
        client.lock(sys.argv[1], wait=120, lease=10, retry=True, renew=True) as ticket,
    ):
        print(ticket.token, flush=True)
        await asyncio.Event().wait()


asyncio.run(main())
