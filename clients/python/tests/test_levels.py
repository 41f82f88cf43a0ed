"""A leader below level 4 counts as one of level 1, until it offers level 4."""

import asyncio
import unittest

import ticketing

from .server import Server, until
from .test_attributes import DONE, ScriptedServer
from .test_once import succeed

RELEASED = ticketing.ReleaseOutcome.RELEASED


async def switch_formats(server: Server, client: ticketing.Client) -> None:
    server.level = 4
    server.send(b"H\4\n")
    # Its reply comes behind the new level.
    await client.wait_ready(60)


class Levels(unittest.IsolatedAsyncioTestCase):
    async def test_an_older_leader_gets_plain_locks_only(self) -> None:
        for level in (1, 2, 3):
            async with Server(level=level) as server, ticketing.Client([server.address]) as client:
                for call in (
                    client.acquire("a", wait=60, renew=True),
                    client.acquire("a", wait=60, lease=30, shared=True),
                    client.acquire_all(["a", "b"], wait=60, lease=30),
                    client.elect("a", "me"),
                    client.holders("a", timeout=60),
                    client.acquire_sticky("a", "me", 60, wait=60),
                    client.renew_sticky("a", "me"),
                    client.release_sticky("a", "me"),
                    client.once("a", id="1", remember=3600)(succeed)(),
                    client.once("a", schedule="@daily", tz="UTC")(succeed)(),
                ):
                    with self.assertRaisesRegex(ticketing.Unsupported, "level 4"):
                        await call
                self.assertEqual(server.asked, [])
                async with client.lock("a", wait=None, retry=True, label="dropped") as ticket:
                    self.assertIsNone(ticket.slot)
                    with self.assertRaises(ticketing.Unsupported):
                        await ticket.renew()
                self.assertEqual((set(server.ops), server.released), ({"A", "R"}, ["a"]))

    async def test_level_4_is_used_once_it_is_pushed_and_earlier_calls_end_as_they_began(self) -> None:
        async with ScriptedServer(level=3) as server, ticketing.Client([server.address]) as client:
            held = await client.acquire("held", wait=60, lease=250)
            server.granting.clear()
            waiting = asyncio.ensure_future(client.acquire("waiting", wait=60, lease=250))
            await until(lambda: "waiting" in server.asked)
            await switch_formats(server, client)
            server.granting.set()
            self.assertEqual([await ticket.release() for ticket in (held, await waiting)], [RELEASED, RELEASED])
            self.assertEqual(set(server.ops), {"A", "R"})
            server.replies = [DONE, DONE]
            self.assertEqual(await client.once("job", id="1", remember=3600)(succeed)(), "done")
            self.assertEqual(len(server.writers), 1)

    async def test_a_grant_of_level_4_outlasts_a_connection_that_lags_behind(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            released, renewed = [await client.acquire(key, wait=60, lease=250) for key in "ab"]
            server.level = 3
            server.writers[0].close()
            await until(lambda: len(server.writers) == 2)
            self.assertIs(await released.release(), RELEASED)
            await switch_formats(server, client)
            await renewed.renew()
            self.assertEqual((server.ops.count("w"), server.ops.count("r")), (0, 1))
