"""The choice of the connection."""

import random
import unittest
from unittest import mock

from ticketing._api.settings import Settings
from ticketing._connection.connections import Connections
from ticketing._connection.routes import ANNOUNCEMENT_TIMEOUT, LEADER_TIMEOUT, Routes


def connected(addresses="abc"):
    routes = Routes(list(addresses))
    for index, address in enumerate(addresses):
        routes.connected(index, address, 0.0)
    return routes


class Choice(unittest.TestCase):
    def test_a_single_server_is_asked_at_once(self):
        self.assertEqual(connected("a").choose(0.0), ("a", None))

    def test_the_newest_announcement_counts(self):
        routes = connected()
        self.assertEqual(routes.choose(0.0), (None, ANNOUNCEMENT_TIMEOUT))
        routes.leader_announced(0, "b", 0.0)
        self.assertEqual(routes.choose(0.0), ("b", None))
        routes.leader_announced(2, "c", 0.0)
        self.assertEqual(routes.choose(0.0), ("c", None))
        routes.disconnected(2, False, 0.0)
        self.assertEqual(routes.choose(0.0), ("b", None))

    def test_followed_addresses_are_bounded_and_a_dead_one_makes_room(self):
        routes = Routes(["a"], followed_max=1)
        routes.connected(0, "a", 0.0)
        self.assertEqual([routes.follow(address) for address in "abbc"], [None, 1, None, None])
        routes.leader_announced(0, "b", 0.0)
        self.assertFalse(routes.stop_following(1))
        routes.leader_announced(0, "a", 0.0)
        self.assertEqual([routes.stop_following(0), routes.stop_following(1)], [False, True])
        self.assertEqual(routes.follow("c"), 1)

    def test_a_followed_leader_that_disconnects_is_awaited_until_there_is_news(self):
        routes = Routes(["a", "b"], followed_max=1)
        routes.follow("X")
        for index, address in enumerate("abX"):
            routes.connected(index, address, 0.0)
            routes.leader_announced(index, "X", 0.0)
        routes.disconnected(2, False, 1.0)
        self.assertEqual(routes.choose(1.0), (None, 1.0 + LEADER_TIMEOUT))
        routes.leader_announced(1, "X", 1.0)
        self.assertEqual(routes.choose(1.0), ("b", None))

    def test_the_leader_is_found_whatever_was_announced_before(self):
        for seed in range(500):
            chance = random.Random(seed)
            routes = connected()
            leader = chance.randrange(3)
            for _ in range(chance.randrange(12)):
                node = chance.randrange(3)
                event = chance.randrange(3)
                if event == 0:
                    routes.leader_announced(node, chance.choice("abcx"), 0.0)
                elif event == 1:
                    routes.disconnected(node, chance.random() < 0.5, 0.0)
                else:
                    routes.connected(node, "abc"[node], 0.0)
            for node in range(3):
                routes.connected(node, "abc"[node], 0.0)
            now, refusals = 0.0, 0
            while True:
                session, until = routes.choose(now)
                if session == "abc"[leader]:
                    break
                if session is None:
                    self.assertIsNotNone(until, seed)
                    now = until
                else:
                    # It does not lead, and says that it knows no leader.
                    refusals += 1
                    node = "abc".index(session)
                    routes.no_leader_known()
                    routes.disconnected(node, True, now)
                    routes.connected(node, session, now)
                self.assertLess(refusals, 12, seed)
                self.assertLess(now, 12 * LEADER_TIMEOUT, seed)


class Moves(unittest.IsolatedAsyncioTestCase):
    @mock.patch.object(Connections, "_keep_connected", mock.AsyncMock())
    async def test_an_alias_keeps_its_calls_until_another_node_leads(self):
        connections = Connections(Settings(["a:1"], "", None, True, None, None), mock.Mock(), mock.Mock())
        alias, followed = mock.Mock(index=0), mock.Mock(index=1)
        for session in alias, followed:
            connections.session_opened(session)
            connections.leader_announced(session, "X:1")
            connections.served(session)
        alias.superseded.assert_not_called()
        connections.leader_announced(followed, "Y:1")
        alias.superseded.assert_called()
        await connections.close()
