"""Every case of "How work ends" in docs/reference/PROTOCOL.md, with both clients, at a server and in memory.

A case is a test of the same name, and what follows ``__`` in a name is a variant of it. The clock of the leases stands
still, and moves only in :meth:`Stage.pass_time`.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import io
import itertools
import multiprocessing.pool
import os
import re
import sqlite3
import sys
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing import _threads
from ticketing._call import once
from ticketing._lease import renewal
from ticketing.testing import BlockingMemoryClient, MemoryClient

from .proxy import OutageProxy
from .server import start_server, until
from .test_messages import warnings_logged
from .test_renewal import clock_at

PROTOCOL = Path(__file__).resolve().parents[3] / "docs/reference/PROTOCOL.md"

#: A `with` statement has no result, and code in it that swallows a cancellation is the caller's own.
DECORATORS = ("locked", "lock", "once")
BLOCKS = ("with", "locked")
FORMS = (*BLOCKS, "once")

OUTAGES = ("outage-returns", "outage-raises", "outage-lazy", "outage-cancel", "outage-close")
IN_MEMORY = dict.fromkeys(OUTAGES, "a table in memory has no connection that could fail")
BLOCKING = dict.fromkeys(("cancel-returns", "cancel-lazy"), "only the work sees an interrupt that it catches")

REFUSAL = "belongs to a block or a job, and ends with it: leave the block, cancel it, or use a bare acquire"

COUNTS_CANCELLATIONS = unittest.skipIf(sys.version_info < (3, 11), "tasks do not count their cancellations")

KEYS = (f"key-{number}" for number in itertools.count())


def returns() -> str:
    return "done"


def raises() -> None:
    raise KeyError


def lazy() -> object:
    return map(print, [1])


def numbers() -> Iterator[int]:
    yield 1


async def stream() -> Any:
    yield 1


class Stage(unittest.IsolatedAsyncioTestCase):
    """Runs work in any form. Each :meth:`each` has its own client and key."""

    is_blocking = False
    #: The reason for each case that this client cannot have.
    reasons: dict[str, str]

    async def asyncSetUp(self) -> None:
        # It would report each jump of the clock as a slow callback.
        asyncio.get_running_loop().set_debug(False)
        self.stack, self.skipped = contextlib.ExitStack(), 0.0
        self.addCleanup(self.stack.close)
        self.now = self.stack.enter_context(clock_at(0.0))
        self.patch(asyncio.BaseEventLoop, "time", lambda _: time.monotonic() + self.skipped)
        self.pool = self.stack.enter_context(concurrent.futures.ThreadPoolExecutor())

    @property
    def hold(self) -> Any:
        """The asyncio client's ticket, whose private methods read the lease without counting as a check."""
        return self.ticket._ticket if self.is_blocking else self.ticket

    def patch(self, owner: object, name: str, value: object) -> None:
        self.stack.enter_context(mock.patch.object(owner, name, value, create=True))

    def each(self, forms: tuple[str, ...]) -> Iterator[str]:
        for self.form in forms:
            self.client, self.key = self.new_client(), next(KEYS)
            self.addAsyncCleanup(self.do, self.client.close)
            self.ticket, self.gate, self.was_stopped = None, threading.Event(), False
            self.addCleanup(self.gate.set)
            yield self.form

    async def do(self, call: Callable[..., Any], *args: Any, **options: Any) -> Any:
        """Calls either kind of client from outside the work."""
        if self.is_blocking:
            return await self.in_thread(functools.partial(call, *args, **options))
        return await call(*args, **options)

    def in_thread(self, function: Callable[[], Any]) -> asyncio.Future[Any]:
        """Uses a daemon thread, so that a call that hangs fails its test and not the whole run."""
        result: concurrent.futures.Future[Any] = concurrent.futures.Future()

        def run() -> None:
            try:
                result.set_result(function())
            except KeyboardInterrupt:
                result.cancel()
            except BaseException as error:  # noqa: BLE001
                result.set_exception(error)

        threading.Thread(target=run, daemon=True).start()
        return asyncio.wrap_future(result)

    async def pass_time(self, seconds: float, *, for_leases: bool = True) -> None:
        self.now.return_value += seconds * for_leases
        self.skipped += seconds
        for _ in range(3):
            await asyncio.sleep(0)
            if self.is_blocking:
                with contextlib.suppress(ticketing.Closed):
                    await self.do(self.client._runner.run, lambda: asyncio.sleep(0))

    def wrap(self, work: Callable[[Any], Any], **options: Any) -> Callable[[], Any]:
        """Returns a function that runs ``work`` with its ticket, in the current form."""
        client, key, module = self.client, self.key, ticketing.blocking if self.is_blocking else ticketing

        def enter() -> Any:
            if self.form == "lock_all":
                return client.lock_all([key, f"{key}-second"], **options)
            return client.elect(key, "me", lease=30) if self.form == "elect" else client.lock(key, **options)

        def in_block() -> Any:
            with enter() as ticket:
                return work(ticket)

        async def in_async_block() -> Any:
            async with await enter() if self.form == "elect" else enter() as ticket:
                return await work(ticket)

        def decorated() -> Any:
            # As a decorator, `lock` has no ticket to give.
            return work(True if self.form == "lock" else module.current_ticket())

        async def async_decorated() -> Any:
            return await decorated()

        if self.form in ("with", "lock_all", "elect"):
            return in_block if self.is_blocking else in_async_block
        if self.form == "once":
            options = {"id": "1", "remember": 3600, "label": "me", **options}
        return getattr(client, self.form)(key, **options)(decorated if self.is_blocking else async_decorated)

    def launch(self, work: Callable[[Any], Any], **options: Any) -> asyncio.Future[Any]:
        call = self.wrap(work, **options)
        return self.in_thread(call) if self.is_blocking else asyncio.ensure_future(call())

    async def start(self, end: Callable[[], Any], **options: Any) -> asyncio.Future[Any]:
        """Starts work that waits for the gate, and then ends with ``end``. It ends at once if it is cancelled."""

        def work(ticket: Any) -> Any:
            self.ticket = ticket
            self.gate.wait()
            return end()

        async def async_work(ticket: Any) -> Any:
            self.ticket = ticket
            try:
                await until(self.gate.is_set)
            except asyncio.CancelledError:
                self.was_stopped = True
                if end is None:
                    raise
            return end()

        call = self.launch(work if self.is_blocking else async_work, **options)
        await until(lambda: self.ticket or call.done())
        return call

    async def expect(self, call: asyncio.Future[Any], result: Any, record: str | None, words: str = "") -> None:
        """Lets the work end. Checks the call's value or error, a job's record, and that the key is free."""
        self.gate.set()
        await until(call.done)
        if isinstance(result, type):
            with self.assertRaisesRegex(result, words, msg=self.form):
                call.result()
        else:
            self.assertEqual(call.result(), result, self.form)
        if result is ticketing.LockLost:
            # The release continues in the background.
            await self.until_free()
        records = [f"me {record}"] if record and self.form == "once" else []
        self.assertEqual([await self.labels(key) for key in (f"{self.key}@1", self.key)], [records, []], self.form)

    async def until_free(self) -> None:
        while await self.labels(self.key):
            await asyncio.sleep(0.01)

    async def labels(self, key: str) -> list[str]:
        raise NotImplementedError

    def new_client(self) -> Any:
        raise NotImplementedError


