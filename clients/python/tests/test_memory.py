"""The clients in memory, and through them what all clients offer on top of acquire and release."""

import asyncio
import contextlib
import gc
import logging
import math
import os
import socket
import time
import unittest
import unittest.mock
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

import ticketing
import ticketing.blocking
from ticketing._call import holdings
from ticketing.testing import BlockingMemoryClient, MemoryClient

from .proxy import DelayingProxy
from .server import start_server, until
from .test_renewal import clock_at

RELEASED = ticketing.ReleaseOutcome.RELEASED


def warning_after(seconds: float) -> contextlib.AbstractContextManager:
    return unittest.mock.patch.object(holdings, "WARNING_AFTER", seconds)


class Cases:
    """They run against the table in memory and against a real server, which must behave alike."""

    async def test_a_held_lock_is_no_error_for_a_try(self):
        async with await self.client() as client:
            async with client.lock("a", wait=0) as first:
                self.assertIsNone(await client.try_acquire("a", lease=30))
            self.assertEqual((await client.try_acquire("a", lease=30)).token, first.token + 1)

    async def test_waiters_are_served_in_order_and_a_cancelled_one_is_skipped(self):
        async with await self.client() as client:
            holder = await client.acquire("a", lease=30)
            first, second, third = (asyncio.ensure_future(client.acquire("a", wait=60, lease=30)) for _ in range(3))
            await asyncio.sleep(0)
            first.cancel()
            await asyncio.wait([first])
            await client.holders("a")
            await holder.release()
            self.assertEqual((await second).token, holder.token + 1)
            await client.release("a", holder.token + 1)
            self.assertEqual((await third).token, holder.token + 2)
            self.assertIs(await second.result().release(), ticketing.ReleaseOutcome.NOT_CURRENT)

    async def test_the_decorator_holds_the_lock_that_the_arguments_name(self):
        async with await self.client() as client:

            @client.locked(lambda order: f"order-{order}")
            async def ship(order):
                return ticketing.current_ticket().key, await client.try_acquire(f"order-{order}", lease=30)

            self.assertEqual(await ship(7), ("order-7", None))
            self.assertEqual(await client.holders("order-7"), [])
            self.assertRaises(LookupError, ticketing.current_ticket)
            self.assertRaises(TypeError, client.locked("a"), print)

    async def test_readers_share_permits_are_counted_and_a_waiting_writer_is_not_overtaken(self):
        async with await self.client() as client:
            readers = [await client.acquire("a", shared=True, label=name, lease=30) for name in ("one", "two")]
            self.assertEqual(await client.holders("a"), [(readers[0].token, "one"), (readers[1].token, "two")])
            writer = asyncio.ensure_future(client.acquire("a", wait=None, retry=True, lease=30))
            await asyncio.sleep(0)
            self.assertIsNone(await client.try_acquire("a", shared=True, lease=30))
            for reader in readers:
                await reader.release()
            self.assertEqual((await writer).token, readers[0].token + 2)
            permits = [await client.try_acquire("b", permits=2, lease=30) for _ in range(3)]
            self.assertEqual([permit is not None for permit in permits], [True, True, False])

    async def test_the_next_candidate_leads_when_the_leader_resigns_or_is_deposed(self):
        async with await self.client() as client:
            leaders = client.watch_leader("e")
            self.assertIsNone(await leaders.__anext__())
            first = await client.elect("e", "first")
            second = asyncio.ensure_future(client.elect("e", "second"))
            self.assertEqual(await leaders.__anext__(), (first.token, "first"))
            await client.holders("e")
            await first.resign()
            with self.assertRaisesRegex(ticketing.LockLost, "refused"):
                async with await second:
                    leader = await leaders.__anext__() or await leaders.__anext__()
                    self.assertEqual(leader, (first.token + 1, "second"))
                    await self.force_release(client, "e")
                    await asyncio.Event().wait()
            self.assertIsNone(await client.leader("e"))

    async def test_bad_options_are_named(self):
        async with await self.client() as client:
            for options, words in (
                ({"wait": None}, "retry=True"),
                ({"max_hold": 5}, "needs renew"),
                ({"renew": True, "max_hold": 0}, "max_hold must"),
                ({"label": "a\nb"}, "a label"),
                ({"label": "é" * 65}, "a label"),
                ({"permits": 0}, "permits must"),
                ({"permits": 1025}, "permits must"),
                ({"permits": 2.5}, "permits is an int"),
                ({"permits": 2, "shared": True}, "exclude"),
                ({"renewal": True}, "'renewal'"),
            ):
                with self.assertRaisesRegex((ValueError, TypeError), words):
                    await client.acquire("a", **options)
            for keys in ([], "ab", [f"k{number}" for number in range(17)]):
                with self.assertRaisesRegex((ValueError, TypeError), "keys"):
                    await client.acquire_all(keys, lease=30)

    async def test_a_ticket_that_does_not_watch_learns_of_a_forced_release_only_when_it_asks(self):
        async with await self.client() as client:
            for options in ({"renew": False}, {"shared": True}):
                with self.assertLogs("ticketing", "WARNING") as log, self.assertRaises(ticketing.LockLost):
                    async with client.lock("a", lease=250, **options) as ticket:
                        await self.force_release(client, "a")
                        loss = ticket.loss
                self.assertEqual((loss, len(log.output)), (None, 1))

    async def test_a_lock_that_is_lost_early_is_held_until_its_release_which_reports_the_loss(self):
        async with await self.client() as client:
            ticket = await client.acquire("a", lease=250, renew=True, max_hold=0.01)
            self.assertIs(await ticket.lost(), ticketing.Loss.MAX_HOLD)
            self.assertEqual(await client.holders("a"), [(ticket.token, "")])
            self.assertIs(await ticket.release(), ticketing.ReleaseOutcome.NOT_CURRENT)
            self.assertEqual(await client.holders("a"), [])

    async def test_a_wait_for_a_key_of_this_client_is_named_in_any_task_and_logged_once(self):
        async with await self.client() as client, client.lock("a", lease=250):
            with self.assertRaisesRegex(ticketing.LockTimeout, "'a'; this client holds the key itself.*not reentrant"):
                await asyncio.ensure_future(client.acquire("a", wait=0, lease=30))
            with self.assertLogs("ticketing", "WARNING") as log, warning_after(1):
                calls = (client.acquire("a", wait=2, lease=30) for _ in range(3))
                errors = await asyncio.gather(*calls, return_exceptions=True)
            self.assertEqual(["this client holds" in str(each) for each in errors + log.output], [True] * 4)

    async def test_tasks_that_take_turns_are_not_logged_and_a_released_key_is_not_named(self):
        async def take_turns():
            for _ in range(50):
                async with client.lock("a", wait=60):
                    await asyncio.sleep(0)

        async with await self.client() as client:
            with self.assertNoWarning("itself"):
                await asyncio.gather(*(take_turns() for _ in range(4)))
            self.assertLessEqual(len(client._binding.holdings._held[b"a"]), holdings.SWEEP_MIN + 1)
            await client.acquire_sticky("a", "me", 60)
            with self.assertRaisesRegex(ticketing.LockTimeout, "^timed out waiting for the lock 'a'$"):
                await client.acquire("a", wait=0, lease=30)

    async def test_a_nested_read_lock_behind_a_writer_is_named(self):
        async with await self.client() as client, client.lock("a", lease=250, shared=True):
            # An inner lock that has ended must not hide the outer one.
            await (await client.acquire("a", shared=True, lease=30)).release()
            writer = asyncio.ensure_future(client.acquire("a", wait=None, retry=True, lease=30))
            await self.settle(client)
            with self.assertRaisesRegex(ticketing.LockTimeout, "holds the key itself.*behind any writer"):
                await client.acquire("a", wait=0, shared=True, lease=30)
            with self.assertLogs("ticketing", "WARNING") as log, self.assertRaises(ticketing.Error), warning_after(1):
                await client.acquire("a", wait=2, shared=True, lease=30)
            self.assertRegex(log.output[0], "'a', which this client holds itself.*behind any writer")
            writer.cancel()

    async def test_a_caller_that_holds_the_key_is_named_in_every_kind_of_timeout(self):
        permit = {"lease": 250, "permits": 2}
        async with await self.client() as client, client.lock("a", **permit), client.lock("a", **permit):
            with self.assertRaisesRegex(ticketing.LockTimeout, "holds the key itself.*further permit"):
                await client.acquire("a", wait=0, **permit)
            with self.assertRaisesRegex(ticketing.LockTimeout, "holds the key itself"):
                await client.acquire_sticky("a", "me", 60, wait=0)

    async def test_a_ticket_that_is_collected_without_a_release_is_logged(self):
        async with await self.client() as client:
            with self.assertLogs("ticketing", "WARNING") as log:
                await (await client.acquire("released", lease=30)).release()
                await client.acquire("dropped", lease=30)
                await until(lambda: gc.collect() >= 0 and log.output)
            self.assertRegex("".join(log.output), "^WARNING:ticketing:lost 'dropped'.*garbage collected[^:]*$")

    async def test_busy_has_a_cause_and_a_retry_outlasts_it(self):
        async with await self.client(MAX_WAITERS="1") as client:
            end = await self.make_busy(client, "a")
            with self.assertRaises(ticketing.Busy) as caught:
                await client.acquire("a", wait=60, lease=30)
            self.assertEqual((caught.exception.cause, caught.exception.is_definitive), ("limit", True))
            retrying = asyncio.ensure_future(client.acquire("a", wait=60, retry=True, lease=30))
            await end()
            await retrying

    async def test_an_unknown_outcome_is_not_definitive(self):
        async with await self.client() as client:
            with self.assertRaises(ticketing.Indeterminate) as caught:
                await self.acquire_without_an_answer(client, "a")
            self.assertFalse(caught.exception.is_definitive)

    async def test_a_key_that_reaches_its_maximum_hold_in_the_wait_for_the_next_is_given_back_and_retaken(self):
        options = {"lease": 250, "renew": True, "max_hold": 0.5}
        async with await self.client() as client:
            blocker = await client.acquire("b", lease=250)
            with self.assertRaises(ticketing.LockTimeout):
                await client.acquire_all(["A", "b"], wait=1, **options)
            call = asyncio.ensure_future(client.acquire_all(["a", "b"], wait=60, **options))
            await self.settle(client)
            async with client.lock("a", wait=60) as between:
                await blocker.release()
            self.assertGreater((await call).tokens["a"], between.token)

    async def test_a_sticky_lock_is_repeated_renewed_and_released_by_its_name(self):
        async with await self.client() as client:
            token, remaining, _ = await client.acquire_sticky("a", "me", 7200, label="first")
            self.assertTrue(7000 < remaining <= 7200, remaining)
            self.assertEqual((await client.acquire_sticky("a", "me", 60, wait=0)).token, token)
            self.assertGreater((await client.renew_sticky("a", "me")).remaining, 7000)
            self.assertEqual(await client.renew_sticky("a", "me", math.inf), (token, None, 0))
            self.assertEqual(await client.holders("a"), [(token, "first")])
            self.assertEqual(await client.acquire_sticky("a", "me", 60, label=""), (token, None, 0))
            self.assertEqual(await client.holders("a"), [(token, "")])
            with self.assertRaises(ticketing.LockTimeout):
                await client.acquire_sticky("a", "other", 60, wait=0)
            for arguments in (("other",), ("me", token + 1)):
                self.assertIs(await client.release_sticky("a", *arguments), ticketing.ReleaseOutcome.NOT_CURRENT)
            self.assertIs(await client.release_sticky("a", "me", token), RELEASED)
            with self.assertRaises(ticketing.LockLost):
                await client.renew_sticky("a", "me")

    async def test_a_sticky_acquire_that_is_stricter_than_the_names_grant_changes_nothing(self):
        modes = [{"shared": True}, {"permits": 3}, {"permits": 2}, {}]
        async with await self.client() as client:
            for held, mode in enumerate(modes):
                key = f"k{held}"
                token = (await client.acquire_sticky(key, "me", 600, label="first", **mode)).token
                for looser in modes[: held + 1]:
                    self.assertEqual((await client.acquire_sticky(key, "me", 600, **looser)).token, token)
                for stricter in modes[held + 1 :]:
                    with self.assertRaisesRegex(ticketing.Forbidden, f"'me' already holds '{key}' in a less strict"):
                        await client.acquire_sticky(key, "me", 7200, wait=None, label="second", **stricter)
                self.assertEqual(await client.holders(key), [(token, "first")])
                self.assertLessEqual((await client.renew_sticky(key, "me")).remaining, 600)

    async def test_a_queued_sticky_acquire_is_refused_if_its_name_gets_a_less_strict_grant(self):
        async with await self.client() as client:
            # The second call is still queued when the first converts, or has a short grant of its own by then.
            for key, mode in (("a", {}), ("b", {"permits": 2})):
                blocker = await client.acquire(key, lease=30)
                reader = asyncio.ensure_future(client.acquire_sticky(key, "me", 600, wait=60, shared=True))
                await self.settle(client)
                stricter = asyncio.ensure_future(client.acquire_sticky(key, "me", 600, wait=60, **mode))
                await self.settle(client)
                await blocker.release()
                with self.assertRaisesRegex(ticketing.Forbidden, "less strict"):
                    await stricter
                self.assertEqual(await client.holders(key), [((await reader).token, "")])

    async def test_racing_acquires_of_one_name_take_one_permit(self):
        async with await self.client() as client:
            for key, permits in (("a", 2), ("b", 1)):
                blocker = await client.acquire(key, lease=30)
                calls = (client.acquire_sticky(key, "me", 600, wait=60, permits=permits) for _ in range(2))
                racing = asyncio.gather(*calls)
                await self.settle(client)
                await blocker.release()
                first, second = await racing
                self.assertEqual((second.token, await client.holders(key)), (first.token, [(first.token, "")]))

    async def test_a_sticky_acquire_that_is_cancelled_in_the_queue_leaves_nothing_held(self):
        async with await self.client() as client:
            blocker = await client.acquire("a", lease=30)
            call = asyncio.ensure_future(client.acquire_sticky("a", "me", math.inf, wait=None))
            await self.settle(client)
            call.cancel()
            await asyncio.wait([call])
            await self.settle(client)
            await blocker.release()
            self.assertEqual((await client.acquire("a", wait=0, lease=30)).token, blocker.token + 1)

    async def test_one_caller_runs_a_job_for_each_id_and_the_others_get_its_label(self):
        async with await self.client() as client:

            @client.once("job", id=lambda release: release, remember=3600, label="é" * 64, on_skip=lambda label: label)
            async def deploy(release):
                await self.settle(client)
                return ticketing.current_ticket().key

            with self.assertNoWarning("lost"):
                results = await asyncio.gather(*map(deploy, ["v1", "v1", "v2", "v1"]))
            self.assertEqual(sorted(results), 2 * ["job"] + 2 * ["é" * 62 + " ok"])
            self.assertEqual(await client.holders("job"), [])
            await client.release_sticky("job@v1", "once")
            self.assertEqual(await deploy("v1"), "job")

    async def test_a_period_is_an_id(self):
        async with await self.client() as client:
            job = client.once("job", per=3600)(succeed)
            for now, result in ((7200, "done"), (10_794.9, None), (10_799.9, "done"), (10_800, None)):
                with unittest.mock.patch("time.time", return_value=now):
                    self.assertEqual(await job(), result)
            self.assertEqual((await client.leader("job@2")).label, f"{socket.gethostname()}:{os.getpid()} ok")
            self.assertTrue(7000 < (await client.renew_sticky("job@3", "once")).remaining <= 7200)

    async def test_a_permit_has_the_lowest_free_slot_and_keeps_it(self):
        async with await self.client() as client:
            first, second = [await client.acquire("a", permits=3, lease=30) for _ in range(2)]
            grants = [first, second, await client.acquire_sticky("a", "me", 60, permits=3)]
            await first.release()
            grants += [await client.acquire_sticky("a", "me", 60, permits=3), await client.renew_sticky("a", "me")]
            grants += [await client.acquire("a", permits=3, lease=30), await client.acquire("b", lease=30)]
            grants += [await client.acquire_sticky("c", "me", 60)]
            self.assertEqual([grant.slot for grant in grants], [0, 1, 2, 2, 2, 0, 0, 0])
            await second.release()
            self.assertEqual((await client.acquire_all(["a", "d"], permits=3, lease=30)).slots, {"a": 1, "d": 0})

    async def test_a_run_knows_its_id_attempt_last_success_and_due_time(self):
        async def work(fails):
            runs.append(ticketing.current_ticket().run)
            if fails:
                raise KeyError

        def run(name, attempt, last_success, due):
            return [ticketing.Run(name, attempt, last_success, due and datetime.fromtimestamp(due, timezone.utc))]

        minutely, (one, two) = {"schedule": "* * * * *", "tz": "Asia/Tokyo"}, ("1970-01-01T01:00Z", "1970-01-01T01:01Z")
        async with await self.client() as client:
            for now, options, fails, expected in (
                (3644, minutely, True, run(one, 1, None, 3660)),
                (3644, minutely, False, run(one, 2, None, 3660)),
                (3600, minutely, False, []),
                (3659.9, {**minutely, "grace": 0, "wait": 0}, True, run(two, 1, one, 3720)),
                (7200, {**minutely, "at": 3660, "remember": 300}, False, run(two, 2, one, 7260)),
                (7200, {"per": 100, "at": 7100, "remember": 300}, False, run("71", 1, two, 7400)),
                (7200, {"id": "x", "remember": 60}, True, run("x", 1, "71", None)),
            ):
                runs = []
                with unittest.mock.patch("time.time", return_value=now), contextlib.suppress(KeyError):
                    await client.once(lambda _: "job", retry_failed=True, **options)(work)(fails)
                self.assertEqual(runs, expected)
            self.assertTrue(200 < (await client.renew_sticky(f"job@{one}", "once")).remaining <= 300)

    async def test_a_schedule_is_five_fields_or_a_macro(self):
        async with await self.client() as client:
            for schedule in (" @DAILY ", " 0  0\t* *\u00a0* "):
                await client.once("job", schedule=schedule, tz="UTC", at=0, remember=3600)(succeed)()
            for schedule in ("0 0 0 * * *", "0 0 * *", "@reboot", "@daily @daily", " "):
                with self.assertRaisesRegex(ValueError, "five fields"):
                    await client.once("job", schedule=schedule, tz="UTC", at=0, remember=3600)(succeed)()

    async def test_a_waiter_takes_over_from_a_lost_or_cancelled_runner_unless_at_most_once(self):
        async with await self.client() as client:
            for key, at_most_once, result in (("a", False, "done"), ("b", True, "me started")):
                for run, error in (("lost", ticketing.LockLost), ("cancelled", asyncio.CancelledError)):
                    options = {"remember": 3600, "label": "me", "at_most_once": at_most_once, "on_skip": str}
                    once = client.once(key, id=lambda *_, run=run: run, **options)
                    started = asyncio.Event()

                    async def hang(started):
                        started.set()
                        await asyncio.Event().wait()

                    runner = asyncio.ensure_future(once(hang)(started))
                    await started.wait()
                    waiter = asyncio.ensure_future(once(succeed)())
                    await self.settle(client)
                    await self.force_release(client, key) if run == "lost" else runner.cancel()
                    with self.assertRaises(error):
                        await runner
                    self.assertEqual(await waiter, result)

    async def test_a_failed_run_is_recorded_unless_it_is_to_be_retried(self):
        async def fail():
            raise KeyError

        async with await self.client() as client:
            for run, options, result in (
                ("1", {}, "me failed"),
                ("2", {"at_most_once": True}, "me failed"),
                ("3", {"retry_failed": True}, "done"),
            ):
                once = client.once("job", id=run, remember=3600, label="me", on_skip=str, **options)
                with self.assertRaises(KeyError):
                    await once(fail)()
                self.assertEqual(await once(succeed)(), result)

    async def test_work_that_cannot_be_recorded_is_reported_and_frees_the_job(self):
        async def squat():
            await client.acquire_sticky("job@1", "squatter", 60)

        async with await self.client() as client:
            with self.assertRaisesRegex(ticketing.NotRecorded, "done but not recorded.*limit"):
                await client.once("job", id="1", remember=60)(squat)()
            self.assertEqual(await client.holders("job"), [])

    async def test_bad_names_ids_and_durations_are_named(self):
        async with await self.client() as client:
            for options, words in (
                ({"id": "é" * 62 + "x"}, "at most 128 bytes"),
                ({"id": "a@b"}, "an id"),
                ({"id": ""}, "an id"),
                ({"id": lambda: 7}, "an id is a str"),
                ({}, "either per or id"),
                ({"per": 1, "id": "1"}, "either per or id"),
                ({"per": 1, "schedule": "@daily", "tz": "UTC"}, "either per or id"),
                ({"schedule": "@daily"}, "schedule and tz"),
                ({"per": 1, "tz": "UTC"}, "schedule and tz"),
                ({"schedule": "@daily\n+at 0", "tz": "UTC"}, "no newline"),
                ({"schedule": "@daily", "tz": "x" * 481}, "480 bytes"),
                ({"schedule": "@daily", "tz": "UTC", "at": 1.8e12}, "at must"),
                ({"id": "1", "grace": 1}, "grace needs"),
                ({"per": 1, "grace": -1}, "grace must"),
                ({"per": 1.5}, "per must"),
                ({"per": 366 * 86_400 + 1}, "per must.*366 days"),
                ({"per": 1, "remember": math.inf}, "remember must"),
                ({"per": 1, "at_most_once": True, "retry_failed": True}, "exclude"),
                ({"per": 1, "at": datetime.fromisoformat("2027-01-01")}, "at needs a time zone"),
                ({"per": 1, "at": "2027-01-01"}, "at is a datetime"),
                ({"per": 1, "at": math.nan}, "at must"),
                ({"per": 1, "work_budget": -1}, "work_budget must"),
                ({"per": 1, "work_budget": 31}, "work budget"),
                ({"per": 1, "max_hold": 0}, "max_hold must"),
                ({"every": 1}, "'every'"),
            ):
                with self.assertRaisesRegex((ValueError, TypeError), words):
                    await client.once("job", **{"remember": 60, **options})(succeed)()
            self.assertEqual(await client.once("job", id="é" * 62, remember=3600)(succeed)(), "done")
            self.assertEqual(await client.once("yearly", per=366 * 86_400, at=0, remember=60)(succeed)(), "done")
            for holder, lease in (("", 1), ("a b", 1), ("é" * 33, 1), ("me", 0), ("me", None), ("me", 367 * 86_400)):
                with self.assertRaisesRegex(ValueError, "lease" if holder == "me" else "a holder"):
                    await client.acquire_sticky("a", holder, lease)
            with self.assertRaisesRegex(ValueError, "token 0"):
                await client.release_sticky("a", "me", 0)

    async def settle(self, client):
        """Lets the calls that have started reach the queue."""
        for _ in range(4):
            await asyncio.sleep(0)
            await client.holders("other")

    @contextlib.contextmanager
    def assertNoWarning(self, word):
        with self.assertLogs("ticketing", "WARNING") as log:
            logging.getLogger("ticketing").warning("the log is not empty")
            yield
        self.assertEqual([line for line in log.output if word in line], [])


