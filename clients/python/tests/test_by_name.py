"""The frames of an acquire and a release by name, and what the client makes of each reply."""

import asyncio
import contextlib
import math
import struct
import unittest
from unittest import mock

import ticketing
from ticketing._call import sticky
from ticketing._connection import sockets
from ticketing._connection.wire import Cause

from . import server as _server

RELEASED, NOT_CURRENT = ticketing.ReleaseOutcome.RELEASED, ticketing.ReleaseOutcome.NOT_CURRENT

ALL_ONES = 2**64 - 1
LOOK_UP = ("s", 1, ALL_ONES, 2**128 - 1, b"a")

#: Replies: the op, and the header after the owner. The grant has the token 7, at a server that is not durable.
HELD = b"S", struct.pack(">QQB", 7, 60_000, 0)
DONE = b"d", b"\1"
SILENCE = None


def refused(cause):
    return b"b", bytes([cause])


class ScriptedServer(_server.Server):
    """Answers each ``s`` and ``x`` with the next of its replies."""

    def __init__(self, replies):
        super().__init__(level=4)
        self.replies = list(replies)
        self.requests = []

    def _level_4(self, writer, op, header, key):
        if op == "s":
            seconds, owner, token, claim = struct.unpack(">I8sQ16s", header)
            self.requests.append((op, seconds, token, int.from_bytes(claim, "big"), key))
        else:
            owner, token = struct.unpack(">8sQ", header)
            self.requests.append((op, token))
        if reply := self.replies.pop(0):
            writer.write(reply[0] + owner + reply[1] + key + b"\n")


@contextlib.asynccontextmanager
async def scripted(*replies):
    async with ScriptedServer(replies) as server, ticketing.Client([server.address]) as client:
        await client.wait_ready(60)
        yield server, client


class Acquires(unittest.IsolatedAsyncioTestCase):
    async def test_a_refusal_of_the_acquire_form_is_final_and_names_its_cause(self):
        for cause, words in (
            (Cause.HELD_BY_NAME, "'me' already holds 'a' in a less strict mode.*release it first"),
            (Cause.FORBIDDEN, "lacks the right.*maximum hold, which counts from the name's grant"),
        ):
            async with scripted(refused(cause)) as (server, client):
                with self.assertRaisesRegex(ticketing.Forbidden, words) as caught:
                    await client.acquire_sticky("a", "me", 60, wait=60, permits=2)
                self.assertTrue(caught.exception.is_definitive)
                self.assertEqual(server.requests, [("s", 60, ALL_ONES, 2, b"a")])

    async def test_the_message_of_a_refusal_is_asked_for_and_shown(self):
        async with scripted((b"+cause volatile\n+message set ALLOW_VOLATILE_STATE\nb", b"\4")) as (server, client):
            with self.assertRaisesRegex(ticketing.Error, "set ALLOW_VOLATILE_STATE$"):
                await client.acquire_sticky("a", "me", 60, wait=60)
            self.assertEqual(server.attributes, ["details"])


class Releases(unittest.IsolatedAsyncioTestCase):
    async def test_the_look_up_decides_what_is_released(self):
        for token, replies, outcome, released in (
            (None, [HELD, DONE], RELEASED, [7]),
            (7, [HELD, DONE], RELEASED, [7]),
            (None, [HELD, (b"d", b"\0")], NOT_CURRENT, [7]),
            (8, [HELD], NOT_CURRENT, []),
            (None, [refused(Cause.ENDED)], NOT_CURRENT, []),
        ):
            async with scripted(*replies) as (server, client):
                with mock.patch.object(sticky._log, "warning") as warning:
                    self.assertIs(await client.release_sticky("a", "me", token), outcome)
                self.assertEqual(server.requests, [LOOK_UP, *(("x", each) for each in released)])
                warning.assert_not_called()

    async def test_a_forbidden_look_up_ends_the_release(self):
        async with scripted(refused(Cause.FORBIDDEN)) as (server, client):
            with self.assertRaises(ticketing.Forbidden):
                await client.release_sticky("a", "me")
            self.assertEqual(server.requests, [LOOK_UP])

    async def test_a_name_of_another_identity_is_reported(self):
        async with scripted(refused(Cause.HELD_BY_NAME)) as (server, client):
            with self.assertLogs("ticketing", "WARNING") as log:
                self.assertIs(await client.release_sticky("a", "me"), NOT_CURRENT)
            self.assertIn("'me' holds 'a' under another identity", log.output[0])
            self.assertEqual(server.requests, [LOOK_UP])

    async def test_a_look_up_without_an_answer_has_released_nothing(self):
        async with scripted(SILENCE) as (server, client):
            with mock.patch.object(sticky, "TRY_TIMEOUT", 0.05), self.assertRaises(ticketing.NoLeader):
                await client.release_sticky("a", "me")
            await _server.until(lambda: server.requests)
            self.assertEqual(server.requests, [LOOK_UP])

    async def test_closing_ends_a_release_whose_outcome_is_unknown_only_after_the_look_up(self):
        for replies, error in (([SILENCE], ticketing.Closed), ([HELD, SILENCE], ticketing.Indeterminate)):
            async with scripted(*replies) as (server, client):
                call = asyncio.ensure_future(client.release_sticky("a", "me"))
                await _server.until(lambda: not server.replies)
                await client.close()
                with self.assertRaises(error):
                    await call

    async def test_a_release_that_fails_resets_its_connection_so_that_it_cannot_arrive_later(self):
        async with scripted(HELD, SILENCE) as (server, client):
            backend = client._binding.backend()
            command = sticky.by_name("x", "a", "me")._replace(token=7)
            with mock.patch.object(sockets, "reset_on_close", wraps=sockets.reset_on_close) as reset:
                self.assertEqual(await backend.look_up(b"a", b"me", math.inf), 7)
                with self.assertRaises(ticketing.Indeterminate):
                    await backend.unstick(command, asyncio.get_running_loop().time() + 0.05)
            reset.assert_called_once()
            await _server.until(lambda: len(server.writers) == 2)

    async def test_only_a_connection_with_an_unanswered_release_by_name_is_reset_when_it_ends(self):
        for replies, resets in (([HELD, SILENCE], 1), ([SILENCE], 0), ([HELD, DONE], 0)):
            async with scripted(*replies) as (server, client):
                with mock.patch.object(sockets, "reset_on_close") as reset:
                    call = asyncio.ensure_future(client.release_sticky("a", "me"))
                    await _server.until(lambda: not server.replies)
                    await client.wait_ready(60)
                    call.cancel()
                    await client.close()
                self.assertEqual(reset.call_count, resets)
