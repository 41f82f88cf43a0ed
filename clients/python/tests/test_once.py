"""How a run is named, when it is recorded, and what is logged. The gate also runs this on other versions of Python."""

import asyncio
import contextlib
import contextvars
import functools
import itertools
import sys
import time
import unittest
from datetime import datetime
from unittest import mock

import ticketing
from ticketing._call import once
from ticketing.testing import MemoryClient

from .server import Server, until
from .test_renewal import clock_at


def unanswered(ticket):
    """Puts a ticket into the state of a holder that is cut off."""
    ticket._grants[0].is_unanswered = True


async def succeed(*_):
    return "done"


async def fail():
    raise KeyError


async def attempt():
    return ticketing.current_ticket().run.attempt


async def hang():
    await asyncio.Event().wait()


class InMemory(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.client = MemoryClient()
        self.addAsyncCleanup(self.client.close)
        self.once = functools.partial(self.client.once, "job", id="1", remember=3600, label="me", on_skip=str)

    async def assert_no_trace(self):
        self.assertEqual([await self.client.holders(key) for key in ("job", "job@1")], [[], []])


class Runs(InMemory):
    async def test_an_early_call_belongs_to_the_next_period_and_at_is_exact(self):
        for now, options, run in (
            (18.99, {"per": 10}, 1),
            (19.9, {"per": 10}, 2),
            (7.95, {"per": 1}, 8),
            (0, {"per": 3600, "at": 14_399.99}, 3),
            (0, {"per": 3600, "at": lambda sent_at: sent_at}, 4),
            (0, {"per": 3600, "at": datetime.fromisoformat("1970-01-01T06:00+01:00")}, 5),
            (0, {"id": "6", "remember": 60, "at": 0}, 6),
        ):
            with mock.patch("time.time", return_value=now):
                await self.client.once("job", **{"remember": 300, **options})(succeed)(14_400)
            self.assertTrue(await self.client.holders(f"job@{run}"), options)

    async def test_an_early_call_sleeps_until_its_period_and_then_begins_to_wait(self):
        async def work():
            return time.monotonic() - started

        started = time.monotonic()
        with mock.patch("time.time", return_value=18):
            self.assertGreater(await self.client.once("job", per=20, wait=0, remember=2)(work)(), 1.99)
        with mock.patch("time.time", return_value=3300), mock.patch("ticketing._call.job.EARLY_MAX", 300):
            await asyncio.wait_for(self.client.once("other", per=3600, at=3600, remember=7200)(succeed)(), 60)

    async def test_closing_the_client_ends_the_sleep_of_an_early_call(self):
        with mock.patch("time.time", return_value=3300), mock.patch("ticketing._call.job.EARLY_MAX", 300):
            call = asyncio.ensure_future(self.client.once("job", per=3600)(succeed)())
            await asyncio.sleep(0)
            await self.client.close()
            with self.assertRaises(ticketing.Closed):
                await asyncio.wait_for(call, 60)

    async def test_a_call_that_outwaits_the_record_fails_unless_it_finds_one(self):
        async def wait_too_long(**options):
            async with self.client.lock("job", lease=250):
                call = asyncio.ensure_future(self.once(remember=60, **options)(fail)())
                await asyncio.sleep(0)
                now.return_value += 60
            return await call

        with clock_at(0.0) as now:
            for at_most_once in (False, True):
                with self.assertRaisesRegex(ticketing.LockTimeout, "remember=60"):
                    await wait_too_long(at_most_once=at_most_once)
                await self.assert_no_trace()
            self.assertEqual(await self.once()(attempt)(), 1)
            self.assertEqual(await wait_too_long(), "me ok")

    async def test_the_work_learns_of_a_loss_one_budget_early_and_is_not_recorded(self):
        async def work(lost_at):
            unanswered(ticketing.current_ticket())
            self.assertEqual(ticketing.current_ticket()._until_lost(), lost_at)
            now.return_value = lost_at

        for options, lost_at in (({}, 20), ({"work_budget": 0}, 30), ({"max_hold": 25}, 15), ({"max_hold": 6}, 3)):
            with clock_at(0.0) as now:
                with self.assertRaises(ticketing.LockLost):
                    await self.once(id=lambda _: "1", **options)(work)(lost_at)
                await self.assert_no_trace()

    async def test_a_call_whose_grant_arrives_late_queues_again(self):
        acquire = self.client._table.acquire

        async def acquire_late(key, request):
            grant = await acquire(key, request)
            now.return_value = 25.0
            return grant

        with clock_at(0.0) as now, mock.patch.object(self.client._table, "acquire", acquire_late):
            self.assertEqual(await self.once()(succeed)(), "done")

    async def test_skips_and_runs_without_a_record_are_logged(self):
        async def lose():
            self.client.expire("job")

        for work, options, line in (
            (succeed, {"id": "a;b"}, "INFO.*skipped 'job@a;b'.*'me ok'.*ticketing once --forget --id 'a;b' job$"),
            (fail, {"id": "2"}, "WARNING.*skipped 'job@2'.*'me failed'"),
            (fail, {"id": "3", "retry_failed": True}, "WARNING.*'job@3'.*may be repeated"),
            (lose, {"id": "4", "at_most_once": True}, "WARNING.*'job@4' stays recorded as started.*--forget"),
        ):
            with self.assertLogs("ticketing", "INFO") as log:
                for _ in range(2):
                    with contextlib.suppress(KeyError, ticketing.LockLost):
                        await self.once(**options)(work)()
            self.assertRegex(next(each for each in log.output if "lost" not in each), line)

    @mock.patch.object(once, "LEADER_CHECK_PAUSE", 0.01)
    async def test_a_wait_for_a_leader_is_logged_and_a_wait_for_a_holder_is_not(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            server.granting.clear()
            with self.assertLogs("ticketing", "WARNING") as log:
                call = asyncio.ensure_future(client.once("job", id="1", remember=3600)(succeed)())
                await until(lambda: server.ops.count("R") > 5)
                self.assertEqual(log.output, [])
                with mock.patch.object(once, "LEADER_CHECK_TIMEOUT", 0.1):
                    checks = server.ops.count("R")
                    await until(lambda: log.output or server.ops.count("R") > checks + 1)
                    server.is_silent = True
                    await until(lambda: log.output)
            self.assertRegex(log.output[0], "'job@1' is still waiting for a leader: no server")
            server.is_silent = False
            self.assertTrue(call.cancel())


class Cancellations(InMemory):
    async def test_a_cancelled_run_is_not_recorded_however_its_work_ends(self):
        async def spin():
            while True:
                await asyncio.sleep(0)

        async def uncancel():
            getattr(asyncio.current_task(), "uncancel", str)()

        @self.once(id=lambda *_: "1")
        async def job(started, wait, end):
            started.set()
            with contextlib.suppress(asyncio.CancelledError):
                await wait()
            await end()

        async def swallow():
            with contextlib.suppress(asyncio.CancelledError):
                await hang()

        inner = self.client.once("inner", id="1", remember=3600)(swallow)
        waits = hang, spin, lambda: asyncio.ensure_future(swallow()), inner
        for wait, end in itertools.product(waits, (succeed, uncancel, fail)):
            started = asyncio.Event()
            call = asyncio.ensure_future(job(started, wait, end))
            await started.wait()
            await asyncio.sleep(0)
            call.cancel()
            with self.assertRaises(KeyError if end is fail else asyncio.CancelledError):
                await call
            await self.assert_no_trace()

    async def test_a_cancellation_from_a_signal_handler_counts(self):
        @self.once(id=lambda _: "1")
        async def job(waits):
            asyncio.current_task().cancel()
            if waits:
                with contextlib.suppress(asyncio.CancelledError):
                    await hang()

        for waits in (False, True):
            with self.assertRaises(asyncio.CancelledError):
                await asyncio.ensure_future(job(waits))
            await self.assert_no_trace()

    async def test_the_works_own_cancellations_do_not_count(self):
        async def time_out():
            asyncio.get_running_loop().call_soon(asyncio.current_task().cancel)
            await hang()

        async def lose_another_lock():
            async with self.client.lock("other"):
                # As from a connection.
                contextvars.Context().run(self.client.expire, "other")
                await hang()

        async def fail_in_a_group():
            async with asyncio.TaskGroup() as group:
                group.create_task(fail())

        @self.once(id=lambda step: step.__name__)
        async def job(step):
            with contextlib.suppress(asyncio.CancelledError, Exception):
                await step()
                return "not interrupted"
            return "done"

        for step in [time_out, lose_another_lock] + [fail_in_a_group] * (sys.version_info >= (3, 11)):
            self.assertEqual([await asyncio.ensure_future(job(step)), await job(step)], ["done", "me ok"])

    async def test_the_work_shares_its_callers_task_and_context(self):
        variable = contextvars.ContextVar("variable")

        @self.once()
        async def job():
            variable.set(asyncio.current_task())

        await job()
        self.assertIs(variable.get(), asyncio.current_task())
