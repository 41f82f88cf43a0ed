"""A block renews whatever its lease, and a blocking check waits for a renewal that a stall has held up."""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing._lease import renewal
from ticketing.testing import BlockingMemoryClient, MemoryClient

from .server import Server, until
from .test_messages import NEEDS_SERVER, real_server
from .test_renewal import clock_at

HOLD_FOR_EVER = """
import sys, ticketing.blocking
with ticketing.blocking.Client(sys.argv[1:], auth_token="secret").lock("killed", wait=60, lease=4):
    print(flush=True)
    sys.stdin.read()
"""


class OnlyALease(unittest.TestCase):
    def work(self, rival: ticketing.blocking.Client, key: str) -> str:
        """Works for 10 s, while a rival waits for the key."""
        with self.assertRaises(ticketing.LockTimeout):
            rival.acquire(key, wait=10, lease=30)
        return "done"

    @NEEDS_SERVER
    def test_work_outlasts_a_lease_of_4_s_and_a_killed_holder_does_not(self) -> None:
        def in_block() -> str:
            with client.lock("block", wait=60, lease=4), client.lock_all(["all", "other"], wait=60, lease=4):
                return self.work(rival, "block")

        async def in_loop() -> str:
            async with ticketing.Client(addresses, auth_token="secret") as own, own.lock("loop", wait=60, lease=4):
                return await asyncio.to_thread(self.work, rival, "loop")

        with real_server() as port, contextlib.ExitStack() as stack:
            addresses = [f"127.0.0.1:{port}"]
            client, rival = (
                stack.enter_context(ticketing.blocking.Client(addresses, auth_token="secret")) for _ in "ab"
            )
            memory = stack.enter_context(BlockingMemoryClient())
            client.wait_ready(60)
            forms = [in_block, lambda: asyncio.run(in_loop())]
            forms += [client.locked("decorated", wait=60, lease=4)(lambda: self.work(rival, "decorated"))]
            forms += [memory.locked("memory", lease=4)(lambda: self.work(memory, "memory"))]
            pool = stack.enter_context(ThreadPoolExecutor(len(forms)))
            results = [pool.submit(form) for form in forms]

            command = [sys.executable, "-c", HOLD_FOR_EVER, *addresses]
            environment = {**os.environ, "PYTHONPATH": str(Path(ticketing.__file__).parents[1])}
            with subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
                self.assertEqual(holder.stdout.readline(), b"\n")
                holder.kill()
            # The lease, and the second to which the server rounds.
            rival.acquire("killed", wait=5, lease=30).release()
            self.assertEqual([result.result() for result in results], ["done"] * len(forms))

    def test_the_first_renewal_of_a_short_lease_is_not_put_off(self) -> None:
        async def hold() -> None:
            async with Server(level=4) as server, ticketing.Client([server.address]) as client:
                client._binding.standby = None
                with clock_at(0.0) as now:
                    async with client.lock("a", wait=60, lease=1) as ticket:
                        self.assertEqual(len(ticket._renewals), 1)
                        now.return_value = 0.25
                        await until(lambda: ticket.remaining() == 1)

        asyncio.run(hold())

    def test_a_bare_acquire_is_not_renewed_and_its_max_hold_needs_renew(self) -> None:
        with BlockingMemoryClient() as client, clock_at(0.0) as now:
            ticket = client.acquire("a", lease=1)
            now.return_value = 0.75
            time.sleep(0.4)
            self.assertEqual(ticket.remaining(), 0.25)
            self.assertRaisesRegex(ValueError, "needs renew=True", client.acquire, "b", lease=60, max_hold=5)


class ChecksAfterAStall(unittest.TestCase):
    """The clock of the leases jumps by 21 s of 30. The renewal starts only when a test lets it."""

    def setUp(self) -> None:
        stack = contextlib.ExitStack()
        self.addCleanup(stack.close)
        self.now = stack.enter_context(clock_at(0.0))
        stack.enter_context(mock.patch.object(renewal.Renewal, "_start_renewal", lambda _: None))
        self.pool = stack.enter_context(ThreadPoolExecutor())
        self.client = stack.enter_context(BlockingMemoryClient())
        # A check that still waits after a failure must end.
        stack.callback(self.stall, 60)

    def stall(self, seconds: float = 21) -> None:
        self.now.return_value += seconds

    def test_each_check_waits_for_the_overdue_renewal(self) -> None:
        checks: list[tuple[Callable[[ticketing.blocking.Ticket], object], object]] = [
            (lambda ticket: ticket.loss, None),
            (lambda ticket: ticket.remaining(), 30),
            (lambda ticket: ticket.wait_lost(0), None),
        ]
        blocks = (
            lambda: self.client.lock("a"),
            lambda: self.client.lock_all(["a", "b"]),
            lambda: self.client.elect("a", "me", lease=30),
        )
        for check, expected in checks:
            for block in blocks:
                with block() as ticket:
                    self.stall()
                    checking = self.pool.submit(check, ticket)
                    time.sleep(0.03)
                    self.assertFalse(checking.done())
                    ticket.renew()
                    self.assertEqual(checking.result(60), expected)

    def test_a_chosen_work_budget_never_waits(self) -> None:
        with self.assertRaises(ticketing.LockLost), self.client.lock("a", work_budget=10) as ticket:
            self.stall()
            self.assertIs(self.pool.submit(lambda: ticket.loss).result(60), ticketing.Loss.EXPIRED)

    def test_the_clients_own_thread_never_waits(self) -> None:
        async def check() -> ticketing.Loss | None:
            return ticket.loss

        with self.assertRaises(ticketing.LockLost), self.client.lock("a") as ticket:
            self.stall()
            self.assertIs(self.pool.submit(self.client._runner.run, check).result(60), ticketing.Loss.EXPIRED)

    def test_asyncio_keeps_the_cautious_answer(self) -> None:
        async def check() -> None:
            async with MemoryClient() as client, client.lock("a") as ticket:
                self.stall()
                self.assertIs(ticket.loss, ticketing.Loss.EXPIRED)

        self.assertRaises(ticketing.LockLost, asyncio.run, check())
