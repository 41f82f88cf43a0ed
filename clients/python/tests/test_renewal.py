"""Renewal and withdrawal where they meet the runtime: threads, forks, exits and the garbage collector."""

import asyncio
import contextlib
import threading
import time
import unittest
from operator import methodcaller
from unittest import mock

import ticketing
import ticketing.blocking
from ticketing._call.claim import Claim
from ticketing._call.remote import TICKET_WATCHES_MAX
from ticketing._lease import clock as _clock
from ticketing._lease.grant import Grant
from ticketing.testing import MemoryClient

from .server import Server, until
from .test_runtime import PATIENCE, finish, in_thread, start


@contextlib.contextmanager
def clock_at(seconds):
    now = mock.Mock(return_value=seconds)
    with mock.patch.multiple(_clock, _since_boot=now, _raw=now):
        yield now


class Leases(unittest.TestCase):
    def test_a_lease_follows_its_renewals_and_an_answer_after_its_end_revives_nothing(self):
        with clock_at(0.0) as now:
            grant = Grant(Claim(b"a", None), 1, 30, (0.0, 0.0))
            now.return_value = 20.0
            grant.extend((15.0, 15.0), 30, 30)
            grant.extend((10.0, 10.0), 30, 30)
            self.assertEqual(grant.remaining(), 25)
            now.return_value = 45.0
            grant.extend((40.0, 40.0), 30, 30)
            self.assertEqual((grant.remaining(), grant.loss()), (0, ticketing.Loss.EXPIRED))

    def test_a_short_renewal_is_the_last(self):
        with clock_at(10.0) as now:
            grant = Grant(Claim(b"a", None), 1, 30, (0.0, 0.0))
            grant.extend((10.0, 10.0), 30, 25)
            self.assertEqual(grant.remaining(), 25)
            now.return_value = 35.0
            self.assertIs(grant.loss(), ticketing.Loss.MAX_HOLD)

    def test_the_callers_maximum_hold_shortens_the_last_renewal_and_ends_the_lease(self):
        with clock_at(0.0) as now:
            grant = Grant(Claim(b"a", None), 1, 30, (0.0, 0.0))
            grant.start_work(budget=0, margin=0, max_hold=34.5)
            now.return_value = 10.0
            self.assertEqual((grant.is_extendable(), grant.next_lease_s()), (True, 25))
            grant.extend((10.0, 10.0), 25, 25)
            self.assertEqual((grant.is_extendable(), grant.remaining()), (False, 24.5))
            now.return_value = 34.5
            self.assertIs(grant.loss(), ticketing.Loss.MAX_HOLD)

    def test_a_renewed_lock_is_lost_one_budget_but_at_most_half_a_lease_early(self):
        async def check(take, lost_at):
            with clock_at(0.0) as now:
                async with MemoryClient() as client:
                    # Its thread could notice the loss first, and log it outside the block below.
                    client._binding.standby = None
                    ticket = await take(client)
                    now.return_value = lost_at - 0.01
                    self.assertIsNone(ticket.loss)
                    now.return_value = lost_at
                    with self.assertLogs("ticketing", "WARNING") as log:
                        self.assertEqual(ticket.remaining(), 0)
                        self.assertIs(await ticket.lost(), ticketing.Loss.EXPIRED)
                        self.assertIs(await ticket.release(), ticketing.ReleaseOutcome.NOT_CURRENT)
                    self.assertEqual(len(log.output), 1)

        asyncio.run(check(lambda client: client.acquire("a", lease=240, work_budget=3, renew=True), 237))
        asyncio.run(check(lambda client: client.acquire("a", lease=240, work_budget=239, renew=True), 120))
        asyncio.run(check(lambda client: client.acquire("a", lease=240, work_budget=3), 240))
        asyncio.run(check(lambda client: client.elect("a", "me", lease=240), 160))

    def test_a_maximum_hold_leaves_the_work_one_budget_within_the_deadline(self):
        async def check(take, lost_at, renewed_for=None):
            with clock_at(0.0) as now:
                async with MemoryClient() as client:
                    ticket = await take(client)
                    if renewed_for is not None:
                        # A server cuts this renewal short at the identity's maximum hold.
                        now.return_value = 10.0
                        ticket._grants[0].extend((10.0, 10.0), 80, renewed_for)
                    now.return_value = lost_at - 0.01
                    self.assertIsNone(ticket.loss)
                    self.assertAlmostEqual(ticket._until_lost(), 0.01)
                    now.return_value = lost_at
                    self.assertIs(ticket.loss, ticketing.Loss.MAX_HOLD)

        for budget, max_hold, lost_at in ((60, 80, 60), (60, 200, 140), (30, 80, 50), (60, 50, 50), (0, 80, 80)):
            options = {"lease": 240, "work_budget": budget, "renew": True, "max_hold": max_hold}
            with self.subTest(**options):
                asyncio.run(check(methodcaller("acquire", "a", **options), lost_at))
        asyncio.run(check(methodcaller("acquire_all", ["a", "b"], **options | {"work_budget": 60}), 60))
        asyncio.run(check(methodcaller("acquire", "a", lease=80, work_budget=60, renew=True), 60, renewed_for=70))
        asyncio.run(check(methodcaller("elect", "a", "me", lease=80, work_budget=60), 60, renewed_for=70))

    def test_the_budget_and_the_maximum_hold_of_several_keys_begin_with_the_last_grant(self):
        async def check():
            async with MemoryClient() as client:
                blocker = await client.acquire("b", lease=240)
                options = {"wait": 240, "lease": 240, "work_budget": 60, "renew": True, "max_hold": 80}
                call = asyncio.ensure_future(client.acquire_all(["a", "b"], **options))
                await asyncio.sleep(0)
                now.return_value = 15.0
                await blocker.release()
                tickets = await call
                now.return_value = 74.0
                self.assertEqual((tickets.loss, tickets.remaining()), (None, 21))
                now.return_value = 75.0
                self.assertIs(tickets.loss, ticketing.Loss.MAX_HOLD)

        with clock_at(0.0) as now:
            asyncio.run(check())

    def test_a_key_close_to_its_maximum_hold_is_renewed_at_the_last_grant(self):
        async def check():
            async with MemoryClient() as client:
                blocker = await client.acquire("b", lease=240)
                call = asyncio.ensure_future(client.acquire_all(["a", "b"], wait=60, lease=80, renew=True, max_hold=80))
                await asyncio.sleep(0)
                now.return_value = 79.0
                await blocker.release()
                self.assertEqual((await call).remaining(), 80)

        with clock_at(0.0) as now:
            asyncio.run(check())


