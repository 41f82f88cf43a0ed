"""What the client adds to the cases of the conformance kit."""

import asyncio
import unittest

import ticketing
import ticketing.blocking

from .server import Server


class Locks(unittest.IsolatedAsyncioTestCase):
    async def test_a_block_under_a_lock_is_followed_by_the_release(self):
        async with Server() as server, ticketing.Client([server.address]) as client:
            async with client.lock("a", lease=30, work_budget=10) as ticket:
                self.assertEqual((ticket.key, ticket.token), ("a", 1))
                self.assertLessEqual(ticket.remaining(), 30)
            self.assertEqual(server.released, ["a"])
            with self.assertRaises(KeyError):
                async with client.lock("b"):
                    raise KeyError
        self.assertEqual(server.released, ["a", "b"])

    async def test_a_block_ends_with_its_lease(self):
        async with Server() as server, ticketing.Client([server.address]) as client:
            is_cancelled = False
            while not is_cancelled:
                try:
                    async with client.lock("a", lease=1):
                        await asyncio.sleep(60)
                except ticketing.InsufficientLease:
                    # The machine stood still for longer than the lease.
                    continue
                except ticketing.LockLost:
                    is_cancelled = True
            # The task goes on as if it had not been cancelled.
            await asyncio.sleep(0)

    async def test_a_lock_that_was_lost_during_the_block_is_no_success(self):
        async with Server(lost=["a"]) as server, ticketing.Client([server.address]) as client:
            with self.assertRaises(ticketing.LockLost):
                async with client.lock("a"):
                    pass

    async def test_arguments_are_checked_before_anything_is_sent(self):
        for addresses in ([], ["host"], ["host:0"], ["host:99999"]):
            with self.assertRaises(ValueError):
                ticketing.Client(addresses)
        client = ticketing.Client(["127.0.0.1:1"])
        faulty = ({"wait": 256}, {"wait": -1}, {"lease": 0}, {"lease": 251}, {"lease": 5, "work_budget": 6})
        for durations in faulty:
            with self.assertRaises(ValueError):
                await client.acquire("a", **durations)
        for key in ("", "a b", "a\n", "é" * 65):
            with self.assertRaises(ValueError):
                await client.acquire(key, lease=30)
        await client.close()
        with self.assertRaises(ticketing.Closed):
            await client.acquire("a", lease=30)

    async def test_the_blocking_client_works_in_threads(self):
        def work(address):
            with ticketing.blocking.Client([address]) as client:
                with client.lock("a") as ticket:
                    self.assertIsNone(ticket.wait_lost(0.01))
                ticket = client.acquire("b", lease=30)
                return ticket.release(), client.release("b", ticket.token)

        async with Server() as server:
            outcomes = await asyncio.get_running_loop().run_in_executor(None, work, server.address)
            self.assertEqual(outcomes, (ticketing.ReleaseOutcome.RELEASED, ticketing.ReleaseOutcome.NOT_CURRENT))
            self.assertEqual(server.released, ["a", "b"])

    async def test_a_client_that_follows_is_ready_at_the_leader_that_a_node_names(self):
        async with Server() as leader, Server(leader=leader.address) as follower:
            async with ticketing.Client([follower.address]) as client:
                with self.assertRaises(ticketing.NoLeader):
                    await client.wait_ready(2)
            self.assertEqual(leader.connections, 0)
            with self.assertLogs("ticketing", "DEBUG") as log:
                async with ticketing.Client([follower.address], follow_leader=True) as client:
                    await client.wait_ready(60)
                    await client.acquire("a", wait=60, lease=30)
            self.assertEqual(leader.asked, ["a"])
            self.assertIn(f"DEBUG:ticketing.connection:connected to {leader.address}", log.output)
