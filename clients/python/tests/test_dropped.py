"""Clients that are garbage collected without ``close``."""

from __future__ import annotations

import textwrap
import unittest

from .server import Server, until
from .test_messages import NEEDS_SERVER, real_server
from .test_runtime import finish, start

#: The collector is off, so that a reference cycle through a client fails the test.
HEAD = """
import contextvars, gc, signal, threading, time, warnings
from concurrent.futures import ThreadPoolExecutor
import ticketing.testing
signal.alarm(150)
gc.disable()
warned = []
warnings.simplefilter("always")
warnings.showwarning = lambda text, kind, *_: warned.append(f"{kind.__name__}: {text}")

def new():
    return ticketing.blocking.Client(ADDRESSES)

def usage():
    return threading.active_count(), len(os.listdir("/dev/fd"))

def until(condition):
    give_up_at = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < give_up_at, (usage(), idle, warned)
        time.sleep(0.01)

idle = usage()
"""


class Dropped(unittest.IsolatedAsyncioTestCase):
    async def run_program(self, program: str) -> Server:
        async with Server(level=4) as server:
            self.assertEqual(await finish(await start(HEAD + textwrap.dedent(program), server)), (0, ""))
        return server

    async def test_tasks_that_each_drop_a_client_leave_no_thread_or_descriptor(self) -> None:
        server = await self.run_program("""
            def task(number):
                with new().lock(f"key-{number}", wait=60):
                    pass
            with ThreadPoolExecutor(4) as pool:
                list(pool.map(task, range(100)))
            until(lambda: usage() == idle)
            assert len(warned) == 100 and warned[0].startswith("ResourceWarning: a Ticketing client"), warned
        """)
        self.assertEqual(len(server.released), 100)

    @NEEDS_SERVER
    async def test_a_timeout_does_not_keep_its_client_open(self) -> None:
        with real_server() as port:
            await self.run_program(f"""
                def new():
                    return ticketing.blocking.Client(["127.0.0.1:{port}"], auth_token="secret")
                with new() as holder, holder.lock("a", wait=60):
                    assert new().try_acquire("a", lease=30) is None
                    try:
                        with new().lock("a", wait=0):
                            sys.exit("a second holder entered")
                    except ticketing.LockTimeout:
                        pass
                until(lambda: usage() == idle)
            """)

    async def test_every_use_of_a_client_lets_it_close(self) -> None:
        await self.run_program("""
            def in_a_request():
                contextvars.ContextVar("request").set(client := new())
                with client.lock("a", wait=60):
                    time.sleep(0.6)
            def refused():
                try:
                    new().acquire("not a key", lease=30)
                except ValueError:
                    pass
            def in_memory():
                ticketing.testing.BlockingMemoryClient().once("a", per=86_400, at=0, remember=60)(lambda: None)()
            for number, use in enumerate((in_a_request, refused, in_memory, lambda: new().holders("a", timeout=60))):
                contextvars.Context().run(use)
                until(lambda: gc.collect() >= 0 and usage() == idle)
                assert len(warned) == number + 1, warned
        """)

    async def test_a_client_that_was_closed_or_never_used_or_lasts_until_the_exit_gives_no_warning(self) -> None:
        await self.run_program("""
            with new() as client:
                client.wait_ready(60)
            client = new()
            client = ticketing.Client(ADDRESSES)
            client = new()
            gc.collect()
            assert not warned, warned
            client.wait_ready(60)
            warnings.simplefilter("error")
        """)

    async def test_a_ticket_keeps_its_client_open(self) -> None:
        await self.run_program("""
            ticket = new().acquire("a", wait=60, lease=250)
            gc.collect()
            ticket.renew()
            assert ticket.release() is ticketing.ReleaseOutcome.RELEASED
            assert ticket.release() is ticketing.ReleaseOutcome.NOT_CURRENT
            assert not warned, warned
            del ticket
            until(lambda: usage() == idle)
        """)

    async def test_a_renewed_lock_stays_renewed_without_any_reference(self) -> None:
        program = """
            new().acquire("a", wait=60, lease=6, renew=True)
            gc.collect()
            sys.stdin.read()
            assert not warned, warned
        """
        async with Server(level=4) as server:
            process = await start(HEAD + textwrap.dedent(program), server)
            await until(lambda: len(server.claimed["r"]) >= 2)
            self.assertEqual(await finish(process), (0, ""))

    async def test_a_release_in_the_background_ends_before_the_client_closes(self) -> None:
        program = """
            ticketing._call.remote.RELEASE_TIMEOUT = 0.05
            with new().lock("a", wait=60, lease=250, retry=True):
                sys.stdin.readline()
            until(lambda: gc.collect() >= 0 and warned)
            time.sleep(0.5)
            print("dropped", file=sys.stderr, flush=True)
            until(lambda: usage() == idle)
        """
        async with Server(level=4) as server:
            process = await start(HEAD + textwrap.dedent(program), server)
            await until(lambda: server.held)
            server.is_silent = True
            process.stdin.write(b"\n")
            self.assertIn(b"retrying while the client is open", await process.stderr.readline())
            self.assertEqual(await process.stderr.readline(), b"dropped\n")
            server.is_silent = False
            server.writers[0].close()
            self.assertEqual((await finish(process), server.released), ((0, ""), ["a"]))

    async def test_a_child_that_drops_its_parents_client_does_nothing(self) -> None:
        await self.run_program("""
            warnings.filterwarnings("ignore", category=DeprecationWarning)
            client = new()
            client.wait_ready(60)
            if os.fork() == 0:
                del client
                gc.collect()
                os._exit(len(warned))
            assert os.wait()[1] == 0
            client.wait_ready(60)
        """)

    async def test_the_asyncio_client_closes_its_connections(self) -> None:
        await self.run_program("""
            async def main():
                before = len(os.listdir("/dev/fd"))
                for _ in range(20):
                    async with ticketing.Client(ADDRESSES).lock("a", wait=60, renew=False):
                        pass
                for _ in range(3000):
                    if len(os.listdir("/dev/fd")) == before and len(asyncio.all_tasks()) == 1:
                        return
                    await asyncio.sleep(0.01)
                sys.exit("the connections are still open")
            asyncio.run(main())
            assert len(warned) == 20, warned
        """)
