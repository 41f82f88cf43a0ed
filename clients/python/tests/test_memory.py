"""The clients in memory, and through them what all clients offer on top of acquire and release."""

import asyncio
import unittest

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

RELEASED = ticketing.ReleaseOutcome.RELEASED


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

    async def test_readers_share_permits_are_counted_and_a_waiting_writer_is_not_overtaken(self):
        async with MemoryClient() as client:
            readers = [await client.acquire("a", shared=True, label=name) for name in ("one", "two")]
            self.assertEqual(await client.holders("a"), [(1, "one"), (2, "two")])
            writer = asyncio.ensure_future(client.acquire("a", wait=None, retry=True))
            await asyncio.sleep(0)
            self.assertIsNone(await client.try_acquire("a", shared=True))
            for reader in readers:
                await reader.release()
            self.assertEqual((await writer).token, 3)
            permits = [await client.try_acquire("b", permits=2) for _ in range(3)]
            self.assertEqual([permit is not None for permit in permits], [True, True, False])

    async def test_the_lost_signal_says_why_and_a_loss_is_final(self):
        async with MemoryClient() as client:
            for end, loss in ((client.expire, ticketing.Loss.EXPIRED), (client.force_release, ticketing.Loss.REFUSED)):
                ticket = await client.acquire("a", renew=True)
                await ticket.renew()
                self.assertIsNone(ticket.loss)
                asyncio.get_running_loop().call_soon(end, "a")
                self.assertIs(await ticket.lost(), loss)
                with self.assertRaisesRegex(ticketing.LockLost, loss.value):
                    await ticket.renew()
            ticket = await client.acquire("a")
            self.assertEqual(await asyncio.gather(ticket.lost(), ticket.release()), [None, RELEASED])

    async def test_the_next_candidate_leads_when_the_leader_resigns_or_is_deposed(self):
        async with MemoryClient() as client:
            leaders = client.watch_leader("e")
            self.assertIsNone(await leaders.__anext__())
            first = await client.elect("e", "first")
            second = asyncio.ensure_future(client.elect("e", "second"))
            self.assertEqual(await leaders.__anext__(), (1, "first"))
            await first.resign()
            with self.assertRaisesRegex(ticketing.LeaseOver, "refused"):
                async with await second:
                    self.assertEqual(await leaders.__anext__(), (2, "second"))
                    client.force_release("e")
                    await asyncio.Event().wait()
            self.assertIsNone(await client.leader("e"))

    async def test_several_keys_are_acquired_in_order_and_lost_together(self):
        async with MemoryClient() as client:
            with self.assertRaises(ticketing.LeaseOver):
                async with client.lock_all(["é", "z", "é"]) as tickets:
                    self.assertEqual(tickets.tokens, {"z": 1, "é": 2})
                    client.expire("é")
                    await asyncio.Event().wait()
            self.assertEqual(await client.holders("z"), [])

    async def test_a_call_for_several_keys_that_fails_holds_none(self):
        async with MemoryClient() as client:
            await client.acquire("b")
            with self.assertRaises(ticketing.LockTimeout):
                await client.acquire_all(["a", "b"], wait=0)
            for is_cancelled, error in ((True, asyncio.CancelledError), (False, ticketing.LockLost)):
                self.assertEqual(await client.holders("a"), [])
                call = asyncio.ensure_future(client.acquire_all(["a", "b"], wait=60))
                await asyncio.sleep(0)
                self.assertTrue(call.cancel() if is_cancelled else client.expire("a"))
                with self.assertRaises(error):
                    await call

    async def test_bad_options_are_named(self):
        async with MemoryClient() as client:
            for options, words in (
                ({"wait": None}, "retry=True"),
                ({"max_hold": 5}, "needs renew"),
                ({"renew": True, "max_hold": 0}, "max_hold must"),
                ({"label": "a\nb"}, "a label"),
                ({"label": "é" * 65}, "a label"),
                ({"permits": 0}, "permits must"),
                ({"permits": 1025}, "permits must"),
                ({"permits": 2.5}, "permits is an int"),
                ({"permits": 2, "shared": True}, "exclude"),
                ({"renewal": True}, "'renewal'"),
            ):
                with self.assertRaisesRegex((ValueError, TypeError), words):
                    await client.acquire("a", **options)
            for keys in ([], "ab", [f"k{number}" for number in range(17)]):
                with self.assertRaisesRegex((ValueError, TypeError), "keys"):
                    await client.acquire_all(keys)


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

    def test_an_election_is_observed_and_its_loss_is_reported(self):
        with BlockingMemoryClient() as client:
            leaders = client.watch_leader("e")
            with self.assertRaisesRegex(ticketing.LockLost, "refused"), client.elect("e", "me") as leadership:
                self.assertEqual((next(leaders), leadership.wait_lost(0)), ((1, "me"), None))
                client.force_release("e")
                self.assertIs(leadership.wait_lost(), ticketing.Loss.REFUSED)
            self.assertIsNone(next(leaders))
        self.assertRaises(ticketing.Closed, next, leaders)

    def test_several_keys_are_released_together(self):
        with BlockingMemoryClient() as client:
            with client.lock_all(iter("ba"), label="both") as tickets:
                tickets.renew()
                self.assertEqual((tickets.tokens, client.holders("b")), ({"a": 1, "b": 2}, [(2, "both")]))
            self.assertIs(client.acquire_all(["a", "b"], wait=0).release(), RELEASED)
