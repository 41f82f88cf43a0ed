"""What blocks and tickets do by default: renewal, the margin, releases from outside, and mistakes that are refused."""

import asyncio
import contextlib
import functools
import gc
import logging
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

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
                async with client.lock("a"), client.try_lock("b") as ticket, client.lock_all(["c", "d"]):
                    await work()
                    await until(lambda: ticket.remaining() == 30)

    async def test_every_kind_of_blocking_block_renews(self) -> None:
        def hold() -> None:
            with client.lock("a", wait=60), client.try_lock("b") as _, client.lock_all(["c", "d"]):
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
            await self.assert_lost_at(4, client, max_hold=8)

    async def test_a_chosen_lease_or_budget_counts(self) -> None:
        async with MemoryClient() as client:
            await self.assert_lost_at(30, client, lease=30)
            await self.assert_lost_at(30, client, renew=False)
            await self.assert_lost_at(30, client, renew=True, work_budget=0)
            with clock_at(0.0) as now:
                ticket = await client.acquire("bare")
                now.return_value = 29.0
                self.assertEqual(ticket.remaining(), 1)

    async def test_at_level_1_only_renewal_that_was_asked_for_is_an_error(self) -> None:
        async with Server(level=1) as server, ticketing.Client([server.address]) as client:
            await self.assert_lost_at(30, client)
            await self.assert_lost_at(30, client, work_budget=5)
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


class Releases(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self) -> None:
        self.client = MemoryClient()
        self.addAsyncCleanup(self.client.close)
        self.warning = mock.Mock()
        patch = mock.patch.object(logging.getLogger("ticketing"), "warning", self.warning)
        patch.start()
        self.addCleanup(patch.stop)

    async def test_a_block_stops_before_the_next_holder_starts_and_raises_nothing(self) -> None:
        async def work(block: contextlib.AbstractAsyncContextManager) -> None:
            async with block as ticket:
                entered.set_result(ticket)
                try:
                    await asyncio.Event().wait()
                finally:
                    events.append("stopped")

        async def succeed() -> None:
            async with self.client.lock("a", wait=60):
                events.append("started")

        for kind in ("lock", "try_lock", "elect"):
            block = await self.client.elect("a", "me") if kind == "elect" else getattr(self.client, kind)("a")
            events, entered = [], asyncio.get_running_loop().create_future()
            working, successor = asyncio.ensure_future(work(block)), asyncio.ensure_future(succeed())
            ticket = await entered
            self.assertIs(await ticket.release(), ticketing.ReleaseOutcome.RELEASED)
            await successor
            self.assertEqual(events, ["stopped", "started"])
            await working
            self.assertIs(ticket.loss, ticketing.Loss.RELEASED)
        self.warning.assert_not_called()

    async def test_a_block_may_release_its_own_ticket_and_continue(self) -> None:
        for wrap in (lambda call: call, functools.partial(asyncio.wait_for, timeout=60), asyncio.gather):
            continued = False
            async with self.client.lock("a") as ticket:
                await wrap(ticket.release())
                await asyncio.sleep(0)
                continued = True
            self.assertEqual((continued, ticket.loss), (True, None))

    async def test_resigning_hides_no_other_cancellation(self) -> None:
        async def lead() -> None:
            async with leadership:
                await asyncio.Event().wait()

        leadership = await self.client.elect("a", "me")
        leading = asyncio.ensure_future(lead())
        await asyncio.sleep(0)
        leading.cancel()
        await leadership.resign()
        with self.assertRaises(asyncio.CancelledError):
            await leading

    async def test_a_job_whose_ticket_is_released_does_not_look_like_a_success(self) -> None:
        @self.client.once("job", per=3600, at=0)
        async def job() -> None:
            entered.set_result(ticketing.current_ticket())
            await asyncio.Event().wait()

        entered = asyncio.get_running_loop().create_future()
        running = asyncio.ensure_future(job())
        await (await entered).release()
        with self.assertRaises(ticketing.LockLost):
            await asyncio.wait_for(running, 60)

    def test_a_blocking_block_gets_the_signal_from_another_thread_only(self) -> None:
        with BlockingMemoryClient() as client, ThreadPoolExecutor() as pool:
            for enter in (lambda: client.lock("a"), lambda: client.elect("a", "me")):
                with enter() as ticket:
                    pool.submit(ticket.release)
                    self.assertTrue(ticket.wait_lost(60))
            with client.lock("a") as ticket:
                ticket.release()
                self.assertIsNone(ticket.loss)
            leadership = client.elect("a", "me")
            self.assertIs(leadership.resign(), ticketing.ReleaseOutcome.RELEASED)
            self.assertTrue(leadership.loss)
        self.warning.assert_not_called()


