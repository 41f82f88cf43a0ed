"""Children that are forked without the client's hooks, as uWSGI forks its workers.

The client is imported again with its hooks disabled. A fork from C would also leave the GIL as it was, and the child
can hang if another thread was waiting for that.
"""

import textwrap
import unittest

from .server import Server, until
from .test_runtime import finish, start

PRELUDE = """
import atexit, contextlib, gc, signal, socket, threading, time, warnings
from unittest import mock

warnings.filterwarnings("ignore", ".*fork", DeprecationWarning)
for name in [name for name in sys.modules if name.startswith("ticketing")]:
    del sys.modules[name]
with mock.patch("os.register_at_fork"):
    import ticketing.blocking

def fork():
    if os.fork():
        return False
    signal.alarm(60)
    return True

def in_child():
    if fork():
        return True
    assert os.wait()[1] == 0, "the child failed"
    return False
"""


class ForksWithoutHooks(unittest.IsolatedAsyncioTestCase):
    async def released_by(self, program: str, prelude: str = PRELUDE) -> list[str]:
        async with Server(level=4) as server:
            self.assertEqual(await finish(await start(prelude + textwrap.dedent(program), server)), (0, ""))
            return server.released

    async def test_many_threads_make_their_first_calls_at_once(self) -> None:
        program = """
            client = ticketing.blocking.Client(ADDRESSES)
            with client.lock("parent", wait=60, lease=250):
                if in_child():
                    def work(key):
                        barrier.wait()
                        client.acquire(key, wait=60, lease=30).release()
                    barrier = threading.Barrier(8)
                    threads = [threading.Thread(target=work, args=[key]) for key in "abcdefgh"]
                    [thread.start() for thread in threads]
                    [thread.join() for thread in threads]
                    sys.exit()
        """
        self.assertEqual(sorted(await self.released_by(program)), [*"abcdefgh", "parent"])

    async def test_a_child_ends_without_waiting_and_leaves_the_lock_of_its_parent(self) -> None:
        program = """
            ticketing._runner.CLEANUP_TIMEOUT = 1000
            client = ticketing.blocking.Client(ADDRESSES)
            ticket = client.acquire("parent", wait=60, lease=250)

            def refused(call):
                with contextlib.suppress(ticketing.Closed):
                    call()
                    sys.exit("it was not refused")

            for step in ("pass", "client.close()", "del client, ticket; gc.collect()", "ticket.wait_lost(0)",
                         "refused(ticket.renew)", "atexit.register(refused, ticket.release)"):
                if in_child():
                    exec(step)
                    sys.exit()
                ticket.renew()
        """
        self.assertEqual(await self.released_by(program), [])

    async def test_with_hooks_a_child_may_release_only_by_token(self) -> None:
        program = """
            import contextlib, warnings
            warnings.simplefilter("ignore", DeprecationWarning)
            client, loop = ticketing.blocking.Client(ADDRESSES), asyncio.new_event_loop()
            kept, handed_over = (client.acquire(key, wait=60, lease=250) for key in ("kept", "handed-over"))
            awaited = loop.run_until_complete(ticketing.Client(ADDRESSES).acquire("awaited", wait=60, lease=250))
            if os.fork() == 0:
                for release in (kept.release, lambda: asyncio.run(awaited.release())):
                    with contextlib.suppress(ticketing.Closed):
                        release()
                        print("it was not refused", file=sys.stderr)
                client.release(handed_over.key, handed_over.token)
            else:
                os.wait()
            os._exit(0)
        """
        self.assertEqual(await self.released_by(program, prelude=""), ["handed-over"])

    async def test_the_asyncio_client_leaves_the_loop_and_the_block_of_its_parent(self) -> None:
        program = """
            client, loop = ticketing.Client(ADDRESSES), asyncio.new_event_loop()
            block = client.lock("parent", wait=60, lease=250)
            ticket = loop.run_until_complete(block.__aenter__())

            async def work(error):
                async with client.lock("child", wait=60):
                    await block.__aexit__(error and type(error), error, None)

            for step in (client.close, lambda: work(None), lambda: work(KeyError())):
                if in_child():
                    asyncio.run(step())
                    os._exit(0)
                loop.run_until_complete(ticket.renew())
            loop.run_until_complete(block.__aexit__(None, None, None))
            loop.run_until_complete(client.close())
        """
        self.assertEqual(await self.released_by(program), ["child", "child", "parent"])

    async def test_a_loop_that_the_child_continues_does_not_spin_when_the_inherited_connection_ends(self) -> None:
        program = """
            client, loop = ticketing.Client(ADDRESSES), asyncio.new_event_loop()
            loop.run_until_complete(client.wait_ready(60))
            (inherited,) = [connection.dup() for connection in ticketing._connection.sockets._SOCKETS]
            if in_child():
                ticket = loop.run_until_complete(client.acquire("child", wait=60, lease=30))
                loop.run_until_complete(ticket.release())
                inherited.shutdown(socket.SHUT_RDWR)
                with mock.patch.object(loop, "_run_once", wraps=loop._run_once) as turn:
                    loop.run_until_complete(asyncio.sleep(1))
                assert turn.call_count < 100, turn.call_count
            os._exit(0)
        """
        self.assertIn("child", await self.released_by(program))

    async def test_a_child_has_a_standby_thread_of_its_own(self) -> None:
        program = """
            async def hold(key, lease, work):
                async with ticketing.Client(ADDRESSES) as client, client.lock(key, wait=60, lease=lease, renew=True):
                    work()

            asyncio.run(hold("parent", 250, lambda: None))
            if in_child():
                asyncio.run(hold("child", 8, lambda: time.sleep(9)))
        """
        self.assertEqual(await self.released_by(program), ["parent", "child"])

    async def test_a_file_that_reuses_the_number_of_an_inherited_socket_is_left_alone(self) -> None:
        program = """
            client = ticketing.blocking.Client(ADDRESSES)
            client.wait_ready(60)
            if in_child():
                os.closerange(3, 50)
                files = [os.open("/dev/zero", os.O_RDONLY) for _ in range(50)]
                ticketing.blocking.Client(ADDRESSES).acquire("child", wait=60, lease=30).release()
                assert all(os.read(file, 1) for file in files)
                os._exit(0)
        """
        self.assertIn("child", await self.released_by(program))

    async def test_a_child_lets_go_of_the_session_of_its_parent(self) -> None:
        program = """
            client = ticketing.blocking.Client(ADDRESSES)
            ticket = client.acquire("parent", wait=60, lease=30)
            if fork():
                signal.alarm(0)
                client.close()
                sys.stdin.read()
            os._exit(0)
        """
        async with Server(level=4) as server:
            process = await start(PRELUDE + textwrap.dedent(program), server)
            try:
                await until(lambda: server.asked and server.connections == 0)
            finally:
                await finish(process)
