"""Errors, warnings and help texts say what is true, and their remedies work."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import pydoc
import re
import socket
import ssl
import time
import unittest
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing.testing import BlockingMemoryClient, MemoryClient

from .server import CERTIFICATE, Server, start_server, until
from .test_renewal import clock_at

NEEDS_SERVER = unittest.skipUnless("SERVER_BINARY" in os.environ, "it needs SERVER_BINARY")


@contextlib.contextmanager
def warnings_logged() -> Iterator[list[str]]:
    lines: list[str] = []
    with mock.patch.object(logging.getLogger("ticketing"), "warning", lambda text, *args: lines.append(text % args)):
        yield lines


@contextlib.contextmanager
def real_server(**settings: str) -> Iterator[int]:
    process, port = start_server(**settings)
    with process:
        try:
            yield port
        finally:
            process.kill()


class OwnKey(unittest.IsolatedAsyncioTestCase):
    """The event loop's clock jumps, and that of the leases stands still."""

    async def asyncSetUp(self) -> None:
        loop, stack = asyncio.get_running_loop(), contextlib.ExitStack()
        self.addCleanup(stack.close)
        loop.set_debug(False)
        self.now = loop.time()
        stack.enter_context(mock.patch.object(loop, "time", lambda: self.now))
        stack.enter_context(clock_at(0.0))
        self.log = stack.enter_context(warnings_logged())

    async def pass_time(self, seconds: float) -> None:
        for step in (0, seconds):
            self.now += step
            for _ in range(20):
                await asyncio.sleep(0)

    async def test_a_minute_of_contention_logs_nothing(self) -> None:
        async def take_turns() -> None:
            for _ in range(10):
                async with client.lock("a", wait=60):
                    await asyncio.sleep(1.5)

        async with MemoryClient() as client:
            tasks = asyncio.gather(*(take_turns() for _ in range(4)))
            while not tasks.done():
                await self.pass_time(0.5)
            await tasks
        self.assertEqual(self.log, [])

    async def test_a_nested_wait_is_named_after_30_s_and_in_its_timeout(self) -> None:
        async with MemoryClient() as client, client.lock("a"):
            nested = asyncio.ensure_future(client.acquire("a", wait=100, lease=30))
            await self.pass_time(29)
            self.assertEqual(self.log, [])
            await self.pass_time(2)
            await self.pass_time(70)
            self.assertEqual(
                [*self.log, str(nested.exception())],
                [
                    (
                        "waited 30 s for 'a', which this client holds itself. If the call is nested inside that lock, "
                        "it cannot succeed, because locks are not reentrant"
                    ),
                    (
                        "timed out waiting for the lock 'a'; this client holds the key itself, perhaps in another "
                        "thread or task. If the call is nested inside that lock: locks are not reentrant"
                    ),
                ],
            )