async def succeed():
    return "done"


@unittest.skipUnless("SERVER_BINARY" in os.environ, "clients/test names the server")
class AtAServer(Cases, unittest.IsolatedAsyncioTestCase):
    async def client(self, **settings):
        self.server, port = start_server(**settings)
        self.addAsyncCleanup(self.kill)
        self.port = port
        client = ticketing.Client([f"127.0.0.1:{port}"], auth_token="secret")
        await client.wait_ready(60)
        return client

    async def test_a_schedule_is_checked_by_the_server(self):
        async with await self.client() as client:
            for schedule, tz, words in (("daily", "UTC", "five fields"), ("@daily", "Mars/Gale", "tz")):
                with self.assertRaisesRegex(ValueError, words):
                    await client.once("job", schedule=schedule, tz=tz)(succeed)()

    async def test_an_early_call_sleeps_until_its_tick(self):
        async with await self.client() as client:
            started = time.monotonic()
            with unittest.mock.patch("time.time", return_value=86_399.5):
                self.assertEqual(await client.once("job", schedule="@daily", tz="UTC", wait=0)(succeed)(), "done")
            self.assertGreater(time.monotonic() - started, 0.49)

    async def test_an_older_run_keeps_the_last_success_and_a_warning_is_logged_once(self):
        async def last_success():
            return ticketing.current_ticket().run.last_success

        period, minutely = {"per": 60}, {"schedule": "* * * * *", "tz": "UTC"}
        # The last two are far in the future.
        calls = (period, 120), (period, 60), (minutely, 240), (minutely, 180), (period, 1.8e11), (period, 1.8e11)
        async with await self.client() as client:
            with self.assertLogs("ticketing", "WARNING") as log:
                seen = [await client.once("job", at=at, remember=300, **each)(last_success)() for each, at in calls]
        self.assertEqual(seen, [None, "2", "2", "1970-01-01T00:04Z", "1970-01-01T00:04Z", None])
        [warning] = [line for line in log.output if "what was meant" in line]
        self.assertRegex(warning, "'job@3000000000'.*this run's tick")

    async def test_a_server_that_forgets_is_warned_of_once(self):
        async with await self.client() as client:
            with self.assertLogs("ticketing", "WARNING") as log:
                await client.acquire_sticky("a", "me", 60)
                await client.once("job", id="1", remember=3600)(succeed)()
            self.assertEqual(["one-node cluster" in line for line in log.output], [True])

    async def test_a_release_that_arrives_after_a_new_acquire_does_not_end_the_new_grant(self):
        async with await self.client() as client, DelayingProxy(self.port) as proxy:
            await client.acquire_sticky("a", "me", 600)
            async with ticketing.Client([proxy.address], auth_token="secret") as delayed:
                abandoned = asyncio.ensure_future(delayed.release_sticky("a", "me"))
                await until(lambda: proxy.held)
                abandoned.cancel()
                self.assertIs(await client.release_sticky("a", "me"), RELEASED)
                token = (await client.acquire_sticky("a", "me", 600)).token
                await proxy.deliver()
            self.assertEqual(await client.holders("a"), [(token, "")])

    async def kill(self):
        self.server.kill()
        self.server.wait()

    async def force_release(self, client, key):
        for holder in await client.holders(key):
            await client.release(key, holder.token)

    async def make_busy(self, client, key):
        holder = await client.acquire(key, lease=30)
        waiter = asyncio.ensure_future(client.acquire(key, wait=60, lease=30))
        await client.holders(key)

        async def end():
            await holder.release()
            await (await waiter).release()

        return end

    async def acquire_without_an_answer(self, client, key):
        async with client.lock(key):
            call = asyncio.ensure_future(client.acquire(key, wait=60, lease=30))
            await client.holders(key)
            await self.kill()
            await call


