"""Moments that no real connection can be made to meet."""

import asyncio
import unittest
from unittest import mock

from ticketing._call import request as _request
from ticketing._call.claim import Claim
from ticketing._connection import queries as _queries
from ticketing._connection.session import Session


class Owner:
    """A client that notes what is given back."""

    def __init__(self):
        self.given_back = []

    def release_in_background(self, key, token):
        self.given_back.append((key, token))

    def __getattr__(self, name):
        return lambda *_: None


def receive(session, data):
    session.get_buffer(-1)[: len(data)] = data
    session.buffer_updated(len(data))


class Cancellation(unittest.IsolatedAsyncioTestCase):
    async def test_a_grant_that_comes_in_the_moment_of_the_cancellation_is_given_back(self):
        for is_granted_first in (True, False):
            owner = Owner()
            session = Session(owner, 0, b"")
            receive(session, b"SHA-256 aB3dEf_g\n")
            session.level = 1
            request = _request.check(session._loop.time(), 60, 30, 0, {})
            call = asyncio.ensure_future(session.acquire(Claim(b"a", None), request))
            await asyncio.sleep(0)
            grant = b"A" + (7).to_bytes(8, "big") + next(iter(session._acquires)).to_bytes(8, "big") + b"a\n"
            if is_granted_first:
                receive(session, grant)
                call.cancel()
            else:
                call.cancel()
                receive(session, grant)
            with self.assertRaises(asyncio.CancelledError):
                await call
            self.assertEqual(owner.given_back, [(b"a", 7)])


class Backlog(unittest.IsolatedAsyncioTestCase):
    async def test_a_late_answer_closes_only_a_connection_that_is_silent(self):
        connection = mock.Mock(replies=0)
        timers = mock.Mock()
        _queries.Queries(connection, timers).poll(b"a", 0, 0)
        for replies, closes in ((1, 0), (2, 0), (2, 1)):
            connection.replies = replies
            _, timer_fires, *arguments = timers.call_at.call_args.args
            timer_fires(*arguments)
            self.assertEqual(connection.end_as_silent.call_count, closes)
