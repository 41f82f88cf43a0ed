"""The clients in memory, and through them what all clients offer on top of acquire and release."""

import asyncio
import unittest

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient


class Asyncio(unittest.IsolatedAsyncioTestCase):
    async def test_a_held_lock_is_no_error_for_a_try(self):
        async with MemoryClient() as client:
            async with client.try_lock("a") as first, client.try_lock("a") as second:
                self.assertEqual((first.token, second), (1, None))
            self.assertEqual((await client.try_acquire("a")).token, 2)

    async def test_waiters_are_served_in_order_and_a_cancelled_one_is_skipped(self):
        async with MemoryClient() as client:
            holder = await client.acquire("a")
            first, second, third = (asyncio.ensure_future(client.acquire("a", wait=60)) for _ in range(3))
            await asyncio.sleep(0)
            first.cancel()
            await holder.release()
            self.assertEqual((await second).token, 2)
            self.assertTrue(client.expire("a"))
            self.assertEqual((await third).token, 3)
            self.assertIs(await second.result().release(), ticketing.ReleaseOutcome.NOT_CURRENT)

    async def test_an_expired_lease_cancels_the_block(self):
        async with MemoryClient() as client:
            with self.assertRaises(ticketing.LeaseOver):
                async with client.lock("a"):
                    client.expire("a")
                    await asyncio.Event().wait()

    async def test_the_decorator_holds_the_lock_that_the_arguments_name(self):
        async with MemoryClient() as client:

            @client.locked(lambda order: f"order-{order}")
            async def ship(order):
                return ticketing.current_ticket().key, await client.try_acquire(f"order-{order}")

            self.assertEqual(await ship(7), ("order-7", None))
            self.assertFalse(client.expire("order-7"))
            self.assertRaises(LookupError, ticketing.current_ticket)
            self.assertRaises(TypeError, client.locked("a"), print)


class Blocking(unittest.TestCase):
    def test_a_held_lock_is_no_error_for_a_try(self):
        with BlockingMemoryClient() as client:
            with client.try_lock("a") as first, client.try_lock("a") as second:
                self.assertEqual((first.token, second, client.try_acquire("a")), (1, None, None))
            with self.assertRaises(ticketing.LockTimeout), client.try_lock("a"):
                client.acquire("a", wait=0)

    def test_an_expired_lease_is_a_lost_lock(self):
        with BlockingMemoryClient() as client:

            @client.locked("a")
            def work():
                client.expire("a")
                self.assertTrue(ticketing.blocking.current_ticket().wait_lease_over(60))

            self.assertRaises(ticketing.LockLost, work)
            self.assertRaises(TypeError, client.locked("a"), asyncio.sleep)
