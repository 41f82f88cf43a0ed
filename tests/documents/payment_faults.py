"""Takes four replicas of a payment service through deploys, crashes and an outage, and then checks its books.

The service runs unchanged, with a night every minute. Each night gets a fault in the middle of its job:

| night | fault | what must follow |
|---|---|---|
| the first | KILL for the runner and the leader | a standby takes over |
| the same | TERM for the new runner | it finishes, and nobody repeats it |
| the next | TERM for a standby | it exits at once |
| the same | two of three nodes are down | nobody leads; later the night is completed, and the leader stands again |

In between, the nodes' leader is killed, and replicas get TERM at random moments. Callers pay all the time.

The job is held in its middle by a lock on one account's row, so no fault depends on the machine's speed.
A replica that starts after a tick is no standby for that night. So each night spares one replica, which takes over if a
slow machine costs the runner its lock. A record of a job that runs every minute lasts five minutes, so no call may wait
longer than that.

The trial takes minutes, so only the full gate runs it. SEED chooses the moments of the faults.
"""

import contextlib
import itertools
import json
import os
import random
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from harness import (
    BINARY,
    PATIENT_TIMERS,
    Cluster,
    FolderTest,
    await_that,
    listens,
    run,
)
from payment_replicas import Replica, create_database, go_service, python_service

# The job takes the accounts in order, so it has accounts left to lock after the one at which it is held.
BUSY_ACCOUNTS, HELD_ACCOUNT = ["ann", "bob", "yan", "zoe"], "max"
ACCOUNTS = [*BUSY_ACCOUNTS, HELD_ACCOUNT]
OPENING_BALANCE = 1_000_000
CALLERS = 3
RUN_ID = "%Y-%m-%dT%H:%MZ"
SEED = int(os.environ.get("SEED", "1"))

# Lines of each replica's log that are shown after a failure.
LAST_LINES = 30


def tick_of(night: str) -> int:
    return int(datetime.strptime(night, RUN_ID).replace(tzinfo=UTC).timestamp())


def nights_between(first: str, last: float) -> list[str]:
    return [datetime.fromtimestamp(tick, UTC).strftime(RUN_ID) for tick in range(tick_of(first), int(last) + 1, 60)]


@dataclass
class Payment:
    id: str
    source: str
    target: str | None
    amount: int
    # The status of each attempt, or None if it got no reply.
    statuses: list[int | None] = field(default_factory=list)

    def path(self) -> str:
        query = {"id": self.id, "from": self.source, "amount": self.amount}
        return "/pay?" + urlencode(query | ({"to": self.target} if self.target else {}))


