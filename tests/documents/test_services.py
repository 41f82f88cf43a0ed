"""Runs the service of docs/guide/SERVICES.md, in Python and in Go. payment_faults.py has its slow trial."""

import contextlib
import importlib.util
import itertools
import re
import shlex
import shutil
import unittest
from datetime import UTC, datetime

import transcript
from harness import (
    BINARY,
    ROOT,
    FolderTest,
    await_that,
    block,
    free_port,
    require,
    run,
    running,
    said,
)
from payment_replicas import (
    PYTHON_ENVIRONMENT,
    SOURCES,
    Replica,
    create_database,
    go_service,
    python_service,
)

PAGE = (ROOT / "docs/guide/SERVICES.md").read_text()
TOTAL = "SELECT sum(balance) FROM accounts"
NIGHT = re.compile(r"[\d-]+T\d\d:30Z")


class Page(unittest.TestCase):
    def test_its_code_is_that_of_the_files(self) -> None:
        *service, test = re.findall(r"(?s)```python\n(.*?)```", PAGE)
        self.assertTrue(service)
        for name, blocks in (("payments.py", service), ("test_payments.py", [test])):
            for code in blocks:
                # Between empty lines, so that the page cannot leave out the end of a function.
                self.assertIn(f"\n\n{code}\n", (SOURCES / name).read_text() + "\n")

    def test_the_schema_has_the_fence_of_the_page_on_fencing(self) -> None:
        self.assertIn(block("guide/FENCING.md", "PostgreSQL").split("\n\n")[0], (SOURCES / "schema.sql").read_text())

    def test_its_unit_test_passes(self) -> None:
        python, _ = python_service()
        require("pytest", importlib.util.find_spec("pytest"))
        self.assertIn("1 passed", said(python, "-m", "pytest", "-p", "no:cacheprovider", cwd=SOURCES, env=PYTHON_ENVIRONMENT))


class Services(FolderTest):
    def setUp(self) -> None:
        super().setUp()
        self.commands = {"python": python_service(), "go": go_service(self.folder)}
        self.psql = self.start_postgresql()

    def sql(self, database: str, statement: str) -> str:
        return said(*self.psql, "-c", statement, database)

    def start_dev(self, stack: contextlib.ExitStack) -> dict[str, str]:
        """Returns the variables that lead to it."""
        port = free_port([first + node for first, node in itertools.product((0, 1000, 2000, 3000), range(3))])
        stack.enter_context(running(BINARY, "dev", f"--port={port}", env={"TMPDIR": str(self.folder)}))
        settings = {
            name: ",".join(f"127.0.0.1:{first + node}" for node in range(3))
            for name, first in (("TICKETING_ADDRS", port), ("TICKETING_ADMIN_ADDRS", port + 2000))
        }
        await_that("dev grants a lock", lambda: run(BINARY, "lock", "demo", "--", "/bin/true", env=settings).returncode == 0)
        return settings

    def test_each_does_what_the_page_shows_against_dev(self) -> None:
        require("curl", shutil.which("curl"))
        for name, command in self.commands.items():
            with self.subTest(name), contextlib.ExitStack() as stack:
                environment = self.environment | self.start_dev(stack) | create_database(self.psql, name)
                environment["FEE_SCHEDULE"] = f"30 {(datetime.now(UTC).hour + 12) % 24} * * *"
                replica = Replica(name, command, environment, self.folder)
                stack.callback(replica.kill)
                replica.start()
                for step in transcript.parse(PAGE):
                    typed = step.text.replace("localhost:8001", f"127.0.0.1:{replica.port}")
                    self.check_output(typed.replace("python payments.py", shlex.join(command)), step.output, replica)
                # Ann has paid 30, and both have paid one fee.
                self.assertEqual(self.sql(name, TOTAL), "168")
                self.check_refusals(replica)
                replica.stop()

    def check_output(self, typed: str, output: list[str], replica: Replica) -> None:
        """Retries as a caller would, because `dev` can lose its leader on a busy machine."""

        def reply() -> str | None:
            text = said("sh", "-c", f"{typed} 2>&1".replace("curl", "curl -s"), env=replica.environment)
            return None if text == "no" or "retry" in text else text

        lines = await_that(f"{typed} has a final reply", reply).splitlines()
        self.assertEqual([NIGHT.sub("", line) for line in lines], [NIGHT.sub("", line) for line in output])

    def check_refusals(self, replica: Replica) -> None:
        def status(query: str) -> int:
            return await_that("a payment starts", lambda: (code := replica.request("POST", f"/pay?{query}")[0]) != 503 and code)

        for query in ("from=bob&amount=1", "id=a&amount=1", "id=a&from=bob", "id=a&from=bob&amount=-1"):
            self.assertEqual(status(query), 400, query)
        self.assertEqual(status("id=a&from=bob&to=bob&amount=1"), 400)
        self.assertEqual(status(f"id=a&from={'x' * 200}&amount=1"), 400)
        self.assertEqual(status("id=a&from=bob&to=eve&amount=1"), 402)
        # To the database, the replica is now a holder that was paused while a later one wrote.
        self.sql(replica.name, f"UPDATE fence SET token = {2**62} WHERE key = 'account/bob'")
        for query in ("from=bob", "from=bob&to=ann", "from=ann&to=bob"):
            self.assertEqual(status(f"id=a&amount=1&{query}"), 500, query)
        orders = self.sql(replica.name, "SELECT id FROM payments WHERE id NOT LIKE 'fee/%' ORDER BY id")
        self.assertEqual(orders.split(), ["order-1", "order-2"])