class Futures(unittest.IsolatedAsyncioTestCase):
    async def test_a_returned_task_runs_under_the_lock(self) -> None:
        async with MemoryClient() as client:

            @client.locked("a")
            async def start() -> asyncio.Future:
                return asyncio.ensure_future(client.holders("a"))

            self.assertEqual(await (await start()), [(1, "")])
            self.assertEqual(await client.holders("a"), [])

    async def test_a_blocking_function_waits_for_its_future_and_cannot_wait_for_one_of_asyncio(self) -> None:
        with BlockingMemoryClient() as client, ThreadPoolExecutor() as pool:
            for decorate in (client.locked("a"), client.lock("a")):
                self.assertTrue(decorate(lambda: pool.submit(client.holders, "a"))().result(0))
                self.assertRaises(ZeroDivisionError, decorate(lambda: pool.submit(lambda: 1 / 0)))
                self.assertRaisesRegex(TypeError, "asyncio client", decorate(asyncio.get_running_loop().create_future))


class Tries(unittest.IsolatedAsyncioTestCase):
    async def test_a_try_that_discards_its_ticket_is_refused_even_if_the_lock_is_free(self) -> None:
        async with MemoryClient() as client:
            with self.assertRaisesRegex(TypeError, "as ticket"):
                async with client.try_lock("a"):
                    pass
            self.assertEqual((await client.acquire("a")).token, 1)
        with BlockingMemoryClient() as client, self.assertRaisesRegex(TypeError, "as ticket"), client.try_lock("a"):
            pass

    def test_a_try_is_no_decorator(self) -> None:
        with BlockingMemoryClient() as client:
            for each in (client, MemoryClient()):
                self.assertRaisesRegex(TypeError, r"locked\(key, wait=0\)", each.try_lock("a"), print)

    async def test_a_try_that_keeps_its_ticket_works(self) -> None:
        async with MemoryClient() as client, contextlib.AsyncExitStack() as stack:
            self.assertTrue(await stack.enter_async_context(client.try_lock("a")))
            async with client.try_lock("a") as ticket:
                self.assertIsNone(ticket)
        with BlockingMemoryClient() as client, contextlib.ExitStack() as stack:
            self.assertTrue(stack.enter_context(client.try_lock("a")))
            with client.try_lock("a") as self.ticket:
                self.assertIsNone(self.ticket)


class SingleServers(unittest.IsolatedAsyncioTestCase):
    async def test_one_in_a_list_is_refused_and_gets_its_grant_back(self) -> None:
        for level in (1, 4):
            async with Server(level=level) as one, Server(level=level) as other:
                async with ticketing.Client([one.address, other.address]) as client:
                    with self.assertRaisesRegex(ValueError, r"^127.0.0.1:\d+ is a single server") as refusal:
                        await client.acquire("a", wait=60, retry=True)
                    await until(lambda one=one, other=other: one.released or other.released)
                self.assertTrue(refusal.exception.is_definitive)
                self.assertEqual(one.asked + other.asked, ["a"])
                self.assertEqual((one.released, other.released), (one.asked, other.asked))

    async def test_a_leader_a_repeated_address_and_the_default_list_are_not(self) -> None:
        async with Server(level=4) as one, Server(level=4) as other:
            both = [one.address, other.address]
            async with ticketing.Client([one.address, one.address]) as client:
                await client.acquire("repeated", wait=60)
            with mock.patch("ticketing._api.settings.DEV_ADDRESSES", ",".join(both)):
                async with ticketing.Client(both[::-1]) as client:
                    await client.acquire("default", wait=60)
            one.announced = other.announced = one.address
            async with ticketing.Client(both) as client:
                await client.acquire("cluster", wait=60)
