"""What an uncontended lock costs the event loop, and that the shortcuts behave like tasks and timers."""

import asyncio
import contextlib
import gc
import itertools
import ssl
import unittest
import weakref
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing import _eager
from ticketing._connection import heartbeat, timers

from .server import CERTIFICATE, Server, until
from .test_runtime import finish, start

LOCKS = 50


@contextlib.contextmanager
def counting(loop):
    """Yields a list that gets the turns, tasks and timers for each lock."""
    spies = {name: mock.Mock(wraps=getattr(loop, name)) for name in ("_run_once", "create_task", "call_at")}
    counts = []
    with mock.patch.multiple(loop, **spies):
        yield counts
    counts += [round(spy.call_count / LOCKS) for spy in spies.values()]


def count_blocking(address):
    with ticketing.blocking.Client([address]) as client:
        client.acquire("a", wait=60, lease=30).release()
        with counting(client._client._binding.loop()) as counts:
            for _ in range(LOCKS):
                client.acquire("a", wait=60, lease=30).release()
    return counts


async def count_asyncio(address):
    async with ticketing.Client([address]) as client:
        await (await client.acquire("a", wait=60, lease=30)).release()
        with counting(asyncio.get_running_loop()) as counts:
            for _ in range(LOCKS):
                await (await client.acquire("a", wait=60, lease=30)).release()
    return counts


class Cost(unittest.IsolatedAsyncioTestCase):
    @mock.patch.object(timers, "COLLECT_FOR", 4)
    # The number of pings would depend on the machine's speed.
    @mock.patch.object(heartbeat, "TICK", 600)
    async def test_a_lock_takes_four_turns_and_no_task_or_timer(self):
        async with Server(level=4) as server:
            for count in (count_blocking, lambda address: asyncio.run(count_asyncio(address))):
                turns, *others = await asyncio.to_thread(count, server.address)
                self.assertLessEqual(turns, 4)
                self.assertEqual(others, [0, 0])

    async def test_a_short_block_sets_no_timer_and_leaves_nothing_for_the_standby_thread(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            await client.wait_ready(60)
            loop = asyncio.get_running_loop()
            # With a stopped clock, every block is short on any machine.
            with mock.patch.object(loop, "time", return_value=loop.time()), counting(loop) as counts:
                for _ in range(LOCKS):
                    async with client.lock("a", wait=60):
                        pass
            self.assertEqual((counts[1:], client._binding.standby._new), ([0, 0], {}))

    async def test_a_block_leaves_no_ticket_for_the_garbage_collector(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            gc.disable()
            self.addCleanup(gc.enable)
            async with client.lock("a", wait=60) as ticket:
                reference = weakref.ref(ticket)
            del ticket
            await until(lambda: reference() is None)

    async def test_a_read_allocates_no_large_buffer(self):
        # In a process of its own, because the server's reads do allocate one.
        program = """
            import tracemalloc
            client = ticketing.blocking.Client(ADDRESSES)
            client.acquire("a", wait=60, lease=30).release()
            tracemalloc.start()
            client.acquire("a", wait=60, lease=30).release()
            _, peak = tracemalloc.get_traced_memory()
            assert peak < 128 * 1024, peak
        """
        async with Server(level=4) as server:
            self.assertEqual(await finish(await start(program, server)), (0, ""))

    async def test_replies_may_be_longer_than_the_read_buffer(self):
        for tls in (None, ssl.create_default_context(cafile=CERTIFICATE)):
            with mock.patch("ticketing._connection.session.READ_BYTES_MAX", 50):
                async with Server(level=4, tls=tls) as server, ticketing.Client([server.address], tls=tls) as client:
                    keys = ["k" * length for length in range(1, 129)]
                    tickets = await asyncio.gather(*(client.acquire(key, wait=60, lease=30) for key in keys))
                    self.assertEqual({ticket.key: ticket.token for ticket in tickets}, server.held)
                    await asyncio.gather(*(ticket.release() for ticket in tickets))

    async def test_a_flow_ends_like_a_task(self):
        async def wait(answer):
            await answer
            await asyncio.sleep(0)
            return answer.result()

        async def end(is_flow, events):
            answer = _eager.Future()
            call = _eager.Flow(wait(answer), answer.get_loop()) if is_flow else asyncio.ensure_future(wait(answer))
            call.start() if is_flow else await asyncio.sleep(0)
            for event in events:
                if event == "cancel":
                    call.cancel()
                elif not answer.done():
                    getattr(answer, event)(KeyError)
            if "set_result_quietly" in events:
                answer.run_listeners()
            return type(*await asyncio.gather(call, return_exceptions=True)), answer.cancelled()

        for events in itertools.product(("cancel", "set_result_quietly", "set_result", "set_exception"), repeat=2):
            self.assertEqual(await end(True, events), await end(False, events), events)

    async def test_a_release_is_sent_after_the_ticket_has_ended_and_outlasts_its_caller(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            ticket, left = await client.acquire("a", wait=60, lease=30), []
            (session,) = client._binding.backend()._connections._sessions
            with mock.patch.object(session, "write", lambda _: left.append(ticket.remaining())):
                call = asyncio.ensure_future(ticket.release())
                await until(lambda: left)
            call.cancel()
            session.end_as_silent()
            await until(lambda: server.released)
            self.assertEqual((left, call.cancelled()), ([0], True))

    @mock.patch.object(timers, "COLLECT_FOR", 0.01)
    async def test_timers_fire_in_order_unless_they_are_cancelled(self):
        owner, fired, now = timers.Timers(), [], asyncio.get_running_loop().time()
        started = {delay: owner.call_at(now + delay, fired.append, delay) for delay in (0.05, 0.04, 0.03, 0)}
        started[0.03].cancel()
        owner.call_at(now + 0.02, started[0.04].cancel)
        await until(lambda: 0.05 in fired)
        self.assertEqual(fired, [0, 0.05])
