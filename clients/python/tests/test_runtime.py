"""The client where it meets the runtime: forks, interrupts, exits, closing, and bad arguments."""

import asyncio
import concurrent.futures
import os
import pickle
import ssl
import sys
import textwrap
import threading
import unittest
from pathlib import Path
from unittest import mock

import ticketing
import ticketing.blocking

from .server import CERTIFICATE, Server, until

PATIENCE = 200


async def start(program, server):
    """Starts a program in which ADDRESSES is defined."""
    head = f"import asyncio, os, sys, ticketing, ticketing.blocking\nADDRESSES = [{server.address!r}]\n"
    environment = {**os.environ, "PYTHONPATH": str(Path(ticketing.__file__).parent.parent)}
    pipe = asyncio.subprocess.PIPE
    return await asyncio.create_subprocess_exec(
        sys.executable, "-c", head + textwrap.dedent(program), env=environment, stdin=pipe, stderr=pipe
    )


async def finish(process):
    """Returns the exit code and the standard error."""
    try:
        _, errors = await asyncio.wait_for(process.communicate(b""), PATIENCE)
    except asyncio.TimeoutError:
        process.kill()
        raise
    return process.returncode, errors.decode()


def in_thread(function):
    """Runs a function in a daemon thread, so that one that hangs fails its test and not the whole run."""
    result = concurrent.futures.Future()

    def run():
        try:
            result.set_result(function())
        except BaseException as error:  # noqa: BLE001
            result.set_result(error)

    threading.Thread(target=run, daemon=True).start()
    return asyncio.ensure_future(asyncio.wait_for(asyncio.wrap_future(result), PATIENCE))


class Forks(unittest.IsolatedAsyncioTestCase):
    async def test_parent_and_child_both_work_after_a_fork(self):
        program = """
            import signal
            client = ticketing.blocking.Client(ADDRESSES)
            for name in ("unused", "used"):
                if os.fork() == 0:
                    signal.alarm(30)
                    with client, client.lock(f"child-of-{name}", wait=30):
                        pass
                    sys.exit()
                assert os.wait()[1] == 0
                client.acquire("parent", wait=30, lease=30).release()
        """
        async with Server() as server:
            code, errors = await finish(await start(program, server))
            self.assertEqual(code, 0, errors)
            self.assertEqual(server.released, ["child-of-unused", "parent", "child-of-used", "parent"])

    async def test_a_child_does_not_release_the_lock_of_its_parent(self):
        program = """
            import signal
            with ticketing.blocking.Client(ADDRESSES).lock("a", wait=30):
                if os.fork() == 0:
                    signal.alarm(30)
                    sys.exit()
                assert os.wait()[1] == 0
        """
        async with Server() as server:
            code, errors = await finish(await start(program, server))
            self.assertEqual(code, 0, errors)

    async def test_a_child_does_not_keep_the_session_of_its_parent_open(self):
        program = """
            ticketing.blocking.Client(ADDRESSES).acquire("a", wait=30, lease=30)
            if os.fork() == 0:
                sys.stdin.read()
            os._exit(0)
        """
        async with Server() as server:
            process = await start(program, server)
            try:
                await until(lambda: server.asked and server.connections == 0)
            finally:
                await finish(process)


class NoLockIsLeftHeld(unittest.IsolatedAsyncioTestCase):
    async def test_by_an_exception_that_ends_the_program(self):
        program = """
            async def main():
                async with ticketing.Client(ADDRESSES).lock("a", wait=30):
                    raise KeyError("the work failed")
            asyncio.run(main())
        """
        async with Server() as server:
            _, errors = await finish(await start(program, server))
            self.assertIn("the work failed", errors)
            self.assertEqual(server.released, ["a"])

    async def test_by_an_interrupt_as_the_grant_arrives(self):
        program = """
            latch = ticketing._threads.latch
            def interrupted():
                ticketing._threads.latch = latch
                wait, wake = latch()
                def interrupt():
                    wait()
                    raise KeyboardInterrupt
                return interrupt, wake
            ticketing._threads.latch = interrupted
            client = ticketing.blocking.Client(ADDRESSES)
        """
        for call in ('client.acquire("a", wait=30, lease=30)', 'with client.lock("a", wait=30): pass'):
            async with Server() as server:
                _, errors = await finish(await start(textwrap.dedent(program) + call, server))
                self.assertIn("KeyboardInterrupt", errors)
                self.assertEqual(server.released, ["a"])

    async def test_by_closing_after_a_cancelled_acquire(self):
        async with Server() as server:
            server.granting.clear()
            client = ticketing.Client([server.address])
            call = asyncio.ensure_future(client.acquire("a", wait=60, lease=30))
            await until(lambda: server.asked)
            call.cancel()
            closing = asyncio.ensure_future(client.close())
            # The grant arrives after the client has started to close.
            for _ in range(10):
                await asyncio.sleep(0)
            server.granting.set()
            await closing
            self.assertEqual(server.released, ["a"])


