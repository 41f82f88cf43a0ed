"""Connections that die without a reset, and the errors that name their remedy."""

import asyncio
import time
import unittest
from unittest import mock

import ticketing
from ticketing._call import sticky
from ticketing._connection import heartbeat
from ticketing.testing import MemoryClient

from .server import Server, until


class Probes(unittest.IsolatedAsyncioTestCase):
    async def test_a_standby_replaces_its_dead_connections_and_logs_one_line(self):
        async with (
            Server(level=4) as leader,
            Server(level=4) as follower,
            ticketing.Client([leader.address, follower.address]) as client,
        ):
            await until(lambda: leader.writers and follower.writers)
            leader.granting.clear()
            leader.send(f"L{leader.address}\n".encode())
            await until(lambda: client._binding.backend()._connections._routes.leader())
            standby = asyncio.ensure_future(client.elect("k", "standby"))
            await until(lambda: leader.asked)
            with self.assertLogs("ticketing", "WARNING") as log, mock.patch.object(heartbeat, "TICK", 0.01):
                leader.is_silent = True
                await until(lambda: len(leader.writers) == len(follower.writers) == 2)
            follower.send(f"L{follower.address}\n".encode())
            await (await standby).resign()
        self.assertEqual(len(log.output), 1, log.output)
        self.assertIn(f"no reply to a probe for 5 s, reconnecting to {leader.address}", log.output[0])

    async def test_a_pause_of_the_client_counts_as_one_tick(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            server.granting.clear()
            call = asyncio.ensure_future(client.acquire("a", wait=200, lease=30))
            await until(lambda: server.asked)
            server.is_silent = True
            with mock.patch.object(heartbeat, "TICK", 0.05):
                await until(lambda: server.ops.count("R") == 2)
                time.sleep(20 * heartbeat.TICK)  # noqa: ASYNC251
                pings = server.ops.count("p")
                await until(lambda: server.ops.count("p") > pings + 1 or call.done())
            server.is_silent = False
            server.granting.set()
            server.drop_waiters("a")
            await (await call).release()
            self.assertEqual(len(server.writers), 1)


class Remedies(unittest.IsolatedAsyncioTestCase):
    async def test_a_lost_acquire_names_retry(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            server.granting.clear()
            call = asyncio.ensure_future(client.acquire("a", wait=60, lease=30))
            await until(lambda: server.asked)
            server.writers[0].close()
            with self.assertRaisesRegex(ticketing.Indeterminate, "pass retry=True"):
                await call

    async def test_an_expired_lease_names_renew_unless_it_was_set(self):
        for renew in (False, True):
            async with MemoryClient() as client:
                with self.assertLogs("ticketing"), self.assertRaises(ticketing.LockLost) as lost:
                    async with client.lock("a", renew=renew):
                        client.expire("a")
            self.assertEqual("pass renew=True" in str(lost.exception), not renew)

    async def test_an_unanswered_release_by_name_says_to_repeat_it(self):
        backend = mock.AsyncMock(**{"look_up.return_value": 7, "unstick.side_effect": ticketing.Indeterminate()})
        with self.assertRaisesRegex(ticketing.Indeterminate, "repeat release_sticky until"):
            await sticky.release(backend, sticky.by_name("x", "a", "host"))
