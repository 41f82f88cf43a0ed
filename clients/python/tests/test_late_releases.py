"""A reply of "not current" proves a loss only if it arrives before the grant's own deadline.

test_endings.py has the same for blocks and jobs, at a real server.
"""

import asyncio
import contextlib
import unittest
from unittest import mock

import ticketing
from ticketing import ReleaseOutcome
from ticketing._call import remote

from .server import Server, until
from .test_messages import warnings_logged
from .test_renewal import clock_at


class LateReleases(unittest.IsolatedAsyncioTestCase):
    """Leases last 30 s, on a clock that starts at 0 and moves only when a test says so."""

    async def asyncSetUp(self):
        self.stack = contextlib.AsyncExitStack()
        self.addAsyncCleanup(self.stack.aclose)
        self.now = self.stack.enter_context(clock_at(0.0))
        self.warnings = self.stack.enter_context(warnings_logged())

    async def connect(self, level=4):
        self.now.return_value = 0.0
        self.server = await self.stack.enter_async_context(Server(level=level))
        self.client = await self.stack.enter_async_context(ticketing.Client([self.server.address]))

    def reply_at(self, seconds, *, lost):
        """Moves the clock while the next release is in flight. The grants of the keys ``lost`` have ended by then."""
        release, self.server.lost = self.server._release, lost

        def release_late(token, key):
            self.now.return_value = seconds
            return release(token, key)

        self.server._release = release_late

    async def test_the_deadline_decides_the_outcome_and_the_warning(self):
        for level in (1, 4):
            for seconds, outcome, warnings in ((29.75, ReleaseOutcome.NOT_CURRENT, 1), (30, ReleaseOutcome.OVER, 0)):
                await self.connect(level)
                ticket = await self.client.acquire("a", wait=60, lease=30)
                self.warnings.clear()
                self.reply_at(seconds, lost=["a"])
                self.assertEqual((await ticket.release(), len(self.warnings), ticket.loss), (outcome, warnings, None))

    async def test_a_renewal_moves_the_deadline(self):
        await self.connect()
        ticket = await self.client.acquire("a", wait=60, lease=30)
        self.now.return_value = 10.0
        await ticket.renew()
        self.reply_at(39, lost=["a"])
        self.assertIs(await ticket.release(), ReleaseOutcome.NOT_CURRENT)

    async def test_a_late_resignation_is_no_loss(self):
        await self.connect()
        leadership = await self.client.elect("a", "me", lease=30)
        self.reply_at(30, lost=["a"])
        self.assertEqual((await leadership.resign(), self.warnings), (ReleaseOutcome.OVER, []))

    async def test_a_release_by_token_has_no_deadline(self):
        await self.connect()
        ticket = await self.client.acquire("a", wait=60, lease=30)
        self.reply_at(30, lost=["a"])
        self.assertIs(await self.client.release("a", ticket.token), ReleaseOutcome.NOT_CURRENT)

    async def test_each_key_of_a_set_has_its_own_deadline(self):
        for lost, outcome in (("a", ReleaseOutcome.OVER), ("ab", ReleaseOutcome.NOT_CURRENT)):
            await self.connect()
            serve = self.server._level_4

            def grant_slowly(writer, op, header, key, serve=serve):
                self.now.return_value += 5 * (op == "a")
                serve(writer, op, header, key)

            # The deadlines are 30 and 35.
            self.server._level_4 = grant_slowly
            tickets = await self.client.acquire_all(["a", "b"], wait=60, lease=30)
            self.reply_at(32, lost=list(lost))
            self.assertIs(await tickets.release(), outcome)

    async def test_a_late_reply_for_one_key_does_not_excuse_an_early_one_for_another(self):
        await self.connect()
        tickets = await self.client.acquire_all(["a", "b"], wait=60, lease=30)
        serve, held_back, self.server.lost = self.server._level_4, [], ["a", "b"]
        self.server._level_4 = lambda *request: held_back.append(request) if b"b" in request else serve(*request)
        releasing = asyncio.ensure_future(tickets.release())
        await until(lambda: held_back and len(self.client._binding.backend()._cleanups) == 1)
        self.now.return_value = 30.0
        serve(*held_back[0])
        self.assertIs(await releasing, ReleaseOutcome.NOT_CURRENT)

    async def test_a_second_release_is_late_only_if_the_first_had_no_answer(self):
        await self.connect()
        answered, unanswered = [await self.client.acquire(key, wait=60, lease=30) for key in "ab"]
        self.assertIs(await answered.release(), ReleaseOutcome.RELEASED)
        self.server.is_silent = True
        with mock.patch.object(remote, "RELEASE_TIMEOUT", 0.01), self.assertRaises(ticketing.Indeterminate):
            await unanswered.release()
        await until(lambda: self.server.ops.count("w") == 2)
        self.server.is_silent = False
        self.reply_at(30, lost=["a", "b"])
        self.assertIs(await answered.release(), ReleaseOutcome.NOT_CURRENT)
        self.assertIs(await unanswered.release(), ReleaseOutcome.OVER)

    async def test_a_release_that_level_1_holds_back_is_no_loss(self):
        for seconds, options in ((30, {}), (10, {"max_hold": 10})):
            await self.connect(level=1)
            async with self.client.lock("a", wait=60, **options):
                connections = self.client._binding.backend()._connections

                async def route_late(*args, route=connections.route, seconds=seconds, **options):
                    self.now.return_value = seconds
                    return await route(*args, **options)

                connections.route = route_late
            self.assertEqual((self.server.released, self.warnings), ([], []))