class BlockedLoops(unittest.TestCase):
    """The clock of the leases moves in steps, and waits for the standby thread after each."""

    def block(self, now, ticket, steps):
        """Lets three eighths of a lease of 1 s pass in each step, unless the lock is lost."""
        for _ in range(steps):
            now.return_value += 0.375
            give_up_at = time.monotonic() + PATIENCE
            while 0 < ticket.remaining() < 1:
                self.assertLess(time.monotonic(), give_up_at)
                time.sleep(0.01)

    def test_an_election_ends_after_three_leases_without_a_turn(self):
        async def lead():
            async with MemoryClient() as client, await client.elect("a", "me", lease=1) as leadership:
                for _ in range(2):
                    await asyncio.sleep(0.01)
                    self.block(now, leadership, 7)
                    self.assertIsNone(leadership.loss)
                self.block(now, leadership, 4)
                self.assertIs(leadership.loss, ticketing.Loss.EXPIRED)
                await asyncio.Event().wait()

        cause = "event loop did not run for 3 leases"
        with clock_at(0.0) as now, self.assertLogs("ticketing", "WARNING") as log:
            self.assertRaisesRegex(ticketing.LockLost, cause, asyncio.run, lead())
        self.assertRegex("".join(log.output), f"lost 'a'.*{cause}")

    def test_an_ordinary_lock_outlasts_that(self):
        async def hold():
            async with MemoryClient() as client, client.lock("a", lease=1, work_budget=1 / 3, renew=True) as ticket:
                self.block(now, ticket, 12)
                self.assertIsNone(ticket.loss)

        with clock_at(0.0) as now:
            asyncio.run(hold())