class Cases:
    """The cases of every client."""

    async def test_returns(self) -> None:
        for _ in self.each(FORMS):
            await self.expect(await self.start(returns), "done", "ok")

    async def test_returns__a_finished_result_untouched(self) -> None:
        database = self.stack.enter_context(contextlib.closing(sqlite3.connect(":memory:")))
        cursor, file, pairs, begun = database.execute("select 1"), io.StringIO("line"), zip("a", "b"), numbers()
        next(begun)

        class Query(list):
            __iter__ = __await__ = None

        for value in ([1, [2]], {"a": 1}, "text", range(3), {}.keys(), cursor, file, pairs, begun, Query()):
            for _ in self.each(("locked", "once")):
                await self.expect(await self.start(lambda value=value: value), value, "ok")
        self.assertEqual((list(cursor), file.read(), list(pairs)), ([(1,)], "line", [("a", "b")]))

    async def test_returns__results_of_a_joined_pool(self) -> None:
        with multiprocessing.pool.ThreadPool(1) as threads:
            good, bad = [threads.apply_async(returns), threads.map_async(str, [1])], [threads.apply_async(raises)]
            threads.close()
            threads.join()
        for _ in self.each(DECORATORS):
            await self.expect(await self.start(lambda: good), good, "ok")
        for _ in self.each(DECORATORS):
            await self.expect(await self.start(lambda: bad), TypeError, "failed", "return its get")

    async def test_raises(self) -> None:
        for _ in self.each(FORMS):
            await self.expect(await self.start(raises), KeyError, "failed")

    async def test_lazy(self) -> None:
        threads = self.stack.enter_context(multiprocessing.pool.ThreadPool(1))
        # While its only thread is busy, no result is ready.
        self.stack.callback((is_over := threading.Event()).set)
        threads.apply_async(is_over.wait)
        for end, words in (
            (lazy, "map object"),
            (lambda: filter(print, [1]), "filter object"),
            (numbers, "generator numbers"),
            (stream, "generator stream"),
            (lambda: asyncio.sleep(0), "not awaited"),
            (lambda: [asyncio.sleep(0) for _ in range(2)], "not awaited"),
            (lambda: self.pool.map(str, [1]), "generator"),
            (lambda: threads.imap(str, [1]), "return a list"),
            (lambda: threads.map_async(str, [1]), "return its get"),
        ):
            for _ in self.each(DECORATORS):
                await self.expect(await self.start(end), TypeError, "failed", words)

    async def test_lazy__is_not_retried(self) -> None:
        for _ in self.each(("once",)):
            await self.expect(await self.start(lazy, retry_failed=True), TypeError, "failed")

    async def test_lazy__a_generator_expression_only_for_a_job(self) -> None:
        view = (row for row in [1])
        for form in self.each(DECORATORS):
            await self.expect(await self.start(lambda: view), TypeError if form == "once" else view, "failed")

    async def test_future(self) -> None:
        for collect in (lambda futures: futures[1], list, set, dict.fromkeys, lambda futures: dict(enumerate(futures))):
            for _ in self.each(DECORATORS):
                futures = [concurrent.futures.Future() for _ in range(2)]
                value = collect(futures)
                call = await self.start(lambda value=value: value)
                await self.complete_last(call, futures, futures[0].set_result)
                await self.expect(call, value, "ok")

    async def test_future__that_fails_is_left_to_the_caller_but_fails_a_job(self) -> None:
        for form in self.each(DECORATORS):
            futures = [concurrent.futures.Future() for _ in range(2)]
            call = await self.start(lambda futures=futures: futures)
            await self.complete_last(call, futures, futures[0].set_exception)
            await self.expect(call, KeyError if form == "once" else futures, "failed")
            self.assertRaises(KeyError, futures[0].result)

    async def test_future__that_the_work_has_cancelled_is_no_failure(self) -> None:
        for _ in self.each(DECORATORS):
            futures = [concurrent.futures.Future() for _ in range(2)]
            futures[0].cancel()
            call = await self.start(lambda futures=futures: futures)
            await self.complete_last(call, futures, lambda _: None)
            await self.expect(call, futures, "ok")

    async def test_future__that_is_cancelled_later_fails_a_job(self) -> None:
        for form in self.each(DECORATORS):
            futures = [concurrent.futures.Future() for _ in range(2)]
            call = await self.start(lambda futures=futures: futures)
            self.gate.set()
            await until(lambda first=futures[0]: first._done_callbacks or first._condition._waiters)
            futures[0].cancel()
            futures[1].set_result(None)
            await self.expect(call, RuntimeError if form == "once" else futures, "failed", "was cancelled")

    async def test_future__that_is_cancelled_and_the_whole_result_fails_a_job(self) -> None:
        (future := concurrent.futures.Future()).cancel()
        for form in self.each(DECORATORS):
            call = await self.start(lambda: future)
            await self.expect(call, RuntimeError if form == "once" else future, "failed", "was cancelled")

    async def complete_last(self, call: asyncio.Future[Any], futures: list[Any], first: Callable[..., Any]) -> None:
        first(KeyError())
        self.gate.set()
        await until(lambda: call.done() or futures[1]._done_callbacks or futures[1]._condition._waiters)
        self.assertEqual((call.done(), len(await self.labels(self.key))), (False, 1))
        futures[1].set_result(None)

    async def close(self, end: Callable[[], Any], result: Any, record: str | None, **options: Any) -> None:
        for _ in self.each(("once",)):
            call = await self.start(end, **options)
            waiter = asyncio.ensure_future(self.do(self.client.acquire, self.key, wait=200, lease=30))
            await self.do(self.client.close)
            with self.assertRaises((ticketing.Closed, ticketing.Indeterminate)):
                await waiter
            self.assertEqual((self.ticket.loss, await self.labels(self.key)), (None, ["me"]))
            await self.expect(call, result, record)

    async def test_close_returns(self) -> None:
        await self.close(returns, "done", "ok")

    async def test_close_raises(self) -> None:
        await self.close(raises, KeyError, None)
        await self.close(raises, KeyError, None, retry_failed=True)

    async def test_close_lazy(self) -> None:
        await self.close(lazy, TypeError, "failed")

    async def test_release(self) -> None:
        for _ in self.each((*FORMS, "lock_all", "elect")):
            call = await self.start(returns)
            with self.assertRaisesRegex(RuntimeError, REFUSAL):
                await self.do(self.ticket.release)
            self.assertEqual((self.ticket.loss, self.was_stopped, len(await self.labels(self.key))), (None, False, 1))
            await self.expect(call, "done", "ok")

    async def test_release__by_the_work_itself(self) -> None:
        for _ in self.each((*FORMS, "lock_all", "elect")):
            await self.expect(self.launch(lambda ticket: ticket.release()), RuntimeError, "failed", REFUSAL)

    async def test_release__after_the_end_is_harmless(self) -> None:
        for end, result, record in ((returns, "done", "ok"), (raises, KeyError, "failed")):
            for _ in self.each((*FORMS, "lock_all", "elect")):
                await self.expect(await self.start(end), result, record)
                successor = await self.do(self.client.acquire, self.key, wait=60, lease=30)
                self.assertIs(await self.do(self.ticket.release), ticketing.ReleaseOutcome.NOT_CURRENT)
                self.assertIs(await self.do(successor.release), ticketing.ReleaseOutcome.RELEASED)

    async def resign(self, end: Any, result: Any) -> None:
        for _ in self.each(("elect",)):
            call = await self.start(end)
            self.assertIs(await self.do(self.ticket.resign), ticketing.ReleaseOutcome.RELEASED)
            self.assertEqual((self.ticket.loss, self.was_stopped), (ticketing.Loss.RELEASED, not self.is_blocking))
            await self.expect(call, result, None)

    async def test_resign(self) -> None:
        await self.resign(returns, "done")

    async def test_resign__by_the_block_itself(self) -> None:
        for _ in self.each(("elect",)):
            await self.expect(self.launch(lambda ticket: ticket.resign()), ticketing.ReleaseOutcome.RELEASED, None)

    async def lose(self, forms: tuple[str, ...], end: Any, result: Any) -> None:
        for _ in self.each(forms):
            call = await self.start(end)
            await self.do(self.client.release, self.key, self.ticket.token)
            # Starts the ticket's watch.
            await self.pass_time(1)
            await until(lambda: self.ticket.loss if self.is_blocking else self.was_stopped)
            await self.expect(call, result, None)

    async def test_loss_returns(self) -> None:
        await self.lose(FORMS, returns, ticketing.LockLost)

    async def test_loss_raises(self) -> None:
        await self.lose(FORMS, raises, KeyError)

    async def test_loss_lazy(self) -> None:
        await self.lose(("locked",), lazy, TypeError)
        await self.lose(("once",), lazy, TypeError if self.is_blocking else ticketing.LockLost)

    async def test_stall(self) -> None:
        # A slow machine must not make the renewal count as unanswered.
        self.patch(renewal, "TICK_SHARE", 10)
        for _ in self.each((*FORMS, "elect")):
            call = await self.start(returns)
            await self.pass_time(22)
            await until(lambda: self.hold._lease_left() == 30)
            self.assertIsNone(self.ticket.loss)
            await self.expect(call, "done", "ok")

    async def test_stall__after_which_the_work_ends(self) -> None:
        self.patch(renewal, "TICK_SHARE", 10)

        def end() -> str:
            self.now.return_value += 22
            # Printing a ticket is no check.
            repr(self.ticket)
            return "done"

        for _ in self.each((*FORMS, "elect")):
            await self.expect(await self.start(end), "done", "ok")

    async def check_without_a_renewal(self, check: Callable[[], object]) -> object:
        """Checks with 9 s left. A blocking check waits for half of them, and no longer."""
        if not self.is_blocking:
            return check()
        checking = self.in_thread(check)
        await until(lambda: self.hold._grants[0]._try_until)
        self.now.return_value += 4.25
        self.assertFalse((await asyncio.wait([checking], timeout=0.02))[0])
        self.now.return_value += 0.25
        await until(checking.done)
        return await checking

    async def test_stall_check(self) -> None:
        # No renewal may come between the stall and the check.
        self.patch(renewal.Renewal, "_start_renewal", lambda _: None)
        checks = [lambda: self.ticket.loss, lambda: self.ticket.remaining() == 0]
        if self.is_blocking:
            checks += [lambda: self.ticket.wait_lost(0)]
        for check in checks:
            for _ in self.each((*FORMS, "lock_all", "elect")):
                call = await self.start(returns)
                self.now.return_value += 19
                self.assertFalse(check())
                self.now.return_value += 2
                self.assertTrue(await self.check_without_a_renewal(check))
                # As if the answer to a renewal arrived now.
                self.hold._grants[0].extend((self.now.return_value,) * 2, 30, 30)
                self.assertIs(self.ticket.loss, ticketing.Loss.EXPIRED)
                await until(lambda: self.is_blocking or self.was_stopped)
                await self.expect(call, ticketing.LockLost, None)

    async def test_stall__leaves_half_of_the_time_whenever_the_renewal_comes(self) -> None:
        # The loop's timers stand still while a machine sleeps.
        self.patch(renewal.Renewal, "_start_renewal", lambda _: None)
        for _ in self.each(FORMS):
            call = await self.start(returns)
            for seconds, left in ((24, 6), (2.75, 3.25), (0.25, 0)):
                self.now.return_value += seconds
                self.assertEqual(self.hold._lease_left(), left)
            await self.expect(call, ticketing.LockLost, None)

    async def test_stall__is_a_loss_at_the_deadline_or_at_a_chosen_margin(self) -> None:
        for options, seconds in (({}, 30), ({"work_budget": 10}, 20)):
            for _ in self.each(FORMS):
                call = await self.start(returns, **options)
                await self.pass_time(seconds)
                await self.expect(call, ticketing.LockLost, None)

    async def test_stall__is_a_loss_at_the_margin_if_a_closed_client_will_not_renew(self) -> None:
        for _ in self.each(BLOCKS):
            call = await self.start(returns)
            await self.do(self.client.close)
            self.now.return_value += 20
            self.gate.set()
            with self.assertRaises(ticketing.LockLost):
                await call

    async def test_first_budget(self) -> None:
        for _ in self.each(FORMS):
            call = await self.start(returns, work_budget=25)
            self.now.return_value += 24
            self.assertIsNone(self.ticket.loss)
            await self.expect(call, "done", "ok")

    async def test_first_budget__ends(self) -> None:
        for _ in self.each(FORMS):
            call = await self.start(returns, work_budget=25)
            await self.pass_time(25)
            await self.expect(call, ticketing.LockLost, None)


