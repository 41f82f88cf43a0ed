"""Makes a reader's first changes to the services of docs/guide/payments, and checks the outcome."""

import json
import re
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

from harness import BINARY, ROOT, Cluster, FolderTest, await_that, block, run, said
from payment_replicas import (
    PYTHON_ENVIRONMENT,
    SOURCES,
    Replica,
    create_database,
    go_service,
    python_service,
)

PAGE = (ROOT / "docs/guide/SERVICES.md").read_text()
SENT = "SELECT id FROM payments WHERE receipt_sent"
ADMIN_TOKEN = "the-admin-token-of-this-test"

# With CALENDAR set, a service prints its scheduler's first five calls after Thursday, 26 March 2026, and exits.
# London's summer time begins on that Sunday.
PYTHON_CALENDAR = """
if "CALENDAR" in os.environ:
    from datetime import datetime, timedelta
    nightly = lambda *_: None
    (trigger,) = [job.trigger for job in start_scheduler().get_jobs() if isinstance(job.trigger, CronTrigger)]
    call = datetime.fromisoformat("2026-03-26T12:00Z")
    for _ in range(5):
        call = trigger.get_next_fire_time(None, call + timedelta(hours=2))
        print(f"{call:%a-%d}")
    sys.exit()
"""
GO_CALENDAR = """
func init() {
	if os.Getenv("CALENDAR") != "" {
		scheduler := (&service{schedule: os.Getenv("FEE_SCHEDULE")}).startScheduler(context.Background())
		call := must(time.Parse(time.RFC3339, "2026-03-26T12:00:00Z")).In(scheduler.Location())
		for count := 0; count < 5; count++ {
			call = scheduler.Entries()[0].Schedule.Next(call)
			fmt.Println(call.Format("Mon-02"))
		}
		os.Exit(0)
	}
}
"""


# Each mail takes 0.25 s, and the mail server refuses those of payments whose id begins with "bad".
PYTHON_MAIL = """
    if payment.startswith("bad"):
        raise OSError("no such address")
    __import__("time").sleep(0.25)
"""
GO_MAIL = """
	if len(payment) > 3 && payment[:3] == "bad" {
		return errors.New("no such address")
	}
	time.Sleep(250 * time.Millisecond)
"""


def changed(name: str, mail: str) -> str:
    """Returns a service that runs in London, and that has this code at the start of `mail`."""
    source, mails = re.subn(r"(?m)^((?:def|func) mail\(.*)\n", rf"\1{mail}", (SOURCES / name).read_text())
    assert mails == 1 and '"UTC"' in source
    return source.replace('"UTC"', '"Europe/London"')


def daily(hours_ago: int) -> str:
    return f"30 {(datetime.now(ZoneInfo('Europe/London')).hour - hours_ago) % 24} * * *"


