"""What blocks and tickets do by default: renewal, the margin, and mistakes that are refused."""

import asyncio
import gc
import logging
import threading
import unittest
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing.testing import MemoryClient

from .server import Server, until
from .test_renewal import clock_at
from .test_runtime import PATIENCE, in_thread


class Renewal(unittest.IsolatedAsyncioTestCase):
    async def test_every_kind_of_block_renews(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:

            @client.locked("locked", wait=60)
            async def work() -> None:
                now.return_value = 7.0
                await until(lambda: {key for key, _ in server.claimed["r"]} == set(server.held))

            await client.wait_ready(60)
            with clock_at(0.0) as now:
                async with client.lock("a"), client.lock("b", wait=0) as ticket, client.lock_all(["c", "d"]):
                    await work()
                    await until(lambda: ticket.remaining() == 30)

    async def test_every_kind_of_blocking_block_renews(self) -> None:
        def hold() -> None:
            with client.lock("a", wait=60), client.lock("b", wait=0), client.lock_all(["c", "d"]):
                client.locked("locked")(lambda: done.wait(PATIENCE))()

        async with Server(level=4) as server:
            client, done = ticketing.blocking.Client([server.address]), threading.Event()
            self.addCleanup(client.close)
            self.addCleanup(done.set)
            with clock_at(0.0) as now:
                holding = in_thread(hold)
                await until(lambda: "locked" in server.held)
                now.return_value = 7.0
                await until(lambda: {key for key, _ in server.claimed["r"]} == set(server.held))
                done.set()
                self.assertIsNone(await holding)

    async def assert_lost_at(self, seconds: float, client: ticketing.Client, **options: object) -> None:
        with clock_at(0.0) as now, self.assertRaises(ticketing.LockLost):
            async with client.lock("a", wait=60, **options) as ticket:
                now.return_value = seconds - 0.01
                self.assertIsNone(ticket.loss)
                now.return_value = seconds
                self.assertIsNotNone(ticket.loss)

    async def test_a_renewed_lock_leaves_a_third_of_its_lease_to_stop(self) -> None:
        async with MemoryClient() as client:
            await self.assert_lost_at(20, client)
            await self.assert_lost_at(40, client, lease=60, renew=True)
            await self.assert_lost_at(40, client, lease=60)
            await self.assert_lost_at(4, client, max_hold=8)
            await self.assert_lost_at(4, client, lease=60, max_hold=8)

    async def test_renewal_that_is_turned_off_or_a_chosen_budget_counts(self) -> None:
        async with MemoryClient() as client:
            await self.assert_lost_at(60, client, lease=60, renew=False)
            await self.assert_lost_at(30, client, renew=False)
            await self.assert_lost_at(30, client, renew=True, work_budget=0)
            with clock_at(0.0) as now:
                ticket = await client.acquire("bare", lease=30)
                now.return_value = 29.0
                self.assertEqual(ticket.remaining(), 1)

    async def test_at_level_1_only_renewal_that_was_asked_for_is_an_error(self) -> None:
        async with Server(level=1) as server, ticketing.Client([server.address]) as client:
            await self.assert_lost_at(30, client)
            await self.assert_lost_at(30, client, work_budget=5)
            await self.assert_lost_at(60, client, lease=60)
            await self.assert_lost_at(8, client, lease=60, max_hold=8)
            for block in (client.lock("a", renew=True), client.lock_all(["a", "b"])):
                with self.assertRaises(ticketing.Unsupported):
                    await block.__aenter__()

    async def test_a_renewed_ticket_needs_no_reference(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            await client.wait_ready(60)
            with clock_at(0.0) as now:
                self.assertTrue(await client.try_acquire("a", lease=3, renew=True))
                await client.elect("b", "me", lease=3)
                gc.collect()
                now.return_value = 0.7
                await until(lambda: {key for key, _ in server.claimed["r"]} == {"a", "b"})

    async def test_a_closed_client_does_not_log_the_end_of_a_renewed_lock(self) -> None:
        with clock_at(0.0) as now, mock.patch.object(logging.getLogger("ticketing"), "warning") as warning:
            async with MemoryClient() as client:
                await client.acquire("a", lease=1, renew=True)
            now.return_value = 2.0
            # The timer of its renewal is due before this one.
            await asyncio.sleep(1)
        warning.assert_not_called()


class SingleServers(unittest.IsolatedAsyncioTestCase):
    async def test_one_in_a_list_is_refused_and_gets_its_grant_back(self) -> None:
        for level in (1, 4):
            async with Server(level=level) as one, Server(level=level) as other:
                async with ticketing.Client([one.address, other.address]) as client:
                    with self.assertRaisesRegex(ValueError, r"^127.0.0.1:\d+ is a single server") as refusal:
                        await client.acquire("a", wait=60, retry=True, lease=30)
                    await until(lambda one=one, other=other: one.released or other.released)
                self.assertTrue(refusal.exception.is_definitive)
                self.assertEqual(one.asked + other.asked, ["a"])
                self.assertEqual((one.released, other.released), (one.asked, other.asked))

    async def test_a_leader_a_repeated_address_and_the_default_list_are_not(self) -> None:
        async with Server(level=4) as one, Server(level=4) as other:
            both = [one.address, other.address]
            async with ticketing.Client([one.address, one.address]) as client:
                await client.acquire("repeated", wait=60, lease=30)
            with mock.patch("ticketing._api.settings.DEV_ADDRESSES", ",".join(both)):
                async with ticketing.Client(both[::-1]) as client:
                    await client.acquire("default", wait=60, lease=30)
            one.announced = other.announced = one.address
            async with ticketing.Client(both) as client:
                await client.acquire("cluster", wait=60, lease=30)