class Asyncio(Cases):
    async def cancel(self, forms: tuple[str, ...], end: Any, result: Any) -> None:
        for _ in self.each(forms):
            call = await self.start(end)
            call.cancel()
            await self.expect(call, result, None)

    async def test_cancel_returns(self) -> None:
        await self.cancel((*BLOCKS, "lock"), returns, "done")
        await self.cancel(("once",), returns, asyncio.CancelledError)

    async def test_cancel_returns__a_job_says_that_it_may_run_again(self) -> None:
        async def work(message: Any, waits: bool, _: Any) -> None:
            asyncio.current_task().cancel(message)
            if waits:
                with contextlib.suppress(asyncio.CancelledError):
                    await asyncio.Event().wait()

        async def call(*arguments: Any) -> Any:
            try:
                await self.wrap(functools.partial(work, *arguments))()
            except asyncio.CancelledError as error:
                return error

        words = "may be complete, and may run again"
        for message, waits in itertools.product((None, "the caller's words"), (False, True)):
            for _ in self.each(("once",)):
                error = await asyncio.ensure_future(call(message, waits))
                self.assertIs(type(error), asyncio.CancelledError)
                self.assertIn(message or words, str(error))
                self.assertIn(words, str(error.__cause__))
                self.assertFalse(error.__cause__.is_definitive)
                self.assertEqual(await self.labels(f"{self.key}@1"), [])

    @COUNTS_CANCELLATIONS
    async def test_cancel_returns__after_the_last_wait_it_stays_pending(self) -> None:
        async def work(cancel: Callable[[Any], Any], _: Any) -> str:
            cancel(asyncio.current_task())
            return "done"

        async def caller(cancel: Callable[[Any], Any]) -> Any:
            async with self.client.lock(f"{self.key}-outer"):
                value = await self.wrap(functools.partial(work, cancel))()
            try:
                await asyncio.sleep(60)
            except asyncio.CancelledError as error:
                return value, error.args, asyncio.current_task().cancelling()

        # During the work's last step, and during the release.
        for cancel in (lambda task: task.cancel("why"), lambda task: task.get_loop().call_soon(task.cancel, "why")):
            for _ in self.each((*BLOCKS, "lock")):
                self.assertEqual(await asyncio.ensure_future(caller(cancel)), ("done", ("why",), 1))
                await self.until_free()

    @COUNTS_CANCELLATIONS
    async def test_cancel_returns__a_deadline_that_passes_as_the_work_ends_leaves_no_trace(self) -> None:
        async def caller() -> str:
            async def work(_: Any) -> str:
                timeout.reschedule(0)
                return "done"

            async with asyncio.timeout(None) as timeout:
                value = await self.wrap(work)()
            await self.until_free()
            await asyncio.sleep(0)
            return value

        for _ in self.each((*BLOCKS, "lock")):
            await self.expect(asyncio.ensure_future(caller()), "done", None)

    async def test_cancel_returns__a_loop_of_blocks_ends(self) -> None:
        async def work(_: Any) -> None:
            self.ticket = True

        async def caller() -> None:
            while True:
                await self.wrap(work)()

        for _ in self.each(BLOCKS):
            call = asyncio.ensure_future(caller())
            await until(lambda: self.ticket)
            call.cancel()
            await until(call.done)
            self.assertTrue(call.cancelled())
            await self.until_free()

    async def test_cancel_raises(self) -> None:
        await self.cancel(FORMS, raises, KeyError)
        await self.cancel(FORMS, None, asyncio.CancelledError)

    async def test_cancel_lazy(self) -> None:
        await self.cancel(("locked", "lock"), lazy, TypeError)
        await self.cancel(("once",), lazy, asyncio.CancelledError)

    async def end_after_an_older_cancellation(self, end: Callable[[Any], Any], result: Any) -> None:
        async def work(ticket: Any) -> None:
            self.ticket = ticket
            await asyncio.Event().wait()

        async def clean_up() -> Any:
            asyncio.current_task().cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.Event().wait()
            return await self.wrap(work)()

        call = asyncio.ensure_future(clean_up())
        await until(lambda: self.ticket)
        await end(call)
        await self.expect(call, result, None)

    async def test_loss_raises__after_an_older_cancellation(self) -> None:
        for _ in self.each(FORMS):
            await self.end_after_an_older_cancellation(lambda _: self.pass_time(30), ticketing.LockLost)

    async def test_resign__after_an_older_cancellation(self) -> None:
        def cancel_and_resign(call: asyncio.Future[Any]) -> Any:
            call.cancel()
            return self.ticket.resign()

        for end, result in ((lambda _: self.ticket.resign(), None), (cancel_and_resign, asyncio.CancelledError)):
            for _ in self.each(("elect",)):
                await self.end_after_an_older_cancellation(end, result)

    async def test_future__of_asyncio(self) -> None:
        for _ in self.each(DECORATORS):
            tasks: list[asyncio.Future[Any]] = []

            def end(tasks: list[asyncio.Future[Any]] = tasks) -> object:
                tasks += [asyncio.ensure_future(self.client.holders(self.key, timeout=60)) for _ in range(2)]
                return tasks

            await self.expect(await self.start(end), tasks, "ok")
            self.assertEqual([len(task.result()) for task in tasks], [1, 1])

    async def test_future__that_the_work_is_cancelling_is_awaited(self) -> None:
        async def loser(wait: Callable[[Any], Any]) -> None:
            try:
                await wait(asyncio.Event().wait())
            finally:
                holders.append(len(await self.labels(self.key)))

        async def work(_: Any) -> object:
            tasks.extend(asyncio.ensure_future(loser(wait)) for wait in waits)
            await asyncio.sleep(0)
            tasks.append(asyncio.ensure_future(asyncio.Event().wait()))
            for task in tasks:
                task.cancel()
            return tasks

        waits = (lambda coroutine: coroutine, asyncio.ensure_future, asyncio.gather)
        for _ in self.each(DECORATORS):
            tasks, holders = [], []
            await self.expect(self.launch(work), tasks, "ok")
            self.assertEqual(holders, [1] * len(waits))

    async def test_future__that_fails_while_it_is_cancelled_fails_a_job(self) -> None:
        async def loser() -> None:
            try:
                await asyncio.Event().wait()
            finally:
                raises()

        async def work(_: Any) -> object:
            task = asyncio.ensure_future(loser())
            await asyncio.sleep(0)
            task.cancel()
            return [task]

        for _ in self.each(("once",)):
            await self.expect(self.launch(work), KeyError, "failed")

    async def test_resign__the_block_is_stopped(self) -> None:
        await self.resign(None, None)

    async def test_resign__hides_no_other_cancellation(self) -> None:
        for _ in self.each(("elect",)):
            call = await self.start(None)
            call.cancel()
            await self.ticket.resign()
            await self.expect(call, asyncio.CancelledError, None)

    async def test_resign__by_the_block_itself_with_a_timeout(self) -> None:
        for _ in self.each(("elect",)):
            call = self.launch(lambda ticket: asyncio.wait_for(ticket.resign(), 60))
            await self.expect(call, ticketing.ReleaseOutcome.RELEASED, None)


