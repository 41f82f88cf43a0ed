"""Arguments of the wrong type. The blocking client passes them to the checks of the asyncio client."""

import asyncio
import unittest
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from functools import partial

from ticketing.blocking import Client
from ticketing.testing import BlockingMemoryClient, MemoryClient


class Arguments(unittest.TestCase):
    def setUp(self) -> None:
        self.client = BlockingMemoryClient()
        self.addCleanup(self.client.close)

    def test_a_duration_that_is_not_a_number_is_named(self) -> None:
        client, ticket = self.client, self.client.acquire("held", lease=30)
        self.addCleanup(ticket.release)
        calls: list[tuple[Callable[..., object], str]] = [
            (partial(client.acquire, "k", renew=True), "wait lease work_budget max_hold"),
            (partial(client.try_acquire, "k"), "lease work_budget"),
            (partial(client.acquire_all, ["k"]), "wait lease"),
            (lambda **options: client.locked("k", **options)(list)(), "wait lease"),
            (partial(client.once, "k", per=60), "per grace remember wait lease work_budget max_hold"),
            (partial(client.elect, "k", "me"), "lease work_budget"),
            (partial(client.acquire_sticky, "k", "me", lease=60), "wait lease"),
            (partial(client.renew_sticky, "k", "me"), "lease"),
            (partial(client.leader, "k"), "timeout"),
            (client.wait_ready, "timeout"),
            (ticket.wait_lost, "timeout"),
        ]
        for call, names in calls:
            for name in names.split():
                for value in (timedelta(minutes=1), "60"):
                    with self.subTest(call=call, name=name, value=value):
                        self.assertRaisesRegex(TypeError, f"^{name} takes a number of seconds", call, **{name: value})

    def test_other_kinds_of_number_work(self) -> None:
        for value in (Decimal("59.5"), Fraction(119, 2)):
            with self.client.lock("k", wait=value, lease=value) as ticket:
                self.assertGreater(ticket.remaining(), 30)

    def test_a_switch_that_is_text_is_refused(self) -> None:
        for call, name in (
            (partial(self.client.acquire, "k"), "shared"),
            (lambda **options: self.client.locked("k", **options)(list)(), "renew"),
            (partial(self.client.acquire_sticky, "k", "me", 60), "shared"),
            (partial(self.client.once, "k", per=60), "at_most_once"),
            (partial(Client, ["a:1"]), "follow_leader"),
        ):
            for text in ("false", ""):
                self.assertRaisesRegex(TypeError, f"^{name} takes True or False", call, **{name: text})

    def test_a_switch_may_be_0_1_or_none(self) -> None:
        with self.client.lock("k", shared=1, retry=0, renew=None), self.client.lock("k", shared=True, wait=0):
            self.assertEqual(len(self.client.holders("k")), 2)

    def test_a_lease_above_250_seconds_suggests_renew(self) -> None:
        self.assertRaisesRegex(ValueError, "renew=True", self.client.acquire, "k", lease=251)

    def test_a_bare_acquire_must_say_how_long_it_needs(self) -> None:
        words, client = "work_budget=.*lease=.*renew=True", self.client
        for name, key in (("acquire", "k"), ("try_acquire", "k"), ("acquire_all", ["k", "l"])):
            for options in ({}, {"renew": False}, {"lease": None, "work_budget": None, "shared": True}):
                self.assertRaisesRegex(ValueError, words, getattr(client, name), key, **options)
                self.assertRaisesRegex(ValueError, words, asyncio.run, getattr(MemoryClient(), name)(key, **options))
            self.assertEqual(client.holders("k"), [])
            for options, lease in (({"work_budget": 1}, 30), ({"lease": 200}, 200), ({"renew": True}, 30)):
                ticket = getattr(client, name)(key, **options)
                self.assertEqual(ticket._ticket._grants[0].lease_s, lease)
                ticket.release()

    def test_no_block_runs_without_its_lock(self) -> None:
        self.assertFalse(hasattr(self.client, "try_lock") or hasattr(MemoryClient, "try_lock"))