class InMemory(Cases, unittest.IsolatedAsyncioTestCase):
    async def client(self, **_):
        return MemoryClient()

    async def force_release(self, client, key):
        client.force_release(key)

    async def make_busy(self, client, key):
        for _ in range(2):
            client.fail_next("busy")
        return lambda: asyncio.sleep(0)

    async def acquire_without_an_answer(self, client, key):
        client.fail_next("indeterminate")
        await client.acquire(key, lease=30)

    async def test_a_nested_wait_without_a_limit_outlasts_the_lease(self):
        async with MemoryClient() as client:
            with clock_at(0.0):
                async with client.lock("a", lease=1, renew=True):
                    inner = asyncio.ensure_future(client.acquire("a", wait=None, retry=True, lease=30))
                    await asyncio.wait([inner], timeout=1.5)
                self.assertIs(await (await inner).release(), RELEASED)

    async def test_a_conversion_is_refused_if_the_name_has_got_a_less_strict_grant(self):
        async with MemoryClient() as client:
            stick, first = client._table.stick, client._table._token + 1

            async def convert_late(command, deadline):
                if command.token == first:
                    await client.acquire_sticky("a", "me", 600, shared=True)
                return await stick(command, deadline)

            client._table.stick = convert_late
            with self.assertRaisesRegex(ticketing.Forbidden, "less strict"):
                await client.acquire_sticky("a", "me", 600, permits=2)
            self.assertEqual(await client.holders("a"), [(first + 1, "")])

    async def test_the_lost_signal_says_why_and_a_loss_is_final(self):
        async with MemoryClient() as client:
            for end, loss in ((client.expire, ticketing.Loss.EXPIRED), (client.force_release, ticketing.Loss.REFUSED)):
                ticket = await client.acquire("a", renew=True)
                await ticket.renew()
                self.assertIsNone(ticket.loss)
                asyncio.get_running_loop().call_soon(end, "a")
                self.assertIs(await ticket.lost(), loss)
                with self.assertRaisesRegex(ticketing.LockLost, loss.value):
                    await ticket.renew()
            ticket = await client.acquire("a", lease=30)
            self.assertEqual(await asyncio.gather(ticket.lost(), ticket.release()), [None, RELEASED])

    async def test_several_keys_are_acquired_in_order_and_lost_together(self):
        async with MemoryClient() as client:
            with self.assertRaises(ticketing.LockLost):
                async with client.lock_all(["é", "z", "é"]) as tickets:
                    self.assertEqual(tickets.tokens, {"z": tickets.tokens["z"], "é": tickets.tokens["z"] + 1})
                    client.expire("é")
                    await asyncio.Event().wait()
            self.assertEqual(await client.holders("z"), [])

    async def test_a_call_for_several_keys_that_fails_holds_none(self):
        async with MemoryClient() as client:
            await client.acquire("b", lease=30)
            with self.assertRaises(ticketing.LockTimeout):
                await client.acquire_all(["a", "b"], wait=0, lease=30)
            for is_cancelled, error in ((True, asyncio.CancelledError), (False, ticketing.LockLost)):
                self.assertEqual(await client.holders("a"), [])
                call = asyncio.ensure_future(client.acquire_all(["a", "b"], wait=60, lease=30))
                await asyncio.sleep(0)
                self.assertTrue(call.cancel() if is_cancelled else client.expire("a"))
                with self.assertRaises(error):
                    await call


