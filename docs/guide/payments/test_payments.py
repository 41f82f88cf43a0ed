"""Unit tests of payments.py, for pytest. They need neither a cluster nor a database."""

import payments
import pytest
from ticketing.testing import BlockingMemoryClient


def test_what_the_caller_is_told(monkeypatch: pytest.MonkeyPatch) -> None:
    def status() -> int:
        return payments.answer(lambda: payments.pay("order-1", "ann", 30, wait=0))[0]

    with BlockingMemoryClient() as locks:
        monkeypatch.setattr(payments, "locks", locks)
        monkeypatch.setattr(payments, "book", lambda *_: None)
        assert status() == 200

        with locks.lock("account/ann"):
            assert status() == 503

        monkeypatch.setattr(payments, "book", lambda *_: locks.expire("account/ann"))
        assert status() == 500
