"""Runs the code of docs/guide/FENCING.md against real stores. A store that is not installed is skipped."""

import importlib.util
import json
import os
import shutil
import unittest
from pathlib import Path
from subprocess import PIPE
from types import SimpleNamespace

from harness import PATIENCE, ROOT, ServerTest, await_that, block, free_port, listens, run, running, said

# Debian keeps the server's programs out of the PATH.
INITDB = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)


def function(heading, name):
    names = {}
    exec(block("guide/FENCING.md", heading), names)
    return names[name]


class Fencing(ServerTest):
    def setUp(self):
        super().setUp()
        self.late = self.acquire("order-1", lease=2)
        self.current = self.acquire("order-1", lease=250)

    def check_sql(self, heading, client, accepted, refused, count_waiting):
        """`client` reads SQL. It prints `accepted` or `refused` for the check of a token."""
        table, transaction = block("guide/FENCING.md", heading).split("\n\n")
        check = transaction.split("--")[0]
        await_that("the database answers", lambda: run(*client, input="SELECT 1;").returncode == 0)
        said(*client, input=table)

        def begin(token, key="order-1"):
            session = self.enterContext(running(*client, stdin=PIPE, stdout=PIPE, stderr=None))
            print(check.replace("42", str(token)).replace("order-1", key), file=session.stdin, flush=True)
            return session

        def is_accepted(session):
            answer = next(line.strip() for line in session.stdout if line != "BEGIN\n")
            self.assertIn(answer, (accepted, refused))
            return answer == accepted

        def commit(session):
            session.communicate("COMMIT;\n", PATIENCE)
            self.assertEqual(session.returncode, 0)

        # Each transaction begins while the one before is open, and has to wait for it.
        before = begin(self.late)
        self.assertTrue(is_accepted(before))
        for token in (self.current, self.late, self.current, self.late):
            session = begin(token)
            await_that("the transaction waits", lambda: said(*client, input=count_waiting) != "0")
            commit(before)
            self.assertEqual(is_accepted(session), token == self.current)
            before = session
        commit(before)
        self.assertTrue(is_accepted(begin(self.late, key="Order-1")), "that is another key")

    @unittest.skipUnless(INITDB, "PostgreSQL is not installed")
    def test_postgresql_refuses_a_late_holder(self):
        # PostgreSQL does not run as root.
        options = {"cwd": self.folder, "env": {}}
        if os.getuid() == 0:
            shutil.chown(self.folder, "nobody")
            options["user"] = "nobody"
        said(INITDB, "--no-sync", "--username=postgres", "data", **options)
        server = [INITDB.with_name("postgres"), "-F", "-D", "data", "-h", "", "-k", self.folder]
        self.enterContext(running(*server, **options))
        client = [INITDB.with_name("psql"), "-XAt", "--set=ON_ERROR_STOP=1", "-h", self.folder, "-U", "postgres"]
        waiting = "SELECT count(*) FROM pg_locks WHERE NOT granted;"
        self.check_sql("PostgreSQL", client, "INSERT 0 1", "INSERT 0 0", waiting)

    @unittest.skipUnless(shutil.which("mysqld") and shutil.which("mysql"), "MySQL is not installed")
    def test_mysql_refuses_a_late_holder(self):
        if "MariaDB" in said("mysqld", "--version"):
            self.skipTest("this mysqld is not MySQL's")
        common = ["--no-defaults", "--user=root", f"--socket={self.folder}/socket"]
        server = ["mysqld", *common, f"--datadir={self.folder}/data", "--innodb-flush-method=nosync"]
        said(*server, "--initialize-insecure")
        self.enterContext(running(*server, "--skip-networking", "--loose-mysqlx=OFF"))
        client = ["mysql", *common, "--unbuffered", "--skip-column-names", "sys"]
        self.check_sql("MySQL", client, "1", "0", "SELECT count(*) FROM performance_schema.data_lock_waits;")

    def start_s3(self):
        """Returns the client of a store that has the bucket `orders`."""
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

    @unittest.skipUnless(shutil.which("minio") and importlib.util.find_spec("boto3"), "MinIO or boto3 is not installed")
    def test_s3_refuses_a_holder_that_is_paused_between_read_and_write(self):
        s3, update = self.start_s3(), function("S3", "update")
        self.assertTrue(update(s3, "orders", "old", self.late, lambda _: "same"))
        for key in ("old", "new"):

            def overtaken(_):
                self.assertTrue(update(s3, "orders", key, self.current, lambda _: "same"))
                return "late"

            self.assertFalse(update(s3, "orders", key, self.late, overtaken))
            self.assertTrue(update(s3, "orders", key, self.current, lambda value: value + " again"))
            stored = json.load(s3.get_object(Bucket="orders", Key=key)["Body"])
            self.assertEqual(stored, {"token": self.current, "value": "same again"})

        # The page's warning: a token in the metadata does not change the entity tag.
        writes = [s3.put_object(Bucket="orders", Key="tag", Body="same", Metadata={"token": n}) for n in "12"]
        self.assertEqual(writes[0]["ETag"], writes[1]["ETag"])

    def test_a_consumer_drops_the_records_of_a_late_holder(self):
        log = [("a", self.late), ("a", self.current), ("a", self.late), ("b", self.late), ("a", self.current)]
        records = [
            SimpleNamespace(offset=offset, key=key, headers=[("fence", b"%d" % token)])
            for offset, (key, token) in enumerate(log)
        ]
        self.assertEqual([record.offset for record in function("Kafka", "fenced")(records, {})], [0, 1, 3, 4])


class RustClient(unittest.TestCase):
    def test_its_documentation_has_the_same_sql(self):
        text = (ROOT / "client/src/fencing.rs").read_text().replace("//! ", "").replace("//!", "")
        for heading in ("PostgreSQL", "MySQL"):
            self.assertIn(block("guide/FENCING.md", heading), text)