class ChangedPayments(FolderTest):
    commands: dict[str, list[str]]

    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        python = changed("payments.py", PYTHON_MAIL)
        (folder / "payments.py").write_text(python.replace("\nif __name__", f"{PYTHON_CALENDAR}\nif __name__"))
        (folder / "payments.go").write_text(changed("payments.go", GO_MAIL) + GO_CALENDAR)
        cls.commands = {"python": python_service(folder), "go": go_service(folder, folder)}

    def check_each(self, check: Callable[[Replica], None], **schedules: str) -> None:
        """Calls `check` side by side, for a new replica of each language and schedule with its own database and cluster."""
        self.psql, cases = self.start_postgresql(), []
        for language, command in self.commands.items():
            for kind, schedule in schedules.items():
                name, cluster = f"{language}_{kind}", Cluster(count=1)
                cluster.environment["ADMIN_TOKEN"] = ADMIN_TOKEN
                self.enterContext(cluster)
                settings = create_database(self.psql, name) | {
                    "TICKETING_ADDRS": cluster.addresses[0],
                    "TICKETING_ADMIN_ADDRS": f"127.0.0.1:{cluster.admin_ports[0]}",
                    "TICKETING_ADMIN_TOKEN": ADMIN_TOKEN,
                    "FEE_SCHEDULE": schedule,
                }
                cases.append(Replica(name, command, self.environment | settings, self.folder))
                self.addCleanup(cases[-1].kill)
        with ThreadPoolExecutor(len(cases)) as pool:
            results = {replica.name: pool.submit(check, replica) for replica in cases}
        for name, result in results.items():
            with self.subTest(name):
                result.result()

    def sql(self, replica: Replica, statement: str) -> list[str]:
        return said(*self.psql, "-c", statement, replica.name).splitlines()

    def test_a_failed_night_is_made_up_by_hand_and_remembered_until_the_next(self) -> None:
        def check(replica: Replica) -> None:
            def state() -> tuple[int, list[str]]:
                code = run(BINARY, "jobs", "--check", env=replica.environment).returncode
                return code, self.sql(replica, "SELECT balance FROM accounts ORDER BY name")

            self.sql(replica, "ALTER TABLE accounts ADD CONSTRAINT broken CHECK (name = 'ann' OR balance = 100)")
            failed = replica.make_up()
            self.assertEqual((failed.returncode, "broken" in failed.stderr), (1, True), failed)
            self.assertEqual(state(), (1, ["99", "100"]))
            self.sql(replica, "ALTER TABLE accounts DROP CONSTRAINT broken")
            made_up, again = replica.make_up(), replica.make_up()
            self.assertEqual((made_up.returncode, again.returncode, again.stderr), (0, 0, ""), (made_up, again))
            self.assertEqual(state(), (0, ["99", "99"]))

            (night,) = re.findall(r"charging the fees of (\S+)", made_up.stderr)
            record = json.loads(said(BINARY, "inspect", "--json", f"fees@{night}", env=replica.environment))
            remembered = timedelta(milliseconds=record["remaining_ms"])
            self.assertGreater(remembered, timedelta(days=7 if "weekly" in replica.name else 31))

        yesterday = datetime.now(UTC) - timedelta(days=1)
        self.check_each(check, weekly=f"0 12 * * {yesterday:%a}".lower(), monthly=f"0 12 {yesterday.day} * *")

    def test_the_pages_commands_move_the_due_time_and_keep_a_call_by_hand_from_charging(self) -> None:
        def check(replica: Replica) -> None:
            commands = block("guide/SERVICES.md", "Changing the schedule").replace("UTC", "Europe/London")
            self.assertEqual(replica.make_up().returncode, 0)
            for schedule in (daily(hours_ago=3), f"0 12 {(datetime.now(UTC) - timedelta(days=3)).day} * *"):
                replica.environment["FEE_SCHEDULE"] = schedule
                said("sh", "-c", commands.replace("30 4 * * *", schedule), env=replica.environment)
                self.assertEqual(replica.make_up().returncode, 0)
                self.assertEqual(self.sql(replica, "SELECT balance FROM accounts"), ["99", "99"])
            self.assertRegex(said(BINARY, "jobs", env=replica.environment), r"fees +ok .* in \d\dd")

        self.check_each(check, daily=daily(hours_ago=6))

    def test_refused_receipts_hold_up_no_others_and_slow_ones_are_sent_once(self) -> None:
        def check(replica: Replica) -> None:
            for kind, count in (("bad", 12), ("order", 300)):
                rows = f"SELECT '{kind}-' || number, '[]' FROM generate_series(1, {count}) AS number"
                self.sql(replica, f"INSERT INTO payments {rows}")
            # After nine failures. The tenth delay is longer than any test.
            self.sql(replica, "UPDATE payments SET receipt_attempts = 9 WHERE id LIKE 'bad%'")
            replica.start()
            await_that("receipts are committed", lambda: len(self.sql(replica, SENT)) > 2)
            replica.stop()
            log, sent = replica.log.read_text(), self.sql(replica, SENT)
            self.assertLess(len(sent), 300)
            self.assertEqual(log.count("receipt for"), len(sent))
            # A refusal that ended the term would be logged as the reason for that.
            refusals = re.findall(r'(?m): "?no such address"?$', log)
            self.assertEqual((log.count("could not mail"), len(refusals)), (12, 12))
            delays = "SELECT DISTINCT ceil(extract(epoch FROM receipt_due - now()) / 3600) FROM payments"
            self.assertEqual(self.sql(replica, f"{delays} WHERE id LIKE 'bad%'"), ["9"])

        self.check_each(check, daily=daily(hours_ago=6))

    def test_a_used_id_pays_only_its_own_payment_and_cannot_forge_a_line(self) -> None:
        def check(replica: Replica) -> None:
            def status(query: str) -> int:
                path = f"/pay?id=order%0Aforged&{query}"
                return await_that("a payment starts", lambda: (code := replica.request("POST", path)[0]) != 503 and code)

            replica.start()
            same, others = "from=ann&amount=30", ["from=ann&amount=5", "from=bob&amount=30", "from=ann&to=bob&amount=30"]
            self.assertEqual([status(query) for query in (same, *others, same)], [200, 402, 402, 402, 200])
            await_that("the receipt is sent", lambda: "forged" in replica.log.read_text())
            self.assertRegex(replica.log.read_text(), r"receipt for .order\\nforged.\n")

        self.check_each(check, daily=daily(hours_ago=6))

    def dates(self, language: str, schedule: str) -> list[str]:
        settings = PYTHON_ENVIRONMENT | {"CALENDAR": "1", "FEE_SCHEDULE": schedule}
        return said(*self.commands[language], env=settings).split()

    def calls(self, language: str, schedule: str) -> str:
        return " ".join(date[:3] for date in self.dates(language, schedule))

    def test_the_schedulers_disagree_on_a_day_of_the_month_with_a_weekday(self) -> None:
        ((both, weekly),) = re.findall(r"not both\.\*\* APScheduler reads `(.*?)`.*\n.* schedule `(.*?)`", PAGE)
        self.assertEqual(self.dates("python", both), ["Mon-06", "Mon-04", "Mon-01", "Mon-06", "Mon-03"])
        self.assertEqual(self.dates("go", both), ["Mon-30", "Wed-01", "Thu-02", "Fri-03", "Sat-04"])
        for language in self.commands:
            self.assertEqual(self.dates(language, weekly), ["Mon-30", "Mon-06", "Mon-13", "Mon-20", "Mon-27"])

    def test_the_pages_weekdays_include_monday_and_numbers_do_not(self) -> None:
        ((names, numbers),) = re.findall(r"weekdays as names,\*\* as in `(.*?)`.* With `(.*?)`", PAGE)
        for language in self.commands:
            self.assertEqual(self.calls(language, names), "Fri Mon Tue Wed Thu")
        self.assertEqual(self.calls("python", f"30 1 * * {numbers}"), "Fri Sat Tue Wed Thu")

    def test_the_pages_hour_is_called_on_the_night_when_the_clocks_change(self) -> None:
        (later,) = re.findall(r"the clocks change\.\*\*.* such as `(.*?)`", PAGE)
        for language in self.commands:
            self.assertEqual(self.calls(language, later), "Fri Sat Sun Mon Tue")
        self.assertEqual(self.calls("go", "30 1 * * *"), "Fri Sat Mon Tue Wed")
