"""A job's record is true: through an outage, under ``close``, and whatever its function takes."""

import asyncio
import functools
import pickle
import threading
import unittest
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

from .server import Server, until
from .test_attributes import DONE, ENDED, ScriptedServer
from .test_once import fail, succeed
from .test_renewal import clock_at
from .test_runtime import PATIENCE, in_thread

RUN = {"id": "1", "remember": 3600, "label": "me"}
TIMED = {"per": 60, "remember": 3600}
SLOW_CLOCK = b"+cause slow_clock\n+message the clock is behind\nb", b"\4"


def steps(server: Server) -> int:
    return server.ops.count("u")


class Outages(unittest.IsolatedAsyncioTestCase):
    async def start(self, *replies: object, **options: object) -> tuple[Server, asyncio.Future]:
        """Returns once the finish has gone unanswered."""
        server = await ScriptedServer(level=4).__aenter__()
        self.addAsyncCleanup(server.__aexit__)
        client = ticketing.Client([server.address])
        self.addAsyncCleanup(client.close)
        server.replies = [DONE, None, *replies]
        call = asyncio.ensure_future(client.once("job", **RUN, **options)(succeed)())
        await until(lambda: steps(server) == 2)
        return server, call

    async def pass_outage(self, server: Server, seconds: float) -> None:
        """Moves the event loop's clock, which ends the connection as silent."""
        loop, connections = asyncio.get_running_loop(), len(server.writers)
        # It would report the jump as a slow callback.
        loop.set_debug(False)
        loop.time = functools.partial(lambda time: time() + seconds, loop.time)
        await until(lambda: len(server.writers) > connections)

    async def test_the_finish_is_sent_for_ten_minutes_or_the_wait(self) -> None:
        for wait, outage in ((60, 500), (3600, 3000), (None, 100_000)):
            server, call = await self.start(DONE, wait=wait)
            with self.assertLogs("ticketing") as log:
                await self.pass_outage(server, outage)
            self.assertEqual(await call, "done")
            self.assertIn("still waiting for a leader to record it", "".join(log.output))

    async def test_it_is_not_recorded_after_that_or_if_its_grant_has_ended(self) -> None:
        for outage in (45, 601):
            server, call = await self.start(ENDED, wait=60)
            await self.pass_outage(server, outage)
            with self.assertRaisesRegex(ticketing.NotRecorded, "no longer held" if outage == 45 else "no answer"):
                await call

    async def test_a_slow_clock_runs_nothing_and_frees_the_key(self) -> None:
        async with ScriptedServer(level=4) as server, ticketing.Client([server.address]) as client:
            server.replies = [SLOW_CLOCK]
            with self.assertRaisesRegex(ticketing.Error, "the clock is behind"):
                await client.once("job", per=60, at=0, remember=3600, wait=60)(fail)()
            self.assertEqual(server.released, ["job"])