class Blocking(Cases):
    is_blocking = True

    async def test_cancel_raises(self) -> None:
        for _ in self.each(FORMS):
            await self.expect(await self.start(mock.Mock(side_effect=KeyboardInterrupt)), asyncio.CancelledError, None)
        for _ in self.each(FORMS):
            await self.expect(await self.start(sys.exit), SystemExit, None)

    async def test_future__of_asyncio_is_refused(self) -> None:
        for _ in self.each(DECORATORS):
            call = await self.start(asyncio.get_running_loop().create_future)
            await self.expect(call, TypeError, "failed", "asyncio client")


class InMemory(Stage):
    def new_client(self) -> Any:
        return BlockingMemoryClient() if self.is_blocking else MemoryClient()

    async def labels(self, key: str) -> list[str]:
        table = (self.client._memory if self.is_blocking else self.client)._table
        return [holder.request.label.decode() for holder in table._holders(key.encode())]


@unittest.skipUnless("SERVER_BINARY" in os.environ, "clients/test names the server")
class AtAServer(Stage):
    @classmethod
    def setUpClass(cls) -> None:
        server, cls.port = start_server()
        cls.addClassCleanup(server.wait)
        cls.addClassCleanup(server.kill)

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.proxy = await OutageProxy(self.port).__aenter__()
        self.addAsyncCleanup(self.proxy.__aexit__)
        self.observer = ticketing.Client([f"127.0.0.1:{self.port}"], auth_token="secret")
        self.addAsyncCleanup(self.observer.close)
        await self.observer.wait_ready(60)

    def new_client(self) -> Any:
        self.proxy.restore()
        return (ticketing.blocking if self.is_blocking else ticketing).Client([self.proxy.address], auth_token="secret")

    async def labels(self, key: str) -> list[str]:
        return [holder.label for holder in await self.observer.holders(key, timeout=60)]


