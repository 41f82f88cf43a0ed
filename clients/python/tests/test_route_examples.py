"""The choices of a connection that all libraries share."""

import unittest
from pathlib import Path

from ticketing._connection.routes import Routes

EXAMPLES = Path(__file__).resolve().parents[2] / "route-examples.txt"


class RouteExamples(unittest.TestCase):
    def test_connections_are_chosen_as_in_the_other_libraries(self):
        lines = [line for line in EXAMPLES.read_text().splitlines() if line and not line.startswith("#")]
        self.assertTrue(lines)
        self.now = 0.0
        for line in lines:
            for step in line.split(", "):
                with self.subTest(step=step, line=line):
                    self.play(*step.split())

    def play(self, verb, first, *rest):
        if verb in ("lists", "follows"):
            self.routes = Routes([first, *rest], followed_max=8 if verb == "follows" else 0)
            for index in range(1 + len(rest)):
                self.play("opens", str(index))
        elif verb == "says":
            self.routes.compare_announcement(int(first), *rest, self.now)
            self.routes.follow(*rest)
            self.routes.leader_announced(int(first), *rest, self.now)
        elif verb == "serves":
            self.routes.served(int(first))
        elif verb == "refuses":
            self.routes.disconnected(int(first), True, self.now)
        elif verb == "opens":
            self.routes.connected(int(first), first, self.now)
        elif verb == "after":
            self.now += int(first) / 1000
        else:
            self.assertEqual((verb, first), ("chooses", self.routes.choose(self.now)[0] or "-"))