class Renewal(unittest.IsolatedAsyncioTestCase):
    async def test_it_continues_while_a_blocking_caller_computes(self):
        def work():
            client = ticketing.blocking.Client([server.address])
            with client, client.lock("a", wait=60, lease=4, renew=True) as ticket:
                while len(server.claimed["r"]) < 4 and ticket.loss is None:
                    pass
                return ticket.loss

        async with Server(level=4) as server:
            self.assertIsNone(await in_thread(work))
            self.assertEqual((set(server.claimed["r"]), server.released), (set(server.claimed["a"]), ["a"]))

    async def test_it_continues_while_the_event_loop_is_blocked(self):
        async def work():
            client = ticketing.Client([server.address])
            async with client, client.lock("a", wait=60, lease=5, renew=True) as ticket:
                while len(server.claimed["r"]) < 3 and ticket.loss is None:
                    threading.Event().wait(0.01)
            return ticket.loss

        async with Server(level=4) as server:
            self.assertIsNone(await in_thread(lambda: asyncio.run(work())))
            await until(lambda: server.connections == 0)

    async def test_names_are_resolved_without_an_executor_and_after_the_main_thread_has_returned(self):
        program = """
            import threading
            NAMES = [ADDRESSES[0].replace("127.0.0.1", "localhost")]
            async def main():
                loop, busy = asyncio.get_running_loop(), threading.Event()
                for _ in range(40):
                    loop.run_in_executor(None, busy.wait)
                try:
                    async with ticketing.Client(NAMES) as client:
                        await client.wait_ready(20)
                finally:
                    busy.set()
            def work():
                threading.main_thread().join()
                with client.lock("a", wait=20):
                    pass
            asyncio.run(main())
            client = ticketing.blocking.Client(NAMES)
            # This starts the client's thread, which newer versions of Python refuse later, and does not connect.
            client._runner.run(lambda: asyncio.sleep(0))
            threading.Thread(target=work).start()
        """
        async with Server(level=4) as server:
            self.assertEqual(await finish(await start(program, server)), (0, ""))
            self.assertEqual(server.released, ["a"])

    async def test_it_stops_at_its_maximum_hold(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            limited = await client.acquire("limited", wait=60, lease=3, renew=True, max_hold=0.1)
            kept = await client.acquire("kept", wait=60, lease=4, renew=True)
            self.assertIs(await limited.lost(), ticketing.Loss.MAX_HOLD)
            await until(lambda: server.claimed["r"])
            self.assertEqual({key for key, _ in server.claimed["r"]}, {kept.key})

    async def test_a_forced_release_is_noticed_before_the_next_renewal(self):
        async with Server(level=4) as server, ticketing.Client([server.address]) as client:
            ticket = await client.acquire("a", wait=60, lease=250, renew=True)
            await until(lambda: server.polls)
            with self.assertLogs("ticketing", "WARNING") as log:
                server.force_release("a")
                self.assertIs(await asyncio.wait_for(ticket.lost(), 60), ticketing.Loss.REFUSED)
                await until(lambda: log.output)

    async def test_10000_renewed_tickets_need_one_thread_and_few_watches(self):
        asyncio.get_running_loop().set_debug(False)

        async def hold():
            keys = (f"k{number}" for number in range(10_000))
            acquire = client._client.acquire
            tickets = await asyncio.gather(*(acquire(key, wait=250, lease=250, renew=True) for key in keys))
            for ticket in tickets:
                # As if a third of the lease had passed.
                ticket._renewals[0]._start_renewal()
            return tickets

        async with Server(level=4) as server:
            threads = set(threading.enumerate())
            client = ticketing.blocking.Client([server.address])
            self.addCleanup(client.close)
            tickets = await in_thread(lambda: client._runner.run(hold))
            await until(lambda: len(set(server.claimed["r"])) == 10_000 and len(server.polls) >= TICKET_WATCHES_MAX)
            self.assertEqual([thread.name for thread in set(threading.enumerate()) - threads], ["ticketing"])
            self.assertEqual({ticket.loss for ticket in tickets}, {None})
            self.assertEqual(len({key for _, _, key in server.polls}), TICKET_WATCHES_MAX)

    async def test_a_program_ends_with_renewed_tickets_whether_it_closes_or_not(self):
        program = """
            async def main():
                async with ticketing.Client(ADDRESSES) as client:
                    ticket = await client.acquire("a", wait=30, lease=250, renew=True)
                    await asyncio.sleep(1.2)
                await asyncio.sleep(0.2)
                assert asyncio.all_tasks() == {asyncio.current_task()}
            ticket = ticketing.blocking.Client(ADDRESSES).elect("b", "me", lease=250)
            asyncio.run(main())
        """
        async with Server(level=4) as server:
            self.assertEqual(await finish(await start(program, server)), (0, ""))


class Forks(unittest.IsolatedAsyncioTestCase):
    async def test_a_child_neither_renews_nor_withdraws_nor_repeats_what_its_parent_claimed(self):
        program = """
            import signal, threading, time
            client = ticketing.blocking.Client(ADDRESSES)
            ticket = client.acquire("held", wait=30, lease=4, renew=True)
            sys.stdin.readline()
            options = {"wait": None, "lease": 30, "retry": True}
            threading.Thread(target=client.acquire, args=["waiting"], kwargs=options, daemon=True).start()
            sys.stdin.readline()
            if os.fork() != 0:
                os._exit(0)
            signal.alarm(50)
            own = client.acquire("own", wait=30, lease=30)
            try:
                ticket.renew()
                sys.exit("the child renewed")
            except ticketing.Closed:
                pass
            assert ticket.wait_lost() is ticketing.Loss.EXPIRED
            client.close()
        """
        async with Server(level=4) as server:
            process = await start(program, server)
            await until(lambda: server.held)
            server.granting.clear()
            process.stdin.write(b"\n")
            await until(lambda: "waiting" in server.asked)
            server.granting.set()
            process.stdin.write(b"\n")
            await until(lambda: "own" in server.asked and server.connections == 1)
            renewals = len(server.claimed["r"])
            # The child holds the pipe until it ends.
            _, errors = await finish(process)
            self.assertNotRegex(errors, "Traceback|the child renewed")
            self.assertEqual((len(server.claimed["r"]), server.claimed["w"], server.released), (renewals, [], []))
            self.assertEqual(server.asked, ["held", "waiting", "own"])
            self.assertEqual(len({claim for _, claim in server.claimed["a"]}), 3)


class Withdrawal(unittest.IsolatedAsyncioTestCase):
    async def test_an_interrupt_that_ends_the_program_withdraws_the_call(self):
        program = """
            import signal, threading, time
            signal.signal(signal.SIGINT, signal.default_int_handler)
            client = ticketing.blocking.Client(ADDRESSES)
            def stall(seconds):
                signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
                time.sleep(seconds)
                asyncio.get_running_loop().call_soon(time.sleep, seconds)
            def interrupt():
                seconds = float(os.read(0, 8))
                client._runner.submit(lambda: stall(seconds))
            threading.Thread(target=interrupt, daemon=True).start()
            client.elect("a", "me")
        """
        # A stalled thread learns of the interrupt and of the exit in one turn, and its next turn is late too.
        for stall in (b"0", b"0.5"):
            async with Server(level=4) as server:
                server.granting.clear()
                process = await start(program, server)
                await until(lambda: server.asked)
                process.stdin.write(stall)
                _, errors = await finish(process)
                self.assertIn("KeyboardInterrupt", errors)
                self.assertEqual(server.claimed["w"], server.claimed["a"])

    async def test_a_call_that_ends_with_its_event_loop_is_withdrawn_quietly(self):
        program = """
            client = ticketing.Client(ADDRESSES)
            async def main():
                call = asyncio.ensure_future(client.elect("a", "me"))
                await asyncio.get_running_loop().run_in_executor(None, sys.stdin.readline)
            asyncio.run(main())
        """
        async with Server(level=4) as server:
            server.granting.clear()
            process = await start(program, server)
            await until(lambda: server.asked)
            # The withdrawal gets no answer in time.
            with mock.patch.object(server, "_level_4") as request:
                process.stdin.write(b"\n")
                self.assertEqual(await finish(process), (0, ""))
                await until(lambda: request.called)
            self.assertEqual(request.call_args.args[1], "w")

    async def test_closing_withdraws_every_key_of_a_call_that_waits(self):
        async with Server(level=4) as server:
            client = ticketing.Client([server.address])
            with mock.patch.object(server.granting, "is_set", side_effect=[True, False]):
                call = asyncio.ensure_future(client.acquire_all(["a", "b"], wait=60, lease=30))
                await until(lambda: len(server.asked) == 2)
            await client.close()
            self.assertEqual(sorted(server.claimed["w"]), server.claimed["a"])
            with self.assertRaises(ticketing.Indeterminate):
                await call
