"""What a run sends, and what the client makes of each reply."""

import unittest
from unittest import mock

import ticketing

from .server import Server
from .test_once import fail, succeed

#: Replies: the attributes and the op, the header after the owner, and any text after the key.
DONE = b"+new 1\nU", b"\0\1"
NAMED = b"+id x\n+remember 300\n+due 60\n+tick 0\n+next 5\n+late 7\nU", b"\0\1"
WARNED = b"+warning why\nU", b"\0\1"
FORMAT_4 = b"+cause unknown_attribute\n+message why\nb", b"\4"
BUSY, ENDED = (b"b", b"\1"), (b"b", b"\7")
UNKNOWN = b"+cause new\n+message why\nb", b"\4"


class ScriptedServer(Server):
    """Answers each ``u`` with the next of its replies, or with nothing for None."""

    def _level_4(self, writer, op, header, key):
        if op != "u":
            super()._level_4(writer, op, header, key)
        elif reply := self.replies.pop(0):
            writer.write(reply[0] + header[5:13] + reply[1] + key + b"".join(reply[2:]) + b"\n")


class Runs(unittest.IsolatedAsyncioTestCase):
    @mock.patch("time.time", lambda: 7)
    async def test_the_steps_of_a_run_that_fails(self):
        daily, naming = {"schedule": "@daily", "tz": "UTC"}, ["schedule @daily", "tz UTC", "now 7"]
        retried, failed = {"per": 60, "grace": 1.5, "retry_failed": True}, "outcome failed"
        begin = ["due 120", "tick 0", "next 60", "grace 2", "now 7"]
        ticked = [*naming, "due 5", "tick 0", "next 5", "now 7"]
        backlog, later = {"per": 2, "at": 3}, ["due 6", "tick 2", "next 4", "now 7"]
        capped = ["due 253402300799", "tick 253402300740", "next 253402300799"]
        for options, replies, error, ops, attributes in (
            (retried, [DONE, ENDED], KeyError, "auu", [*begin, failed, "retry"]),
            (retried, [DONE, UNKNOWN], KeyError, "auuw", [*begin, failed, "retry"]),
            ({"id": "1", "remember": 60}, [DONE, DONE], KeyError, "auu", ["details", failed]),
            (daily, [BUSY, NAMED, DONE, DONE], KeyError, "uuauu", [*naming, *ticked, failed]),
            (daily, [NAMED, DONE, DONE], KeyError, "uauu", [*ticked, failed]),
            (backlog, [FORMAT_4], ticketing.Unsupported, "auw", later),
            (backlog, [UNKNOWN], ticketing.Unsupported, "auw", later),
            ({"per": 60, "at": 253_402_300_799}, [DONE, DONE], KeyError, "auu", [*capped, "now 7", failed]),
            ({**daily, "wait": 0}, [BUSY], ticketing.Busy, "u", naming),
            ({**daily, "wait": 1}, [None], ticketing.NoLeader, "u", naming),
            (daily, [UNKNOWN], ticketing.Unsupported, "u", naming),
            (daily, [DONE], ticketing.ProtocolError, "u", naming),
        ):
            async with ScriptedServer(level=4) as server, ticketing.Client([server.address]) as client:
                server.replies = replies
                await client.wait_ready(60)
                with self.assertRaises(error):
                    await client.once("job", **{"remember": 300, **options})(fail)()
                sent = "".join(op for op in server.ops if op in "auw")
                self.assertEqual((sent, server.attributes), (ops, attributes))

    @mock.patch("ticketing._call.once.OnceCall._is_too_late", lambda _: True)
    async def test_a_call_that_outwaits_the_record_peeks(self):
        async with ScriptedServer(level=4) as server, ticketing.Client([server.address]) as client:
            server.replies = [DONE]
            with self.assertRaises(ticketing.LockTimeout):
                await client.once("job", per=60, at=0, remember=3600, grace=1, at_most_once=True)(fail)()
            self.assertEqual(server.attributes, ["peek"])

    async def test_a_warning_is_not_repeated_for_the_last_64_runs(self):
        async with ScriptedServer(level=4) as server, ticketing.Client([server.address]) as client:
            with self.assertLogs("ticketing", "WARNING") as log:
                for run in (*range(64), 0, 64, 0):
                    server.replies = [WARNED, DONE]
                    await client.once("job", id=str(run), remember=3600)(succeed)()
        warned = [each.args for each in log.records if "what was meant" in each.msg]
        self.assertEqual(warned, [(f"job@{run}", "why") for run in (*range(65), 0)])

    async def test_the_outcome_of_a_skipped_run_is_not_read_from_its_label(self):
        async with ScriptedServer(level=4) as server, ticketing.Client([server.address]) as client:
            job = client.once("job", id="1", remember=3600)(fail)
            server.replies = [(b"+outcome ok\nU", b"\1\1", b" me"), (b"U", b"\1\1", b" me ok")]
            self.assertIsNone(await job())
            with self.assertRaises(ticketing.RunFailed):
                await job()
