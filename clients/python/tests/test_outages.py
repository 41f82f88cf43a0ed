"""A holder and a waiter while nodes go silent, refuse credentials or restart."""

import asyncio
import ssl
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing._connection import connections, heartbeat, session

from .server import CERTIFICATE, Server, until
from .test_renewal import clock_at
from .test_routes import connected
from .test_runtime import in_thread


class Waiters(unittest.IsolatedAsyncioTestCase):
    async def test_a_waiter_pings_only_while_it_waits(self):
        with mock.patch.object(heartbeat, "TICK", 0.01), mock.patch.object(heartbeat, "ANSWER_TICKS", 6000):
            async with Server(level=4) as server, ticketing.Client([server.address]) as client:
                server.granting.clear()
                call = asyncio.ensure_future(client.acquire("a", wait=60, lease=30))
                await until(lambda: server.asked and server.ops.count("p") > 3)
                self.assertEqual(server.ops[1], "p")
                call.cancel()
                await until(lambda: server.claimed["w"])
                await client.holders("a", timeout=60)
                await asyncio.sleep(0.1)
                await client.holders("a", timeout=60)
                self.assertEqual(server.ops[-2:], ["o", "o"])

    async def test_a_waiter_that_was_dropped_as_silent_queues_again_without_retry(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            server.granting.clear()
            call = asyncio.ensure_future(client.acquire("a", wait=60, lease=30))
            await until(lambda: server.asked)
            server.granting.set()
            server.drop_waiters("a")
            await (await call).release()
            self.assertEqual((len(server.claimed["a"]), len(set(server.claimed["a"]))), (2, 1))


class Leaders(unittest.IsolatedAsyncioTestCase):
    async def test_an_outdated_announcement_of_a_silent_node_does_not_keep_a_waiter_there(self):
        async with Server(level=4) as leader, Server(level=4) as silent, Server(level=4) as follower:
            client = ticketing.Client([leader.address, silent.address, follower.address])
            async with client:
                await until(lambda: leader.writers and silent.writers and follower.writers)
                silent.is_silent = True
                leader.send(f"L{leader.address}\n".encode())
                leader.granting.clear()
                call = asyncio.ensure_future(client.acquire("a", wait=None, retry=True, lease=30))
                await until(lambda: leader.asked)
                leader.granting.set()
                with mock.patch.object(session, "ANSWER_TIMEOUT", 600):
                    follower.send(f"L{silent.address}\n".encode())
                    await (await asyncio.wait_for(call, 30)).release()

    async def test_a_watch_reports_lost_and_regained_contact(self):
        contact = []

        def watch(client):
            return next(client.watch("a", on_contact=contact.append))

        async with Server(level=4) as server:
            server.is_silent = True
            client = ticketing.blocking.Client([server.address])
            self.addCleanup(client.close)
            with self.assertLogs("ticketing", "WARNING"):
                first = in_thread(lambda: watch(client))
                await until(lambda: contact)
            server.is_silent = False
            server.send(b"Enot_active\n")
            self.assertEqual((await first, contact), ([], [False, True]))

    async def test_a_watch_gets_a_list_that_is_always_late(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            answer, loop = server._answer_poll, asyncio.get_running_loop()
            server._answer_poll = lambda *poll: loop.call_later(0.3, answer, *poll)
            with mock.patch("ticketing._api.client.CONTACT_TIMEOUT", 0.1):
                self.assertEqual(await asyncio.wait_for(client.watch("a").__anext__(), 30), [])


class Dials(unittest.IsolatedAsyncioTestCase):
    async def test_a_holder_pauses_briefly_and_a_call_ends_the_long_pause_of_an_idle_client(self):
        pauses = []

        async def rest(connector, seconds):
            pauses.append(seconds)
            await (connector.dial_now.wait() if seconds > 0.2 else asyncio.sleep(0))

        with mock.patch.object(connections._Connector, "rest", rest):
            async with Server(level=4) as server, ticketing.Client([server.address]) as client:
                ticket = await client.acquire("a", wait=60, lease=250)
                server.auth_token = b"other"
                server.send(b"Enot_active\n")
                await until(lambda: len(pauses) > 12)
                self.assertLessEqual(max(pauses), 0.2)
                del ticket
                await until(lambda: pauses[-1] > 0.2)
                server.auth_token = None
                await client.acquire("b", wait=60, retry=True, lease=30)

    async def test_a_holder_hurries_to_a_dead_node_only_without_the_leader_or_a_majority(self):
        for lost in (0, 1):
            steps = []
            held = connections.Connections(mock.Mock(addresses=[]), mock.Mock(), is_in_demand=lambda: True)
            routes = held._routes = connected()
            routes.leader_announced(1, "a", 0.0)
            routes.disconnected(2, False, 0.0)
            connector = mock.Mock(dial_now=asyncio.Event(), rest=mock.AsyncMock(side_effect=steps.append))
            await held._rest(connector, 3.0)
            self.assertAlmostEqual(sum(steps), 3.0)
            self.assertLessEqual(max(steps), 0.2)
            steps.clear()
            routes.disconnected(lost, False, 0.0)
            await held._rest(connector, 3.0)
            self.assertLessEqual(sum(steps), 0.2)


class Rotation(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.file = Path(folder.name, "file")

    async def test_a_renewal_and_a_lasting_wait_outlast_the_rotation_of_the_token(self):
        self.file.write_text("old")
        async with Server(level=4) as server:
            environment = {"TICKETING_ADDRS": server.address, "TICKETING_AUTH_TOKEN_FILE": str(self.file)}
            async with ticketing.Client.from_env(environment) as client:
                ticket = await client.acquire("a", wait=60, lease=250)
                server.granting.clear()
                waiting = asyncio.ensure_future(client.acquire("b", wait=None, retry=True, lease=30))
                await until(lambda: "b" in server.asked)
                server.auth_token = b"new"
                server.send(b"Eauth_failed\n")
                server.granting.set()
                await until(lambda: len(server.writers) > 2)
                renewing = asyncio.ensure_future(ticket.renew())
                await asyncio.sleep(0.05)
                self.file.write_text("new")
                await renewing
                await (await waiting).release()

    async def test_a_refused_token_is_named_by_the_wait_and_the_loss_that_it_causes(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now:
                ticket = await client.acquire("a", wait=60, lease=250)
                await ticket.renew()
                server.auth_token = b"new"
                server.send(b"Eauth_failed\n")
                await until(lambda: len(server.writers) > 1)
                with self.assertRaises(ticketing.AuthRefused):
                    await client.acquire("b", wait=1, retry=True, lease=30)
                with mock.patch("ticketing._api.ticket.RENEW_TIMEOUT", 0.1), self.assertRaises(ticketing.Error):
                    await ticket.renew()
                now.return_value = 250.0
                with self.assertLogs("ticketing"), self.assertRaisesRegex(ticketing.LockLost, "token was refused"):
                    await ticket.renew()

    async def test_a_client_that_was_never_accepted_fails_at_once(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            server.auth_token = b"other"
            with self.assertRaises(ticketing.AuthRefused):
                await asyncio.wait_for(client.elect("a", "me"), 60)

    async def test_the_ca_file_is_read_again_after_a_failed_check(self):
        # In debug mode, asyncio prints the failed handshake of the server.
        asyncio.get_running_loop().set_debug(False)
        self.file.write_bytes(CERTIFICATE.read_bytes())
        async with Server(tls=True) as server:
            with mock.patch.object(ssl, "create_default_context", return_value=ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)):
                client = ticketing.Client.from_env({"TICKETING_ADDRS": server.address, "TICKETING_CA": str(self.file)})
            self.file.write_text("")
            async with client:
                with self.assertRaises(ticketing.TlsError):
                    await client.wait_ready(60)
                self.file.write_bytes(CERTIFICATE.read_bytes())
                await client.wait_ready(60)


class Releases(unittest.IsolatedAsyncioTestCase):
    async def test_a_ticket_does_not_release_a_successor_that_has_its_token(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            former = await client.acquire("a", wait=60, lease=30)
            # As after the restart of a single server.
            server._token, server.claimed["a"] = 0, []
            successor = await client.acquire("a", wait=60, lease=30)
            with self.assertLogs("ticketing", "WARNING"):
                self.assertIs(await former.release(), ticketing.ReleaseOutcome.NOT_CURRENT)
            self.assertEqual(server.held, {"a": former.token})
            self.assertIs(await successor.release(), ticketing.ReleaseOutcome.RELEASED)

    async def test_a_lost_ticket_without_a_claim_sends_no_release(self):
        async with Server() as server, ticketing.Client([server.address]) as client:
            with clock_at(0.0) as now, self.assertLogs("ticketing", "WARNING"):
                ticket = await client.acquire("a", wait=60, lease=30)
                now.return_value = 30.0
                self.assertIs(await ticket.release(), ticketing.ReleaseOutcome.NOT_CURRENT)
            self.assertEqual(server.released, [])