class Outages:
    """The cases that need a connection."""

    async def end_in_outage(self, end: Callable[[], Any]) -> asyncio.Future[Any]:
        call = await self.start(end)
        self.proxy.cut()
        self.gate.set()
        await until(lambda: self.ticket.remaining() == 0)
        return call

    async def outage(self, forms: tuple[str, ...], end: Callable[[], Any], result: Any, record: str) -> None:
        for _ in self.each(forms):
            call = await self.end_in_outage(end)
            self.proxy.restore()
            await self.expect(call, result, record)

    async def test_outage_returns(self) -> None:
        await self.outage(FORMS, returns, "done", "ok")

    async def return_without_a_connection(self, **options: Any) -> asyncio.Future[Any]:
        """Ends the work once the client has noticed the outage, so that no try of its release goes unanswered."""
        call = await self.start(returns, **options)
        sessions = tuple(self.hold._binding._bound[1]._connections._sessions)
        self.proxy.cut()
        await until(lambda: all(session.end_reason for session in sessions))
        self.gate.set()
        await until(lambda: self.ticket.remaining() == 0)
        return call

    async def restore_without_the_grants(self, seconds: float) -> None:
        """Ends the grants at the server, whose clock is real, and ends the outage ``seconds`` into their leases."""
        for grant in self.hold._grants:
            await self.observer.release(grant.key.decode(), grant.token)
        self.now.return_value += seconds
        self.proxy.restore()

    async def test_outage_returns__until_the_lease_has_expired(self) -> None:
        for form in self.each((*BLOCKS, "lock_all", "elect")):
            with warnings_logged() as warnings:
                call = await self.return_without_a_connection()
                await self.restore_without_the_grants(30)
                await self.expect(call, "done", None)
            self.assertEqual(warnings, [], form)

    async def test_outage_returns__a_forced_release_is_a_loss_until_the_deadline(self) -> None:
        # Neither the lost signal nor the maximum hold ends a grant at the server.
        for forms, options in ((("with", "elect"), {}), (("lock_all",), {"max_hold": 10})):
            for _ in self.each(forms):
                with warnings_logged() as warnings:
                    call = await self.return_without_a_connection(**options)
                    await self.restore_without_the_grants(29.75)
                    await self.expect(call, ticketing.LockLost, None)
                self.assertIn("the server no longer had the grant", "".join(warnings))

    async def test_outage_returns__work_that_outlasts_its_lease_is_a_loss(self) -> None:
        for _ in self.each(("with",)):
            call = await self.start(returns, renew=False)
            self.proxy.cut()
            await self.restore_without_the_grants(30)
            await self.expect(call, ticketing.LockLost, None)

    async def test_outage_returns__a_late_finish_is_not_recorded(self) -> None:
        for _ in self.each(("once",)):
            call = await self.return_without_a_connection()
            await self.restore_without_the_grants(30)
            await self.expect(call, ticketing.NotRecorded, None)

    async def test_release__while_the_record_is_resent(self) -> None:
        for _ in self.each(("once",)):
            call = await self.end_in_outage(returns)
            with self.assertRaisesRegex(RuntimeError, REFUSAL):
                await self.do(self.ticket.release)
            self.proxy.restore()
            await self.expect(call, "done", "ok")

    async def test_outage_raises(self) -> None:
        await self.outage(FORMS, raises, KeyError, "failed")

    async def test_outage_lazy(self) -> None:
        await self.outage(("locked", "once"), lazy, TypeError, "failed")

    async def cancel_in_outage(self, *, cancels_all: bool = False) -> asyncio.Future[Any]:
        latch, interrupted = _threads.latch, threading.Event()

        def interrupt() -> None:
            interrupted.wait()
            raise KeyboardInterrupt

        def latch_of_the_finish() -> Any:
            _threads.latch = latch
            return interrupt, lambda: None

        def end() -> None:
            if self.is_blocking:
                _threads.latch = latch_of_the_finish

        call = await self.end_in_outage(end)
        if self.is_blocking:
            interrupted.set()
        else:
            call.cancel()
            for connector in self.client._binding.backend()._connections._connectors.values() if cancels_all else ():
                connector.task.cancel()
        await self.pass_time(0.5)
        return call

    async def test_outage_cancel(self) -> None:
        # A slow machine must not use it up.
        self.patch(once, "FINISH_GRACE", 200)
        for cancels_all in (False, True):
            for _ in self.each(("once",)):
                call = await self.cancel_in_outage(cancels_all=cancels_all)
                await self.pass_time(5)
                self.proxy.restore()
                await self.expect(call, asyncio.CancelledError, "ok")

    async def pass_until_done(self, call: asyncio.Future[Any], seconds_max: int) -> None:
        for _ in range(seconds_max):
            await self.pass_time(1, for_leases=False)
        await until(call.done)
        self.assertEqual(await self.labels(f"{self.key}@1"), [])

    async def test_outage_cancel__gives_up(self) -> None:
        for _ in self.each(("once",)):
            call = await self.cancel_in_outage()
            # The grace, and then the release.
            await self.pass_until_done(call, 5 + 5)
            self.assertRaises(asyncio.CancelledError, call.result)

    async def test_outage_close(self) -> None:
        for _ in self.each(("once",)):
            call = await self.end_in_outage(returns)
            await self.do(self.client.close)
            await self.pass_time(500)
            self.proxy.restore()
            await self.expect(call, "done", "ok")

    async def test_outage_close__gives_up(self) -> None:
        for closes_first in (False, True):
            for _ in self.each(("once",)):
                call = await self.start(returns)
                self.proxy.cut()
                if closes_first:
                    await self.do(self.client.close)
                self.gate.set()
                await until(lambda: self.ticket.remaining() == 0)
                if not closes_first:
                    await self.do(self.client.close)
                await self.pass_time(0)
                await self.pass_time(600)
                await self.pass_until_done(call, 5)
                self.assertRaises(ticketing.NotRecorded, call.result)

    async def test_stall__a_holder_that_is_cut_off_is_told_at_the_margin(self) -> None:
        for _ in self.each(FORMS):
            call = await self.start(returns)
            self.proxy.cut()
            for _ in range(80):
                self.assertIsNone(self.ticket.loss)
                await self.pass_time(0.25)
            self.assertIs(self.hold._loss_before_release(), ticketing.Loss.EXPIRED)
            self.proxy.restore()
            await self.expect(call, ticketing.LockLost, None)

    async def test_stall__is_a_loss_within_half_of_the_time_if_the_renewal_fails(self) -> None:
        for _ in self.each(FORMS):
            call = await self.start(returns)
            self.proxy.cut()
            await self.pass_time(22)
            self.assertIsNone(self.hold._loss_before_release())
            for _ in range(16):
                await self.pass_time(0.25)
            self.assertIs(self.hold._loss_before_release(), ticketing.Loss.EXPIRED)
            self.proxy.restore()
            await self.expect(call, ticketing.LockLost, None)

    async def test_stall__while_a_renewal_is_in_flight(self) -> None:
        self.patch(renewal, "TICK_SHARE", 0.6)
        for _ in self.each(FORMS):
            call = await self.start(returns)
            self.proxy.cut()
            for seconds in (1, 6, 15):
                await self.pass_time(seconds)
            self.proxy.restore()
            await until(lambda: self.hold._lease_left() != 8)
            await self.expect(call, "done", "ok")


class AsyncioInMemory(Asyncio, InMemory):
    reasons = IN_MEMORY


class BlockingInMemory(Blocking, InMemory):
    reasons = IN_MEMORY | BLOCKING


class AsyncioAtAServer(Asyncio, Outages, AtAServer):
    reasons: dict[str, str] = {}  # noqa: RUF012


class BlockingAtAServer(Blocking, Outages, AtAServer):
    reasons = BLOCKING


class Table(unittest.TestCase):
    def test_each_case_has_either_a_test_or_a_reason(self) -> None:
        section = PROTOCOL.read_text().partition("# How work ends\n")[2].partition("\n#")[0]
        names = re.findall(r"`(.+?)`", " ".join(re.findall(r"^\|(.*?)\|", section, re.MULTILINE)))
        self.assertIn("returns", names)
        for cases in (AsyncioInMemory, BlockingInMemory, AsyncioAtAServer, BlockingAtAServer):
            untested = {name for name in names if not hasattr(cases, f"test_{name.replace('-', '_')}")}
            self.assertEqual(untested, set(cases.reasons), cases.__name__)