class Trial:
    """`db` and `holder` are connections to the service's database. The first commits each statement."""

    def __init__(self, name: str, command: list[str], environment: dict[str, str], folder: Path, cluster: Cluster, seed: int):
        import psycopg

        self.cluster, self.seed, self.random = cluster, seed, random.Random(seed)
        environment = environment | {"TICKETING_ADDRS": ",".join(cluster.addresses), "FEE_SCHEDULE": "* * * * *"}
        self.replicas = [Replica(f"{name}-{number}", command, environment, folder) for number in range(4)]
        address = {"host": environment["PGHOST"], "user": environment["PGUSER"], "dbname": environment["PGDATABASE"]}
        self.db, self.holder = psycopg.connect(**address, autocommit=True), psycopg.connect(**address)
        self.operator = {"TICKETING_ADMIN_ADDRS": ",".join(f"127.0.0.1:{port}" for port in cluster.admin_ports)}
        self.payments: list[Payment] = []
        self.recorded: set[str] = set()
        # How often each night had begun when its runner got TERM.
        self.begun_at_term: dict[str, int] = {}
        self.terms = 0

    def close(self) -> None:
        for replica in self.replicas:
            replica.kill()
        self.db.close()
        self.holder.close()

    def run(self) -> str:
        """Returns a summary, or raises."""
        self.db.execute("DELETE FROM accounts")
        self.db.execute("INSERT INTO accounts SELECT unnest(%s::text[]), %s", [ACCOUNTS, OPENING_BALANCE])
        self.hold_the_job()
        started = time.time()
        for replica in self.replicas:
            replica.start()
        with self.callers():
            self.kill_the_leading_node()
            self.crash_during_the_job()
            self.deploy_during_the_job()
            first = min(night for replica in self.replicas for night in replica.nights_begun())
            assert tick_of(first) > started, f"{first} was run at a start"
            self.catch_up(first)
            if not self.begun_at_term:
                self.hold_the_job()
                self.await_night_with_standbys()
                self.deploy_during_the_job()
                self.catch_up(first)

            self.hold_the_job()
            self.replace_a_standby()
            former_leader = self.outage_during_the_job()
            self.catch_up(first)
        self.await_leader()
        for replica in self.replicas:
            if replica is not former_leader:
                replica.stop()
        await_that("the leader from before the outage leads again", former_leader.leads)
        await_that("all receipts are sent", lambda: not self.column("SELECT id FROM payments WHERE NOT receipt_sent"))
        former_leader.stop()
        return self.check_books()

    def column(self, query: str, *values: object) -> list[Any]:
        return [value for (value,) in self.db.execute(query, values)]

    def hold_the_job(self) -> None:
        self.holder.execute("SELECT FROM accounts WHERE name = %s FOR UPDATE", [HELD_ACCOUNT])

    def runner(self) -> Replica | None:
        """Returns the replica whose job is held."""
        query = "SELECT application_name FROM pg_stat_activity WHERE %s = ANY(pg_blocking_pids(pid))"
        names = self.column(query, self.holder.info.backend_pid)
        return next((replica for replica in self.replicas if replica.name in names), None)

    def await_night_with_standbys(self) -> Replica:
        """Returns the runner of a held night. Lets a night pass whose tick came before all replicas had started."""
        while True:
            runner = await_that("a scheduler starts the job", self.runner, pause=0.2)
            night = runner.nights_begun()[-1]
            if all(replica.ready < tick_of(night) for replica in self.replicas):
                return runner
            self.holder.rollback()
            await_that(f"{night} is recorded as ok", lambda night=night: self.is_recorded(night), pause=1)
            self.hold_the_job()

    def leaders(self) -> list[Replica]:
        return [replica for replica in self.replicas if replica.leads()]

    def await_leader(self) -> Replica:
        return await_that("exactly one replica leads", lambda: len(found := self.leaders()) == 1 and found[0], pause=0.2)

    def times_begun(self, night: str) -> int:
        return sum(replica.nights_begun().count(night) for replica in self.replicas)

    def pause(self, seconds: float) -> None:
        """Lets the seed choose the moment of the next fault."""
        time.sleep(self.random.uniform(0, seconds))

    def terminate(self, replica: Replica) -> None:
        self.terms += 1
        replica.process.terminate()

    def replace_a_standby(self) -> None:
        runner = self.await_night_with_standbys()
        standby = self.random.choice([replica for replica in self.replicas if replica is not runner])
        self.pause(1)
        self.terminate(standby)
        standby.await_clean_exit()
        standby.start()

    def deploy_during_the_job(self) -> None:
        runner = await_that("a job is held", self.runner, pause=0.2)
        night = runner.nights_begun()[-1]
        times_begun = self.times_begun(night)
        self.terminate(runner)
        await_that("the runner has begun its shutdown", lambda: not listens(runner.port))
        self.pause(1)
        has_waited = not runner.has_ended()
        self.holder.rollback()
        runner.await_clean_exit()
        # An overloaded machine can stall the cluster for longer than a lease. The run is then rightly repeated.
        if not runner.has_lost_a_lock_of_its_job(HELD_ACCOUNT):
            assert has_waited, f"{runner.name} did not wait for its job"
            self.begun_at_term[night] = times_begun
        runner.start()

    def restart_until_a_job_is_held(self, replicas: list[Replica]) -> None:
        """The runner may just have got TERM. Stops at the next tick, or a late night could lose all its callers."""
        tick = time.time() // 60 * 60 + 60
        while not self.runner() and time.time() < tick:
            replica = self.random.choice(replicas)
            self.terminate(replica)
            await_that(f"{replica.name} exits after TERM", lambda it=replica: it.has_ended() or self.runner() is it)
            if replica.has_ended():
                replica.await_clean_exit()
                replica.start()
            self.pause(3)

    def kill_the_leading_node(self) -> None:
        node = self.cluster.leader()
        self.pause(1)
        self.cluster.kill(node)
        self.cluster.leader()
        self.cluster.start(node)

    def crash_during_the_job(self) -> None:
        runner = self.await_night_with_standbys()
        leader = self.await_leader()
        killed = [replica for replica in self.replicas if replica in (runner, leader)]
        for replica in killed:
            replica.kill()
        # PostgreSQL does not notice that a client is gone while its statement waits.
        self.db.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = %s", [runner.name])
        await_that("the killed runner's statement has ended", lambda: self.runner() is not runner)
        for replica in killed:
            replica.start()
        # The others are spared, because they are the standbys.
        self.restart_until_a_job_is_held(killed)

    def outage_during_the_job(self) -> Replica:
        """Returns the replica that led before."""
        leader, nodes = self.await_leader(), self.random.sample(self.cluster.indexes, 2)
        self.cluster.kill(*nodes)
        self.holder.rollback()
        await_that("no replica leads without a cluster", lambda: not self.leaders(), pause=0.2)
        self.pause(8)
        self.cluster.start(*nodes)
        self.cluster.leader()
        return leader

    def is_recorded(self, night: str) -> bool:
        """A record is a sticky lock, whose label ends with the outcome."""
        shown = run(BINARY, "inspect", "--json", f"fees@{night}", env=self.operator).stdout
        return json.loads(shown or "{}").get("label", "").endswith(" ok")

    def catch_up(self, first: str) -> None:
        """Waits until every night so far has succeeded, including those that come meanwhile."""
        while missing := [night for night in nights_between(first, time.time()) if night not in self.recorded]:
            await_that(f"{missing[0]} is recorded as ok", lambda: self.is_recorded(missing[0]), pause=1)
            self.recorded.add(missing[0])

    @contextlib.contextmanager
    def callers(self) -> Iterator[None]:
        stopping = threading.Event()
        with ThreadPoolExecutor(CALLERS) as pool:
            calls = [pool.submit(self.call, number, stopping) for number in range(CALLERS)]
            try:
                yield
            finally:
                stopping.set()
        for call in calls:
            call.result()

    def call(self, caller: int, stopping: threading.Event) -> None:
        """Pays, and retries with the same id. Some payments are sent again after a success, and some are given up."""
        chance = random.Random(f"{self.seed} {caller}")
        for number in itertools.count():
            source, target = chance.sample(BUSY_ACCOUNTS, 2)
            amount = chance.randint(1, 99) if chance.random() < 0.9 else OPENING_BALANCE * len(ACCOUNTS)
            payment = Payment(f"order-{caller}-{number}", source, chance.choice([target, target, None]), amount)
            self.payments.append(payment)
            while True:
                if stopping.wait(chance.uniform(0, 0.6)):
                    return
                reply = chance.choice(self.replicas).request("POST", payment.path())
                payment.statuses.append(status := reply and reply[0])
                if chance.random() < (0.8 if status in (200, 402) else 0.3):
                    break

    def check_books(self) -> str:
        booked = set(self.column("SELECT id FROM payments"))
        balances = dict.fromkeys(ACCOUNTS, OPENING_BALANCE)
        for payment in self.payments:
            statuses, is_booked = set(payment.statuses), payment.id in booked
            is_possible = payment.amount < OPENING_BALANCE
            assert statuses <= {200 if is_possible else 402, 500, 503, None}, f"a wrong reply: {payment}"
            assert is_booked or 200 not in statuses, f"paid, but not booked: {payment}"
            assert not is_booked or (is_possible and statuses - {503}), f"booked, but refused or not started: {payment}"
            if is_booked:
                balances[payment.source] -= payment.amount
                if payment.target:
                    balances[payment.target] += payment.amount

        begun = {night for replica in self.replicas for night in replica.nights_begun()}
        nights = nights_between(min(begun), tick_of(max(begun)))
        fees = booked - {payment.id for payment in self.payments}
        expected = {f"fee/{night}/{account}" for night in nights for account in ACCOUNTS}
        assert fees == expected, f"missing fees: {sorted(expected - fees)}; other payments: {sorted(fees - expected)}"
        assert self.begun_at_term, "no runner kept its locks during a deploy"
        for night, times in self.begun_at_term.items():
            assert self.times_begun(night) == times, f"{night} ran again after its runner had got TERM"

        balances = {account: balance - len(nights) for account, balance in balances.items()}
        stored = dict(self.db.execute("SELECT name, balance FROM accounts").fetchall())
        assert stored == balances, f"the balances are {stored}, but the payments add up to {balances}"

        replies = Counter(status for payment in self.payments for status in payment.statuses)
        assert replies[200] and replies[402] and replies[503], f"the callers have seen too little: {replies}"
        return f"{len(nights)} nights, {self.terms} times TERM, replies {dict(replies)}"


class Faults(FolderTest):
    def test_four_replicas_of_each_keep_their_books_through_deploys_crashes_and_an_outage(self) -> None:
        commands = {"python": python_service(), "go": go_service(self.folder)}
        psql, trials = self.start_postgresql(), {}
        for name, command in commands.items():
            # Without TLS, whose handshakes can time out for minutes on an overloaded machine.
            cluster = Cluster()
            cluster.environment |= dict(setting.split("=") for setting in PATIENT_TIMERS)
            environment = self.environment | create_database(psql, name)
            trials[name] = Trial(name, command, environment, self.folder, self.enterContext(cluster), SEED)
            self.addCleanup(trials[name].close)
        # Side by side, because they mostly wait for the next minute.
        with ThreadPoolExecutor() as pool:
            results = {name: pool.submit(trial.run) for name, trial in trials.items()}
        for name, result in results.items():
            with self.subTest(name, seed=SEED):
                for replica in trials[name].replicas if result.exception() else []:
                    lines = [line for line in replica.log.read_text().splitlines() if not line.startswith("receipt ")]
                    print(f"--- {replica.name}", *lines[-LAST_LINES:], sep="\n", file=sys.stderr)
                print(f"{name}: {result.result()}", file=sys.stderr)
