"""Releases and withdrawals that get no answer in their time."""

import asyncio
import contextlib
import functools
import unittest
from unittest import mock

import ticketing
from ticketing._call import backlog, remote

from .server import Server, until


@contextlib.contextmanager
def outage(server):
    """The server stops answering, and releases fail soon."""
    server.is_silent = True
    with mock.patch.object(remote, "RELEASE_TIMEOUT", 0.05):
        yield


def recover(server):
    for writer in server.writers:
        writer.close()
    server.is_silent = False


class Backlog(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        stack = contextlib.AsyncExitStack()
        self.addAsyncCleanup(stack.aclose)
        self.log = stack.enter_context(self.assertLogs("ticketing", "WARNING")).output
        self.server = await stack.enter_async_context(Server(level=4))
        self.client = await stack.enter_async_context(ticketing.Client([self.server.address]))

    def logged(self, words):
        return sum(words in line for line in self.log)

    async def hold(self, key, retry=True):
        return await self.client.acquire(key, wait=60, lease=240, retry=retry)

    async def fail_to_release(self, *tickets):
        with outage(self.server):
            for ticket in tickets:
                with self.assertRaises(ticketing.Indeterminate):
                    await ticket.release()

    async def test_only_a_release_with_retry_continues(self):
        await self.fail_to_release(await self.hold("plain", retry=False), await self.hold("retried"))
        recover(self.server)
        await until(lambda: self.server.released)
        self.assertTrue(await self.client.holders("plain", timeout=60))
        self.assertEqual(self.server.released, ["retried"])
        self.assertEqual((self.logged("retrying while"), self.logged("its lease will end it")), (1, 1))

    async def test_a_withdrawal_continues_unless_it_belongs_to_a_run(self):
        self.server.granting.clear()
        job = self.client.once("job", id="1", remember=3600)(functools.partial(asyncio.sleep, 0, result=None))
        calls = [asyncio.ensure_future(call) for call in (job(), self.hold("lock"))]
        await until(lambda: len(self.server.asked) == 2)
        with outage(self.server):
            for call in calls:
                call.cancel()
            await until(lambda: self.logged("withdrawing") == 2)
        # A server forgets the waiters of a closed connection.
        self.server._queued.clear()
        recover(self.server)
        await until(lambda: self.server.claimed["w"])
        await self.client.holders("job", timeout=60)
        self.assertEqual(self.server.claimed["w"], [each for each in self.server.claimed["a"] if each[0] == "lock"])

    async def test_the_numbers_in_flight_and_waiting_are_limited(self):
        with mock.patch.multiple(backlog, IN_FLIGHT_MAX=1, BACKLOG_MAX=2):
            await self.fail_to_release(*[await self.hold(key) for key in "abcd"])
            await until(lambda: self.logged("releasing") == 4)
        recover(self.server)
        await until(lambda: len(self.server.released) >= 3)
        self.assertTrue(await self.client.holders("d", timeout=60))

    async def test_it_gives_up_at_its_time_limit(self):
        with mock.patch.object(backlog, "BACKLOG_TIMEOUT", 0.05):
            await self.fail_to_release(await self.hold("a"))
            await until(lambda: self.logged("gave up"))

    async def test_neither_the_exit_nor_closing_waits_and_no_task_is_left(self):
        await self.fail_to_release(await self.hold("a"))
        await until(lambda: self.server.ops.count("w") >= 2)
        with mock.patch.object(remote, "RELEASE_TIMEOUT", 600):
            await asyncio.wait_for(self.client._binding.backend().drain(), 60)
            await asyncio.wait_for(self.client.close(), 60)
        self.assertEqual([task for task in asyncio.all_tasks() if "Backlog._drain" in repr(task)], [])
        self.assertEqual(self.logged("gave up"), 0)