class Blocking(unittest.TestCase):
    def test_a_held_lock_is_no_error_for_a_try(self):
        with BlockingMemoryClient() as client, client.lock("a", wait=0):
            self.assertIsNone(client.try_acquire("a", lease=30))

    def test_tokens_start_at_the_clock_and_grow_from_one_client_to_the_next(self):
        def tokens():
            with BlockingMemoryClient() as client:
                return [client.acquire("a", lease=30, shared=True).token for _ in range(3)]

        before = time.time_ns() // 1000
        seen = tokens() + tokens()
        self.assertTrue(before < seen[0] <= time.time_ns() // 1000, seen)
        with unittest.mock.patch("time.time_ns", return_value=0):
            seen += tokens()
        self.assertEqual(seen, sorted(set(seen)))

    def test_an_expired_lease_is_a_lost_lock(self):
        with BlockingMemoryClient() as client:

            @client.locked("a")
            def work():
                client.expire("a")
                self.assertIs(ticketing.blocking.current_ticket().wait_lost(60), ticketing.Loss.EXPIRED)

            self.assertRaises(ticketing.LockLost, work)
            self.assertRaises(TypeError, client.locked("a"), asyncio.sleep)

    def test_a_wait_for_a_key_of_this_client_is_named_in_any_thread(self):
        with BlockingMemoryClient() as client, client.lock("a"), ThreadPoolExecutor() as pool:
            self.assertRaisesRegex(ticketing.LockTimeout, "itself", client.acquire, "a", wait=0, lease=30)
            self.assertIn("itself", str(pool.submit(client.acquire, "a", wait=0, lease=30).exception()))

    def test_an_election_is_observed_and_its_loss_is_reported(self):
        with BlockingMemoryClient() as client:
            leaders = client.watch_leader("e")
            with self.assertRaisesRegex(ticketing.LockLost, "refused"), client.elect("e", "me") as leadership:
                self.assertEqual((next(leaders), leadership.wait_lost(0)), ((leadership.token, "me"), None))
                client.force_release("e")
                self.assertIs(leadership.wait_lost(), ticketing.Loss.REFUSED)
            self.assertIsNone(next(leaders))
        self.assertRaises(ticketing.Closed, next, leaders)

    def test_several_keys_are_released_together(self):
        with BlockingMemoryClient() as client:
            with client.lock_all(iter("ba"), label="both") as tickets:
                tickets.renew()
                last = tickets.tokens["b"]
                self.assertEqual((tickets.tokens, client.holders("b")), ({"a": last - 1, "b": last}, [(last, "both")]))
            self.assertIs(client.acquire_all(["a", "b"], wait=0, lease=30).release(), RELEASED)

    def test_a_ticket_has_its_slot_and_its_run(self):
        with BlockingMemoryClient() as client:
            ticket = client.once("job", id="1", remember=3600)(ticketing.blocking.current_ticket)()
            self.assertEqual((ticket.slot, ticket.run), (0, ticketing.Run("1", attempt=1)))

    def test_a_sticky_lock_is_held_by_its_name(self):
        with BlockingMemoryClient() as client:
            grant = client.acquire_sticky("a", "me", math.inf, label="why", permits=2)
            self.assertEqual((client.renew_sticky("a", "me"), client.holders("a")), (grant, [(grant.token, "why")]))
            self.assertIs(client.release_sticky("a", "me", grant.token), RELEASED)
