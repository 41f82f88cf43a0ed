"""The fixtures that the package gives to pytest."""

import time

import pytest


@pytest.fixture
def before():
    """The clock in microseconds. A test names it before the server, so that it is read first."""
    return time.time_ns() // 1000


def test_tokens_start_at_the_clock(before, ticketing_client):
    with ticketing_client.lock("k") as ticket:
        assert before < ticket.token < time.time_ns() // 1000