class Closing(unittest.IsolatedAsyncioTestCase):
    async def test_no_calling_thread_hangs(self):
        async with Server() as server:
            client = ticketing.blocking.Client([server.address])
            ticket = await in_thread(lambda: client.acquire("a", wait=60, lease=250))

            def call_until_closed():
                while True:
                    client.release("b", 0)

            calls = [in_thread(lambda: ticket.wait_lost(250))]
            calls += [in_thread(call_until_closed) for _ in range(8)]
            await in_thread(lambda: client.release("b", 0))
            self.assertEqual(await asyncio.gather(in_thread(client.close), in_thread(client.close)), [None, None])
            for error in await asyncio.gather(*calls):
                self.assertIsInstance(error, (ticketing.Closed, ticketing.Indeterminate))


class Loops(unittest.IsolatedAsyncioTestCase):
    async def test_one_client_serves_one_loop_after_another(self):
        program = """
            client = ticketing.Client(ADDRESSES)
            async def task():
                async with client.lock("a", wait=30):
                    pass
            asyncio.run(task())
            asyncio.run(task())
        """
        async with Server() as server:
            self.assertEqual(await finish(await start(program, server)), (0, ""))
            self.assertEqual(server.released, ["a", "a"])

    @unittest.skipUnless(hasattr(asyncio, "eager_task_factory"), "it needs Python 3.12")
    async def test_tasks_may_start_eagerly(self):
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        async with Server() as server, ticketing.Client([server.address]) as client:
            async with client.lock("a", wait=60):
                pass
            self.assertEqual(server.released, ["a"])

    async def test_an_unexpected_exception_of_the_loop_is_reported_and_survived(self):
        async with Server() as server, ticketing.Client([server.address]) as client:
            broken = mock.patch.object(asyncio.get_running_loop(), "create_connection", side_effect=TypeError("odd"))
            with broken, self.assertLogs("ticketing", "ERROR"), self.assertRaisesRegex(ticketing.NotConnected, "odd"):
                await client.acquire("a", wait=2, lease=30)
            await client.acquire("a", wait=60, lease=30)

    async def test_10000_calls_at_once_need_no_thread(self):
        asyncio.get_running_loop().set_debug(False)
        threads = threading.active_count()
        async with Server() as server, ticketing.Client([server.address]) as client:
            server.granting.clear()
            calls = asyncio.gather(*(client.acquire(f"k{number}", wait=250, lease=250) for number in range(10_000)))
            await until(lambda: len(server.asked) == 10_000)
            self.assertLessEqual(threading.active_count(), threads)
            server.granting.set()
            self.assertEqual(len({ticket.token for ticket in await calls}), 10_000)


class Causes(unittest.IsolatedAsyncioTestCase):
    async def test_a_bad_token_harms_no_other_call(self):
        async with Server() as server, ticketing.Client([server.address]) as client:
            ticket = await client.acquire("a", wait=60, lease=30)
            for token, kind in (("7", TypeError), (7.0, TypeError), (-1, ValueError), (2**64, ValueError)):
                with self.assertRaisesRegex(kind, "a token is"):
                    await client.release("a", token)
            self.assertIs(await ticket.release(), ticketing.ReleaseOutcome.RELEASED)

    async def test_an_untrusted_certificate_is_named(self):
        # In debug mode, asyncio prints the failed handshake of the server.
        asyncio.get_running_loop().set_debug(False)
        async with Server(tls=True) as server:
            async with ticketing.Client([server.address], tls=ssl.create_default_context(cafile=CERTIFICATE)) as client:
                await client.acquire("a", wait=60, lease=30)
            async with ticketing.Client([server.address], tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)) as client:
                with self.assertRaisesRegex(ticketing.ProtocolError, "TLS with .* failed: .*certificate"):
                    await client.acquire("a", wait=60, lease=30)

    async def test_closing_frees_a_tls_socket_without_the_servers_answer(self):
        async with Server(tls=True) as server:
            async with ticketing.Client([server.address], tls=ssl.create_default_context(cafile=CERTIFICATE)) as client:
                await client.acquire("a", wait=60, lease=30)
                connection = client._binding.backend()._connections._connectors[0].sockets[-1]
                # After `pause_reading`, the server's TLS layer would still answer.
                asyncio.get_running_loop()._remove_reader(server.writers[-1].get_extra_info("socket").fileno())
            server.writers[-1].transport.abort()
            self.assertEqual(connection.fileno(), -1)

    async def test_a_connection_that_ends_in_the_tls_handshake_is_retried(self):
        async def close(reader, writer):
            await reader.read(4096)
            writer.close()

        async with await asyncio.start_server(close, "127.0.0.1", 0) as server:
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            async with ticketing.Client([address], tls=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)) as client:
                with self.assertRaises(ticketing.NotConnected):
                    await client.acquire("a", wait=1, lease=30)

    async def test_a_follower_was_reached(self):
        async with Server(leader="leader.invalid:5225") as server, ticketing.Client([server.address]) as client:
            words = "leader.invalid:5225, which is not among the addresses.*follow_leader"
            with self.assertLogs("ticketing", "WARNING") as log, self.assertRaisesRegex(ticketing.NoLeader, words):
                await client.acquire("a", wait=2, lease=30)
            self.assertRegex("".join(log.output), words)

    def test_errors_survive_pickling(self):
        error = pickle.loads(pickle.dumps(ticketing.UnknownReason("new", sent=True)))
        self.assertEqual((error.reason, error.is_definitive), ("new", False))
