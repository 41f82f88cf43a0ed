"""Runs the code of docs/guide/FENCING.md against real stores."""

import contextlib
import importlib.util
import json
import os
import re
import shutil
import sys
import unittest
from collections.abc import Callable
from subprocess import PIPE, STDOUT

from harness import BINARY, PATIENCE, ROOT, ServerTest, await_that, block, free_port, function, listens, require, run, running, said

S3 = block("guide/FENCING.md", "S3")
REPAIR = "Tokens from dev or a test"
MYSQL_WAITING = "SELECT count(*) FROM performance_schema.data_lock_waits;"


def fence(token):
    return f"CALL check_fence('order-1', {token});"


def ask(session, sql):
    """Sends SQL to a running client, and returns the next line of its output."""
    print(sql, file=session.stdin, flush=True)
    return session.stdout.readline().strip()


class Fencing(ServerTest):
    def setUp(self):
        super().setUp()
        self.late = self.acquire("order-1", lease=2)
        self.current = self.acquire("order-1", lease=250)

    def check_sql(self, heading, client, count_waiting):
        """`client` reads SQL, with no flag that makes it stop at an error."""
        setup, transaction = block("guide/FENCING.md", heading).split("\n\n")
        check, rest = transaction.split("-- Read and write here.")
        said(*client, input=f"{setup}\nCREATE TABLE writes (token bigint);")

        def begin(token, key="order-1"):
            session = self.enterContext(running(*client, stdin=PIPE, stdout=PIPE, stderr=PIPE))
            work = f"INSERT INTO writes VALUES ({token});\nSELECT 'written';"
            print(check.replace("42", str(token)).replace("order-1", key), work, file=session.stdin, flush=True)
            return session

        def commit(session):
            session.communicate(rest, PATIENCE)
            self.assertEqual(session.returncode, 0)

        # Each transaction begins while the one before is open, and has to wait for it.
        before = begin(self.late)
        self.assertEqual(before.stdout.readline(), "written\n")
        for token in (self.current, self.current, self.late):
            session = begin(token)
            await_that("the transaction waits", lambda: said(*client, input=count_waiting) != "0")
            commit(before)
            self.assertEqual(session.stdout.readline(), "written\n" if token == self.current else "")
            before = session
        self.assertIn("stale fencing token", before.stderr.read())
        self.assertNotEqual(before.wait(PATIENCE), 0)
        written = said(*client, input="SELECT token FROM writes ORDER BY token;").split()
        self.assertEqual(written, [str(token) for token in (self.late, self.current, self.current)])
        commit(begin(self.late, key="Order-1"))  # That is another key.
        self.check_repair(client, transaction)

    def token_of_a_test(self) -> int:
        code = "import ticketing.testing as t\nwith t.BlockingMemoryClient() as c, c.lock('order-1') as it: print(it.token)"
        return int(said(sys.executable, "-B", "-c", code, env={"PYTHONPATH": ROOT / "clients/python/src"}))

    def last_token(self) -> int:
        operator = {
            "TICKETING_ADMIN_ADDRS": ",".join(f"127.0.0.1:{port}" for port in self.cluster.admin_ports),
            "TICKETING_ADMIN_TOKEN_FILE": self.cluster.node(0) / "admin-token",
        }
        shown = await_that("status has a token", lambda: re.search(r"last token (\d+)", run(BINARY, "status", env=operator).stdout))
        return int(shown[1])

    def check_repair(self, client: list[str], transaction: str) -> None:
        """A test's write locks the cluster out of one key. The page's statement repairs that fence, and keeps the other."""

        def is_accepted(token: int, key: str = "order-1") -> bool:
            ended = run(*client, input=transaction.replace("42", str(token)).replace("order-1", key))
            self.assertEqual(ended.returncode != 0, "stale fencing token" in ended.stderr, ended)
            return ended.returncode == 0

        self.assertTrue(is_accepted(self.current, "order-2"))
        self.assertEqual([is_accepted(token) for token in (self.token_of_a_test(), self.current)], [True, False])
        said(*client, input=block("guide/FENCING.md", REPAIR).replace("98765", str(self.last_token())))
        self.assertEqual([is_accepted(token) for token in (self.current, self.late)], [True, False])
        self.assertFalse(is_accepted(self.late, "order-2"))

    def test_postgresql_refuses_a_late_holder(self):
        self.check_sql("PostgreSQL", self.start_postgresql(), "SELECT count(*) FROM pg_locks WHERE NOT granted;")

    def start_mysql(self):
        """Starts a database, and returns a client."""
        require("MySQL", shutil.which("mysqld") and "MariaDB" not in said("mysqld", "--version"))
        common = ["--no-defaults", "--user=root", f"--socket={self.folder}/socket"]
        server = ["mysqld", *common, f"--datadir={self.folder}/data", "--innodb-flush-method=nosync"]
        said(*server, "--initialize-insecure")
        self.enterContext(running(*server, "--skip-networking", "--loose-mysqlx=OFF"))
        client = ["mysql", *common, "--unbuffered", "--skip-column-names", "sys"]
        await_that("the database answers", lambda: run(*client, input="SELECT 1;").returncode == 0)
        return client

    def test_mysql_refuses_a_late_holder(self):
        self.check_sql("MySQL", self.start_mysql(), MYSQL_WAITING)

    def start_mysql_with_fence(self):
        """Returns a client of a database that has the page's procedure and a table `writes`."""
        client, setup = self.start_mysql(), block("guide/FENCING.md", "MySQL").split("\n\n")[0]
        said(*client, input=f"{setup}\nCREATE TABLE writes (token bigint);")
        return client

    def test_mysql_frees_the_row_and_refuses_the_writes_of_a_client_that_ignores_the_error(self) -> None:
        client = self.start_mysql_with_fence()
        said(*client, input=fence(self.current))
        late = self.enterContext(running(*client, "--force", stdin=PIPE, stdout=PIPE, stderr=STDOUT))
        self.assertIn("stale fencing token", ask(late, f"START TRANSACTION; {fence(self.late)}"))
        said(*client, input=fence(self.current))
        write = "INSERT INTO writes VALUES (1); COMMIT; SELECT count(*) FROM writes;"
        self.assertIn("READ ONLY transaction", ask(late, write))
        self.assertEqual(late.stdout.readline(), "0\n")
        # Like one from a pool, the connection can be used again.
        self.assertEqual(ask(late, f"START TRANSACTION; {fence(self.current)} {write}"), "1")

    def test_mysql_hides_the_previous_holders_write_after_a_read_before_the_check(self):
        client, count = self.start_mysql_with_fence(), "SELECT count(*) FROM writes;"
        careless, careful = (self.enterContext(running(*client, stdin=PIPE, stdout=PIPE)) for _ in range(2))
        self.assertEqual(ask(careless, f"START TRANSACTION; {count}"), "0")
        self.assertEqual(ask(careful, "START TRANSACTION; SELECT 'begun';"), "begun")
        # The fence has not seen the new token yet, so it accepts this write.
        said(*client, input=f"START TRANSACTION; {fence(self.late)} INSERT INTO writes VALUES (1); COMMIT;")
        for session, seen in ((careless, "0"), (careful, "1")):
            self.assertEqual(ask(session, f"{fence(self.current)} {count} COMMIT;"), seen)

    def pause_in_a_transaction(self, client: list[str], setting: str, *flags: str) -> Callable[[], str]:
        """Lets the late holder begin on a terminal. Returns a function that wakes it, and returns the number of its writes."""
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        options = {"stdin": terminal, "stdout": terminal, "env": os.environ | {"MYSQL_HISTFILE": os.devnull}}
        screen = self.enterContext(open(keyboard, closefd=False))
        session = self.enterContext(running(*client, *flags, **options))
        # To the database, a client that sends nothing is the same as a frozen one.
        os.write(keyboard, f"START TRANSACTION; {fence(self.late)} SELECT upper('begun'); {setting}\n".encode())
        next(line for line in screen if "BEGUN" in line)

        def wake() -> str:
            os.write(keyboard, b"INSERT INTO writes VALUES (1); COMMIT;\nquit\n")
            session.wait(PATIENCE)
            return said(*client, input="SELECT count(*) FROM writes;")

        return wake

    def test_mysql_makes_the_next_holder_fail_aloud_behind_a_paused_one(self) -> None:
        client = self.start_mysql_with_fence()
        self.assertEqual(said(*client, input="SELECT @@innodb_lock_wait_timeout;"), "50")
        wake = self.pause_in_a_transaction(client, "")
        successor = run(*client, input=f"SET innodb_lock_wait_timeout = 1; START TRANSACTION; {fence(self.current)} COMMIT;")
        self.assertEqual((successor.returncode, "Lock wait timeout" in successor.stderr), (1, True), successor)
        # No later holder has passed the fence, so this write is in order.
        self.assertEqual(wake(), "1")

    def test_mysql_with_the_timeout_writes_outside_the_fence_unless_reconnects_are_off(self) -> None:
        client, page = self.start_mysql_with_fence(), (ROOT / "docs/guide/FENCING.md").read_text()
        ((timeout, flag),) = re.findall(r"`(SET SESSION \w+) = \d+`.*`(--.*?)`", page)
        for flags, late_writes in [([flag], "0"), ([], "1")]:
            said(*client, input="DELETE FROM fence;")
            wake = self.pause_in_a_transaction(client, f"{timeout} = 1;", *flags)
            said(*client, input=f"START TRANSACTION; {fence(self.current)} COMMIT;")
            self.assertEqual(wake(), late_writes)

    def start_s3(self):
        """Returns the client of a store that has the bucket `orders`."""
        require("MinIO or boto3", shutil.which("minio") and importlib.util.find_spec("boto3"))
        import boto3

        port, secret = free_port(), "only-for-this-test"
        settings = {"MINIO_ROOT_USER": "test", "MINIO_ROOT_PASSWORD": secret, "MINIO_BROWSER": "off"}
        settings |= {"MINIO_UPDATE": "off", "HOME": self.folder}
        server = [shutil.which("minio"), "server", f"--address=127.0.0.1:{port}", self.folder / "data"]
        self.enterContext(running(*server, env=settings))
        await_that("the store listens", lambda: listens(port))
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": secret}
        s3 = boto3.client("s3", "us-east-1", endpoint_url=f"http://127.0.0.1:{port}", **keys)
        self.addCleanup(s3.close)

        def answers():
            try:
                return s3.list_buckets()
            except s3.exceptions.ClientError:
                return None

        await_that("the store answers", answers)
        s3.create_bucket(Bucket="orders")
        return s3

    def test_s3_refuses_a_holder_that_is_paused_between_read_and_write(self):
        s3, update = self.start_s3(), function(S3, "update")
        update(s3, "orders", "old", self.late, lambda _: "same")
        for key in ("old", "new"):

            def overtaken(_):
                update(s3, "orders", key, self.current, lambda _: "same")
                return "late"

            self.assertRaises(PermissionError, update, s3, "orders", key, self.late, overtaken)
            update(s3, "orders", key, self.current, lambda value: value + " again")
            stored = json.load(s3.get_object(Bucket="orders", Key=key)["Body"])
            self.assertEqual((stored["token"], stored["value"]), (self.current, "same again"))

        # After a test's write, the page's repair lets the cluster in again. It leaves the other object's token alone.
        update(s3, "orders", "old", self.token_of_a_test(), lambda _: "test")
        self.assertRaises(PermissionError, update, s3, "orders", "old", self.current, str)
        for key in ("old", "new"):
            function(block("guide/FENCING.md", REPAIR, 1), "repair")(s3, "orders", key, self.last_token())
        update(s3, "orders", "old", self.current, lambda value: self.assertEqual(value, "test"))
        self.assertRaises(PermissionError, update, s3, "orders", "new", self.late, str)

        # The page's warning: a token in the metadata does not change the entity tag.
        writes = [s3.put_object(Bucket="orders", Key="tag", Body="same", Metadata={"token": n}) for n in "12"]
        self.assertEqual(writes[0]["ETag"], writes[1]["ETag"])

    def test_s3_applies_a_change_twice_after_a_lost_reply_without_the_id_of_the_call(self) -> None:
        s3, replies_to_lose = self.start_s3(), []
        from botocore.awsrequest import AWSPreparedRequest
        from botocore.exceptions import ConnectionClosedError
        from botocore.httpsession import URLLib3Session

        def lose_reply(request: AWSPreparedRequest, **_: object) -> None:
            if replies_to_lose:
                with contextlib.closing(URLLib3Session()) as session:
                    self.assertEqual(session.send(request).status_code, replies_to_lose.pop())
                raise ConnectionClosedError(endpoint_url=request.url)

        s3.meta.events.register("before-send.s3.PutObject", lose_reply)
        for key, code, totals in [("cured", S3, [1, 2]), ("control", S3.replace('"call": call, ', ""), [2, 4])]:
            # The first call creates the object.
            for total in totals:
                replies_to_lose.append(200)
                function(code, "update")(s3, "orders", key, self.current, lambda value: (value or 0) + 1)
                stored = json.load(s3.get_object(Bucket="orders", Key=key)["Body"])
                self.assertEqual((stored["value"], replies_to_lose), (total, []))


class RustClient(unittest.TestCase):
    def test_its_documentation_has_the_same_sql(self):
        text = (ROOT / "clients/rust/src/fencing.rs").read_text().replace("//! ", "").replace("//!", "")
        for heading in ("PostgreSQL", "MySQL"):
            self.assertIn(block("guide/FENCING.md", heading), text)
