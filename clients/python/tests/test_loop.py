"""The loop of the client's thread must treat submitted callbacks and sockets as asyncio's own does."""

import asyncio
import contextvars
import functools
import os
import socket
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from ticketing._loop import Loop

PATIENCE = 60


class Submitting(unittest.TestCase):
    def setUp(self):
        self.loop = Loop()
        self.addCleanup(self.loop.close)

    def run_submitted(self):
        self.loop.submit(self.loop.stop)
        self.loop.run_forever()

    def test_no_wake_up_is_lost(self):
        def call_often(_):
            done = threading.Semaphore(0)
            for _ in range(500):
                self.loop.submit(done.release)
                self.assertTrue(done.acquire(timeout=PATIENCE))

        thread = threading.Thread(target=self.loop.run_forever)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(self.loop.call_soon_threadsafe, self.loop.stop)
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(call_often, range(4)))

    def test_callbacks_keep_their_order_and_context(self):
        name = contextvars.ContextVar("name")
        for first in (self.loop.submit, self.loop.call_soon):
            seen = []
            for number, schedule in enumerate((first, self.loop.submit, self.loop.submit)):
                name.set(number)
                schedule(lambda seen=seen: seen.append(name.get()))
            self.run_submitted()
            self.assertEqual(seen, [0, 1, 2])

    def test_a_callback_that_fails_is_logged_and_the_next_one_runs(self):
        self.loop.submit(functools.partial(int, "odd"))
        with self.assertLogs("asyncio", "ERROR") as log:
            self.run_submitted()
        self.assertIn("odd", log.output[0])

    def test_a_stream_of_callbacks_does_not_hold_up_the_loop(self):
        left = list(range(100))

        def again():
            self.loop.call_later(0, self.loop.stop)
            if left.pop():
                self.loop.submit(again)

        self.loop.submit(again)
        self.loop.run_forever()
        self.assertGreater(len(left), 95)

    def test_a_socket_is_read_and_written_beyond_its_buffers_until_its_end(self):
        async def exchange(end):
            reader, writer = await asyncio.open_connection(sock=end)
            writer.write(data)
            writer.write_eof()
            received = await reader.read()
            writer.close()
            await writer.wait_closed()
            return received == data

        async def both():
            return await asyncio.wait_for(asyncio.gather(*map(exchange, socket.socketpair())), PATIENCE)

        data = os.urandom(4 << 20)
        self.assertEqual(self.loop.run_until_complete(both()), [True, True])

    @unittest.skipUnless(os.path.isdir("/proc/self/fd"), "it needs /proc")
    def test_closing_leaves_no_descriptor_open(self):
        before = len(os.listdir("/proc/self/fd"))
        loops = [Loop() for _ in range(50)]
        for loop in loops:
            loop.close()
        # Other tests' threads may still open a few.
        self.assertLess(len(os.listdir("/proc/self/fd")), before + len(loops) / 2)
        self.assertRaises(RuntimeError, loops[0].submit, print)
