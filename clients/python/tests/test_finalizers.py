"""Calls of the blocking client where its thread cannot answer."""

import unittest

from .server import Server
from .test_runtime import finish, start

HEAD = """
    import gc, signal, threading
    signal.alarm(60)
    client = ticketing.blocking.Client(ADDRESSES)

    class Finalizer:
        def __init__(self, call):
            self.call, self.cycle = call, self

        def __del__(self):
            self.call()

    def collect_in_the_clients_thread(call):
        gc.disable()
        Finalizer(call)
        done = threading.Event()
        client._runner.submit(lambda: (gc.collect(), done.set()))
        done.wait()
"""


class Finalizers(unittest.IsolatedAsyncioTestCase):
    async def run_program(self, program, code=0):
        """Returns the server and the program's standard error."""
        async with Server(level=4) as server:
            found, errors = await finish(await start(HEAD + program.replace("\n        ", "\n"), server))
        self.assertEqual(found, code, errors)
        return server, errors

    async def test_a_generator_that_holds_a_client_does_not_keep_a_failed_program_alive(self):
        program = """
            def tokens():
                with client, client.lock("a", wait=30) as ticket:
                    yield ticket.token
            generator = tokens()
            for _ in generator:
                raise KeyError("the consumer failed")
        """
        _, errors = await self.run_program(program, code=1)
        self.assertTrue(errors.endswith("KeyError: 'the consumer failed'\n"), errors)

    async def test_a_global_may_close_at_shutdown_and_its_release_names_the_cause(self):
        program = """
            class Guard:
                ticket = client.acquire("a", wait=30, lease=30)
                def __del__(self, close=client.close):
                    try:
                        self.ticket.release()
                    finally:
                        close()
            guard = Guard()
        """
        _, errors = await self.run_program(program)
        self.assertIn("Closed: the interpreter is shutting down", errors)

    async def test_in_the_clients_thread_a_release_continues_and_other_calls_are_refused(self):
        program = """
            kept, dropped = client.acquire("kept", wait=30, lease=30), client.acquire("dropped", wait=30, lease=30)
            collect_in_the_clients_thread(dropped.release)
            collect_in_the_clients_thread(lambda: client.acquire("refused", lease=30))
            kept.renew()
        """
        server, errors = await self.run_program(program)
        self.assertEqual((server.asked, server.released), (["kept", "dropped"], ["dropped"]))
        self.assertIn("must not wait, so this call continues in the background", errors)
        self.assertIn("must not wait: only a release or a close", errors)

    async def test_in_the_clients_thread_a_close_ends_that_thread(self):
        program = """
            client.acquire("a", wait=30, lease=30).release()
            [thread] = [each for each in threading.enumerate() if each.name == "ticketing"]
            collect_in_the_clients_thread(client.close)
            thread.join()
        """
        _, errors = await self.run_program(program)
        self.assertEqual(errors, "")

    async def test_a_release_does_not_wait_for_ever_for_a_thread_that_waits_for_its_caller(self):
        program = """
            ticket, lock = client.acquire("a", wait=30, lease=30), threading.Lock()
            with lock:
                client._runner.submit(lock.acquire)
                ticketing._runner.CLEANUP_TIMEOUT, usual = 0.1, ticketing._runner.CLEANUP_TIMEOUT
                try:
                    ticket.release()
                except ticketing.Indeterminate as error:
                    print(error, file=sys.stderr)
                ticketing._runner.CLEANUP_TIMEOUT = usual
            client.close()
        """
        server, errors = await self.run_program(program)
        self.assertIn("has not answered", errors)
        self.assertEqual(server.released, ["a"])

    async def test_a_thread_that_fails_ends_the_calls_that_wait_for_it(self):
        program = """
            ticket = client.acquire("a", wait=30, lease=250)
            threading.Timer(0.1, client._runner.submit, [sys.exit]).start()
            ticket.wait_lost()
        """
        _, errors = await self.run_program(program, code=1)
        self.assertIn("Closed: the client's thread has failed: SystemExit()", errors)