class Losses(unittest.IsolatedAsyncioTestCase):
    async def test_a_lease_that_outlasts_its_last_renewal_does_not_blame_the_cluster(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now:
                ticket = await client.acquire("a", wait=60, lease=100)
                await ticket.renew()
                now.return_value = 101.0
                with self.assertRaisesRegex(ticketing.LockLost, "the lease was not renewed in time$"):
                    await ticket.renew()

    async def test_only_a_holder_that_never_renewed_by_hand_is_told_to_renew(self) -> None:
        advice = ": pass renew=True for work that can outlast its lease"
        for renews, ending in ((True, ""), (False, advice)):
            words = f"the lease was not renewed in time{ending}$"
            with BlockingMemoryClient() as client, clock_at(0.0) as now, warnings_logged() as warnings:
                for block in (client.lock("a", renew=False), client.lock_all(["b", "c"], renew=False)):
                    with self.assertRaisesRegex(ticketing.LockLost, words), block as ticket:
                        if renews:
                            ticket.renew()
                        now.return_value += 30
                    self.assertRegex(warnings.pop(), words)

    async def test_the_renewal_that_ends_the_acquire_of_a_set_is_not_one_by_hand(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now:
                serve = server._level_4

                def grant_slowly(writer: object, op: str, header: bytes, key: bytes) -> None:
                    now.return_value += 10 * (op == "a")
                    serve(writer, op, header, key)

                server._level_4 = grant_slowly
                tickets = await client.acquire_all(["a", "b"], wait=60, lease=100, work_budget=95)
                self.assertEqual(tickets.remaining(), 100)
                now.return_value += 100
                with self.assertRaisesRegex(ticketing.LockLost, "not renewed in time: pass renew=True"):
                    await tickets.renew()

    async def test_a_pause_does_not_blame_the_cluster_even_after_an_outage_that_has_ended(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now:
                ticket = await client.acquire("a", wait=60, lease=100, renew=True)
                server.is_silent = True
                with mock.patch("ticketing._api.ticket.RENEW_TIMEOUT", 0.01), self.assertRaises(ticketing.Error):
                    await ticket.renew()
                server.is_silent = False
                await ticket.renew()
                now.return_value = 101.0
                with self.assertRaisesRegex(ticketing.LockLost, "the lease was not renewed in time$"):
                    await ticket.renew()

    async def test_a_renewal_that_is_still_unanswered_blames_the_cluster(self) -> None:
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now:
                ticket = await client.acquire("a", wait=60, lease=100)
                server.is_silent = True
                renewing = asyncio.ensure_future(ticket.renew())
                await until(lambda: "r" in server.ops)
                await asyncio.sleep(0.3)
                now.return_value = 101.0
                with self.assertRaisesRegex(ticketing.LockLost, "not renewed in time: no server that leads"):
                    await ticket.renew()
                renewing.cancel()

    async def test_a_block_at_a_server_that_cannot_renew_is_not_told_to_renew(self) -> None:
        async with Server(level=1) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now, self.assertRaisesRegex(ticketing.LockLost, "too old to renew"):
                async with client.lock("a", wait=60, lease=100):
                    now.return_value = 101.0

    async def test_a_cancelled_block_and_a_blocking_one_report_a_loss_in_the_same_words(self) -> None:
        words = "^the lock was lost before the work was done: the maximum hold was reached$"
        async with MemoryClient() as client:
            with self.assertRaisesRegex(ticketing.LockLost, words):
                async with client.lock("a", max_hold=0.1):
                    await asyncio.sleep(60)
        with BlockingMemoryClient() as blocking, self.assertRaisesRegex(ticketing.LockLost, words):
            blocking.locked("a", max_hold=0.1)(lambda: ticketing.blocking.current_ticket().wait_lost(60))()


class Closing(unittest.IsolatedAsyncioTestCase):
    async def test_a_wait_that_close_ends_does_not_blame_the_network(self) -> None:
        for retry in (True, False):
            async with Server(level=4) as server, ticketing.Client([server.address]) as client:
                await client.wait_ready(60)
                server.is_silent = True
                waiting = asyncio.ensure_future(client.acquire("a", wait=60, lease=30, retry=retry))
                await until(lambda: "a" in server.ops)
                server.is_silent = False
                await client.close()
                with self.assertRaisesRegex(ticketing.Indeterminate, "^the client was closed while the call was wait"):
                    await waiting


class Refusals(unittest.TestCase):
    def setUp(self) -> None:
        self.client = BlockingMemoryClient()
        self.addCleanup(self.client.close)

    def test_a_long_lease_gets_the_remedy_that_fits_the_call(self) -> None:
        client = self.client
        for call in (
            lambda: client.acquire("a", lease=3600, renew=True),
            lambda: client.lock("a", lease=3600).__enter__(),
            lambda: client.once("a", per=60, lease=3600),
            lambda: client.elect("a", "me", lease=3600),
        ):
            self.assertRaisesRegex(ValueError, "^(?!.*renew=True).*Omit the lease.*pass max_hold", call)
        self.assertRaisesRegex(ValueError, "omit the lease and pass renew=True", client.acquire, "a", lease=3600)
        client.acquire("a", renew=True, max_hold=3600).release()
        self.assertEqual(client.locked("a", max_hold=3600)(list)(), [])

    def test_a_long_wait_is_quoted_as_it_was_passed(self) -> None:
        for wait in (None, 256):
            words = f"^wait={wait} needs retry=True: .* at most 255 seconds$"
            self.assertRaisesRegex(ValueError, words, self.client.acquire, "a", lease=30, wait=wait)
            self.client.acquire("a", lease=30, wait=wait, retry=True).release()
        self.client.acquire("a", lease=30, wait=255).release()

    def test_a_work_budget_above_the_lease_gets_both_values_and_both_remedies(self) -> None:
        words = "lease of 30 s .* budget of 45 s: pass a lease that is longer.* work_budget that is shorter"
        self.assertRaisesRegex(ValueError, words, self.client.acquire, "a", work_budget=45)
        self.client.acquire("a", work_budget=45, lease=60).release()
        self.client.acquire("a", work_budget=20).release()

    def test_at_without_remember_is_advised_no_number(self) -> None:
        words = r"^\D*two intervals\D*longest backlog\D*keeps a place\D*latest run needs no at$"
        self.assertRaisesRegex(ValueError, words, self.client.once, "a", per=60, at=0)

    def test_a_block_that_is_entered_twice_is_refused_and_keeps_its_lock(self) -> None:
        for block in (self.client.lock("a"), self.client.lock_all(["a", "b"])):
            with block:
                self.assertRaisesRegex(RuntimeError, "only once: call it again", block.__enter__)
                self.assertEqual(len(self.client.holders("a")), 1)
            self.assertRaisesRegex(RuntimeError, "only once", block.__enter__)
            self.assertRaisesRegex(RuntimeError, "only once", block, list)
        decorated = self.client.lock("a")(lambda: len(self.client.holders("a")))
        self.assertEqual([decorated(), decorated()], [1, 1])

    def test_so_is_one_of_asyncio(self) -> None:
        async def enter_twice() -> None:
            async with MemoryClient() as client:
                block = client.lock("a")
                async with block:
                    pass
                async with block:
                    pass

        self.assertRaisesRegex(RuntimeError, "only once: call it again", asyncio.run, enter_twice())


@NEEDS_SERVER
class AtAServer(unittest.TestCase):
    def client(self, port: int, **options: ssl.SSLContext) -> ticketing.blocking.Client:
        return ticketing.blocking.Client([f"127.0.0.1:{port}"], auth_token="secret", **options)

    def test_a_timeout_names_its_key(self) -> None:
        with real_server() as port, self.client(port) as holder, self.client(port) as rival, holder.lock("b", wait=60):
            for call in (
                lambda: rival.acquire("b", wait=0, lease=30),
                lambda: rival.acquire_all(["a", "b"], wait=0, lease=30),
                lambda: rival.acquire_sticky("b", "me", 60, wait=0),
                rival.once("b", id="1", remember=60, wait=0)(lambda: "ran"),
            ):
                self.assertRaisesRegex(ticketing.LockTimeout, "^timed out waiting for the lock 'b'$", call)

    def test_a_late_call_is_skipped_quietly_and_another_schedule_is_still_warned_of(self) -> None:
        hour = (time.gmtime().tm_hour - 2) % 24
        with real_server() as port, self.client(port) as client:
            job = client.once("job", schedule=f"0 {hour} * * *", tz="UTC")(lambda: "ran")
            self.assertEqual(job(), "ran")
            # Each client warns of a run only once, so the late call needs a client of its own.
            with self.client(port) as restarted, warnings_logged() as log:
                self.assertIsNone(restarted.once("job", schedule=f"0 {hour} * * *", tz="UTC")(lambda: "ran")())
                self.assertEqual([line for line in log if "single server" not in line], [])
                restarted.once("job", schedule=f"30 {hour} * * *", tz="UTC")(lambda: "ran")()
        self.assertIn("probably not what was meant", "".join(log))

    def test_a_full_node_is_named_with_and_without_tls(self) -> None:
        files = {"TLS_CERT": str(CERTIFICATE), "TLS_KEY": str(CERTIFICATE.with_name("key.pem"))}
        files["ALLOW_READABLE_SECRETS"] = "true"
        for settings, options in (({}, {}), (files, {"tls": ssl.create_default_context(cafile=CERTIFICATE)})):
            with real_server(MAX_CONNECTIONS="2", **settings) as port, contextlib.ExitStack() as clients:
                for _ in range(2):
                    clients.enter_context(self.client(port, **options)).wait_ready(60)
                with self.assertRaisesRegex(ticketing.NotConnected, "limit on connections"):
                    clients.enter_context(self.client(port, **options)).wait_ready(2)

    def test_a_closed_port_is_not_taken_for_a_full_node(self) -> None:
        with socket.socket() as unused:
            unused.bind(("127.0.0.1", 0))
            with self.client(unused.getsockname()[1]) as client:
                self.assertRaisesRegex(ticketing.NotConnected, "^(?!.*limit)", client.wait_ready, 0.3)


class Help(unittest.TestCase):
    def test_it_explains_every_option(self) -> None:
        lock = {"wait", "lease", "work_budget", *ticketing.Options.__annotations__}
        once = set(ticketing.OnceOptions.__annotations__)
        for client in (ticketing.Client, ticketing.blocking.Client):
            for name, options in (("acquire", lock), ("lock", lock), ("locked", lock), ("once", once)):
                text = pydoc.plain(pydoc.render_doc(getattr(client, name)))
                self.assertEqual(set(re.findall(r"(?m)^ +``(\w+)``\n {8}\w", text)), options, name)

    def test_the_classes_that_signatures_name_are_exported(self) -> None:
        self.assertLessEqual({"Options", "OnceOptions"}, set(ticketing.__all__))

    def test_the_version_is_that_of_the_package(self) -> None:
        project = (Path(__file__).parents[1] / "pyproject.toml").read_text()
        self.assertEqual([ticketing.__version__], re.findall(r'(?m)^version = "(.*)"', project))
