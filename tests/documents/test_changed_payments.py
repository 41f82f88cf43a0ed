"""Makes a reader's first changes to the services of docs/guide/payments, and checks the outcome."""

import json
import re
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path

from harness import BINARY, ROOT, Cluster, FolderTest, await_that, run, said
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
        print(f"{call:%a}")
    sys.exit()
"""
GO_CALENDAR = """
func init() {
	if os.Getenv("CALENDAR") != "" {
		scheduler := (&service{schedule: os.Getenv("FEE_SCHEDULE")}).startScheduler(context.Background())
		call := must(time.Parse(time.RFC3339, "2026-03-26T12:00:00Z")).In(scheduler.Location())
		for count := 0; count < 5; count++ {
			call = scheduler.Entries()[0].Schedule.Next(call)
			fmt.Println(call.Format("Mon"))
		}
		os.Exit(0)
	}
}
"""


def changed(name: str, sleep: str) -> str:
    """Returns a service that runs in London, and in which each receipt takes 0.25 s."""
    source, mails = re.subn(r'(?m)^(\s+)log\.\w+\("receipt for', rf"\1{sleep}\n\g<0>", (SOURCES / name).read_text())
    assert mails == 1 and '"UTC"' in source
    return source.replace('"UTC"', '"Europe/London"')


class ChangedPayments(FolderTest):
    commands: dict[str, list[str]]

    @classmethod
    def setUpClass(cls) -> None:
        folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        python = changed("payments.py", '__import__("time").sleep(0.25)')
        (folder / "payments.py").write_text(python.replace("\nif __name__", f"{PYTHON_CALENDAR}\nif __name__"))
        (folder / "payments.go").write_text(changed("payments.go", "time.Sleep(250 * time.Millisecond)") + GO_CALENDAR)
        cls.commands = {"python": python_service(folder), "go": go_service(folder, folder)}

    def check_each(self, check: Callable[[Replica, Cluster], None], **schedules: str) -> None:
        """Calls `check` side by side, for a new replica of each language and schedule with its own database and cluster."""
        self.psql, cases = self.start_postgresql(), []
        for language, command in self.commands.items():
            for kind, schedule in schedules.items():
                name, cluster = f"{language}_{kind}", self.enterContext(Cluster(count=1))
                settings = create_database(self.psql, name) | {"TICKETING_ADDRS": cluster.addresses[0], "FEE_SCHEDULE": schedule}
                replica = Replica(name, command, self.environment | settings, self.folder)
                self.addCleanup(replica.kill)
                cases.append((replica, cluster))
        with ThreadPoolExecutor(len(cases)) as pool:
            results = {replica.name: pool.submit(check, replica, cluster) for replica, cluster in cases}
        for name, result in results.items():
            with self.subTest(name):
                result.result()

    def sql(self, replica: Replica, statement: str) -> list[str]:
        return said(*self.psql, "-c", statement, replica.name).splitlines()

    def test_a_weekly_or_monthly_run_is_remembered_until_the_next(self) -> None:
        def check(replica: Replica, cluster: Cluster) -> None:
            replica.start()
            (night,) = set(await_that("the job begins", replica.nights_begun))
            inspect = [BINARY, "inspect", "--json", f"fees@{night}"]
            operator = {"TICKETING_ADMIN_ADDRS": f"127.0.0.1:{cluster.admin_ports[0]}"}
            await_that("the run is recorded", lambda: ' ok"' in run(*inspect, env=operator).stdout)
            remembered = timedelta(milliseconds=json.loads(said(*inspect, env=operator))["remaining_ms"])
            self.assertGreater(remembered, timedelta(days=7 if "weekly" in replica.name else 31))

        yesterday = datetime.now(UTC) - timedelta(days=1)
        self.check_each(check, weekly=f"0 12 * * {yesterday:%a}".lower(), monthly=f"0 12 {yesterday.day} * *")

    def test_slow_receipts_are_committed_in_batches_and_sent_once(self) -> None:
        def check(replica: Replica, _: Cluster) -> None:
            self.sql(replica, "INSERT INTO payments SELECT 'order-' || number, '[]' FROM generate_series(1, 300) AS number")
            replica.start()
            await_that("a batch is committed", lambda: self.sql(replica, SENT))
            replica.stop()
            log, sent = replica.log.read_text(), self.sql(replica, SENT)
            self.assertLess(len(sent), 300)
            # A machine that stands still can end the term in the middle of a batch, which is then sent again.
            repeats_max = 10 * log.count("not leading")
            self.assertIn(log.count("receipt for") - len(sent), range(repeats_max + 1))

        self.check_each(check, daily="30 4 * * *")

    def test_a_used_id_pays_only_its_own_payment_and_cannot_forge_a_line(self) -> None:
        def check(replica: Replica, _: Cluster) -> None:
            def status(query: str) -> int:
                path = f"/pay?id=order%0Aforged&{query}"
                return await_that("a payment starts", lambda: (code := replica.request("POST", path)[0]) != 503 and code)

            replica.start()
            same, others = "from=ann&amount=30", ["from=ann&amount=5", "from=bob&amount=30", "from=ann&to=bob&amount=30"]
            self.assertEqual([status(query) for query in (same, *others, same)], [200, 402, 402, 402, 200])
            await_that("the receipt is sent", lambda: "forged" in replica.log.read_text())
            self.assertRegex(replica.log.read_text(), r"receipt for .order\\nforged.\n")

        self.check_each(check, daily="30 4 * * *")

    def calls(self, language: str, schedule: str) -> str:
        settings = PYTHON_ENVIRONMENT | {"CALENDAR": "1", "FEE_SCHEDULE": schedule}
        return " ".join(said(*self.commands[language], env=settings).split())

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