class Closing(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        clock = clock_at(0.0)
        self.now = clock.__enter__()
        self.addCleanup(clock.__exit__, None, None, None)

    async def next_renewals(self, server: Server) -> set[str]:
        """Makes a renewal of each lease of 3 s due. Returns the keys that are renewed first."""
        server.claimed["r"].clear()
        self.now.return_value += 0.7
        await until(lambda: server.claimed["r"])
        return {key for key, _ in server.claimed["r"]}

    async def test_a_job_keeps_its_lock_and_its_record_and_other_calls_end(self) -> None:
        async with ScriptedServer(level=4) as server:
            server.replies, client, done = [DONE, DONE], ticketing.Client([server.address]), asyncio.Event()
            working = asyncio.Event()

            @client.once("job", lease=3, **RUN)
            async def work() -> bool:
                working.set()
                return await done.wait()

            job = asyncio.ensure_future(work())
            await until(working.is_set)
            await client.acquire("other", wait=60, lease=3, renew=True)
            server.granting.clear()
            waiter = asyncio.ensure_future(client.once("waiter", **RUN)(fail)())
            await until(lambda: "waiter" in server.asked)
            await client.close()
            for call in (waiter, client.acquire("late", lease=30)):
                with self.assertRaises((ticketing.Closed, ticketing.Indeterminate)):
                    await call
            self.assertEqual([await self.next_renewals(server) for _ in range(2)], [{"job"}, {"job"}])
            done.set()
            self.assertTrue(await job)
            await until(lambda: server.connections == 0)

    async def test_a_blocking_job_does_too_and_then_ends_the_thread(self) -> None:
        async with ScriptedServer(level=4) as server:
            server.replies, client, done = [DONE, DONE], ticketing.blocking.Client([server.address]), threading.Event()
            working = mock.Mock(side_effect=lambda: done.wait(PATIENCE))
            threads = set(threading.enumerate())
            job = in_thread(client.once("job", lease=3, **RUN)(working))
            await until(lambda: working.called)
            self.assertIsNone(await in_thread(client.close))
            self.assertIsInstance(await in_thread(lambda: client.acquire("late", lease=30)), ticketing.Closed)
            self.assertEqual(await self.next_renewals(server), {"job"})
            done.set()
            self.assertIs(await job, True)
            await until(lambda: server.connections == 0 and threads.issuperset(threading.enumerate()))

    async def test_a_job_may_close_its_own_client(self) -> None:
        client, blocking = MemoryClient(), BlockingMemoryClient()
        await client.once("job", **RUN)(client.close)()
        blocking.once("job", **RUN)(blocking.close)()
        for table in (client._table, blocking._memory._table):
            self.assertEqual([each.request.label for each in table._holders(b"job@1")], [b"me ok"])


class Functions(unittest.TestCase):
    def setUp(self) -> None:
        self.client = BlockingMemoryClient()
        self.addCleanup(self.client.close)

    def test_an_id_needs_remember(self) -> None:
        self.assertRaisesRegex(ValueError, "remember=", self.client.once, "job", id="1")

    def test_at_needs_remember(self) -> None:
        for options in ({"per": 60}, {"schedule": "@daily", "tz": "UTC"}):
            for at in (0, lambda: 0):
                with self.assertRaisesRegex(ValueError, "at needs remember.*two intervals"):
                    self.client.once("job", at=at, **options)
            self.assertEqual(self.client.once("job", at=0, remember=3600, **options)(lambda: 1)(), 1)
            self.client.once("job", at=None, **options)

    def test_a_time_in_milliseconds_is_refused(self) -> None:
        self.assertRaisesRegex(ValueError, "in seconds", self.client.once("job", per=60, at=1.8e12, remember=60)(dict))

    def test_parameters_must_take_part_in_naming_the_run(self) -> None:
        for options in ({"per": 60}, {**TIMED, "at": 0}, RUN, {**RUN, "at": lambda tenant: 0}):
            for function in (lambda tenant: None, lambda self, *, tenant="all": None):
                self.assertRaisesRegex(TypeError, "only in tenant ", self.client.once("sync", **options), function)

        async def sync(tenant: str) -> None: ...

        self.assertRaisesRegex(TypeError, "tenant", MemoryClient().once("sync", per=60), sync)

    def test_a_function_for_at_alone_covers_one_parameter(self) -> None:
        def sync(tenant: str, sent_at: float) -> str:
            return tenant

        options = {**TIMED, "at": lambda tenant, sent_at: sent_at}
        self.assertRaisesRegex(TypeError, "differ in tenant or sent_at ", self.client.once("sync", **options), sync)
        job = self.client.once(lambda tenant, _: f"sync/{tenant}", **options)(sync)
        self.assertEqual([job(tenant, 0) for tenant in "aba"], ["a", "b", None])
        self.client.once("bound", at=lambda task, sent_at: sent_at, **TIMED)(lambda self, sent_at: None)

    def test_self_and_star_args_pass_and_so_does_a_function_for_the_key_the_id_or_at(self) -> None:
        for function in (lambda self, *args, **options: 0, lambda cls: 0, functools.partial(lambda x: 0, x=1), dict):
            self.client.once("job", per=60)(function)
        for key, options in ((str, {"per": 60}), ("a", {**RUN, "id": str}), ("b", {**TIMED, "at": lambda n: n * 60})):
            job = self.client.once(key, **options)(lambda tenant: tenant)
            self.assertEqual([job(1), job(2)], [1, 2])

    def test_skipping_a_failed_run_raises_an_error_that_is_not_worth_a_retry(self) -> None:
        job = self.client.once("job", **RUN)(lambda: 1 / 0)
        self.assertRaises(ZeroDivisionError, job)
        with self.assertRaisesRegex(Exception, "'me failed'.*--forget") as skip:
            job()
        copy = pickle.loads(pickle.dumps(skip.exception))
        self.assertEqual((type(copy), copy.label), (ticketing.RunFailed, "me failed"))
        self.assertNotIsInstance(copy, ticketing.Error)
        self.assertEqual(self.client.holders("job"), [])

    def test_on_skip_gets_a_failed_run_and_a_skipped_success_is_none(self) -> None:
        self.assertRaises(ZeroDivisionError, self.client.once("job", **RUN)(lambda: 1 / 0))
        self.assertEqual(self.client.once("job", on_skip=str, **RUN)(lambda: 1)(), "me failed")
        other = self.client.once("other", **RUN)(lambda: 1)
        self.assertEqual([other(), other()], [1, None])
