"""Runs the recipe for migrations with real Django and PostgreSQL. Each cure has a control that shows the harm.

A statement is long because it waits for locks that the test holds, so no result depends on its speed.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
from pathlib import Path

from harness import (
    PATIENCE,
    ROOT,
    ServerTest,
    await_that,
    block,
    require,
    run,
    running,
    said,
)

PAGE = (ROOT / "docs/guide/RECIPES.md").read_text()
LINE = block("guide/RECIPES.md", "Migrations").strip()
POD_COMMAND = re.search(r"command: \[(.*)\]", block("guide/RECIPES.md", "Init containers"))[1].split(", ")
POD_LINE = f"exec {shlex.join(POD_COMMAND)}"
(CHECK,) = re.findall(r"put `(.*?) \|\|` in front", PAGE)
CHECKED_LINE = f"{CHECK} || {LINE}"
CHECKED_POD_LINE = re.search(r'`\[sh, -c, "(.*?)"\]`', PAGE)[1].replace("CHECK", CHECK).replace("ticketing …", LINE)
(CHECK_CONNECTION,) = re.findall("`(ALTER ROLE .*?)`", PAGE)
(LONG_LEASE,) = re.findall(r"cannot roll back, use `(--lease \d+)`", PAGE)

SETTINGS = """
import os
INSTALLED_APPS = ["shop"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "USER": "shop", "NAME": os.environ["SHOP"]}}
"""
MIGRATION = """
from django.db import migrations
class Migration(migrations.Migration):
    atomic = {atomic}
    operations = [migrations.RunSQL([statement]) for statement in {statements}]
"""
# Django imports this before it connects its own handler, which creates the permissions.
HANDLER = """
import os
from django.db import connection, transaction
from django.db.models.signals import post_migrate
@transaction.atomic
def add_prices(**_):
    assert "FAIL" not in os.environ
    connection.cursor().execute({statement!r})
post_migrate.connect(add_prices)
"""
# A tool that sends its whole transaction without waiting for a reply.
PIPELINE = """#!{python}
import psycopg
with psycopg.connect(user="shop", autocommit=True) as connection, connection.pipeline():
    for statement in ("BEGIN", {statement!r}, "COMMIT"):
        connection.execute(statement)
"""

INSERT = "INSERT INTO prices SELECT 1 FROM pg_advisory_xact_lock_shared(1) WHERE NOT EXISTS (SELECT FROM prices)"
INDEX = "CREATE INDEX CONCURRENTLY IF NOT EXISTS by_cents ON prices (cents)"
ROWS = "SELECT count(*) FROM prices"
HAS_PERMISSIONS = "SELECT count(*) > 0 FROM auth_permission"
IS_VALID = "SELECT indisvalid FROM pg_index WHERE indexrelid = 'by_cents'::regclass"


class Migrations(ServerTest):
    def setUp(self):
        super().setUp()
        django = shutil.which("django-admin")
        require("Django", django)
        self.psql = self.start_postgresql()
        self.sql("CREATE ROLE shop LOGIN", "postgres")
        self.create_database("shop")
        (self.folder / "shop/migrations").mkdir(parents=True)
        (self.folder / "shop/migrations/__init__.py").touch()
        (self.folder / "settings.py").write_text(SETTINGS)
        (self.folder / "manage.py").write_text(f'#!/bin/sh\nexec {shlex.quote(django)} "$@"\n')
        (self.folder / "manage.py").chmod(0o755)
        self.environment |= self.cluster.client_settings
        self.environment |= {"PYTHONPATH": str(self.folder), "DJANGO_SETTINGS_MODULE": "settings", "SHOP": "shop"}

    def sql(self, statement, database="shop"):
        return said(*self.psql, "-d", database, "-c", statement)

    def create_database(self, name):
        self.sql(f"CREATE DATABASE {name} OWNER shop", "postgres")
        self.sql("SET ROLE shop; CREATE TABLE prices (cents int)", name)

    def write_migration(self, *statements, atomic):
        (self.folder / "shop/migrations/0001_prices.py").write_text(MIGRATION.format(atomic=atomic, statements=statements))

    def hold_up(self, database="shop", lock="prices IN ROW EXCLUSIVE MODE"):
        """Starts a transaction for which both long statements wait. It ends with `communicate`."""
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        session = self.enterContext(running(*self.psql, "-d", database, **pipes))
        locks = f"BEGIN; LOCK {lock}; SELECT 'held' FROM pg_advisory_xact_lock(1);"
        print(locks, file=session.stdin, flush=True)
        self.assertEqual(session.stdout.readline(), "held\n")
        return session

    def waiting(self, condition="true"):
        """Returns the ids of the database's processes whose statements are held up."""
        return self.sql(f"SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND {condition}").split()

    def await_end(self, process):
        await_that("the statement ends", lambda: not self.sql(f"SELECT 1 FROM pg_stat_activity WHERE pid = {process}"))

    def start(self, line, database="shop"):
        return self.enterContext(running("sh", "-c", line, cwd=self.folder, env=self.environment | {"SHOP": database}))

    def shell(self, line, database="shop"):
        return run("sh", "-c", line, cwd=self.folder, env=self.environment | {"SHOP": database})

    def stop_the_holder(self, *, checks_connection, line=POD_LINE):
        """One pod gets TERM in its statement, and the next one takes over and exits 0."""
        if checks_connection:
            self.sql(CHECK_CONNECTION)
        blocker, holder = self.hold_up(), self.start(line)
        (orphan,) = await_that("the holder's statement runs", self.waiting)
        # Two builds of an index deadlock. After a long build, only the older statement still checks for that.
        self.sql("ALTER ROLE shop SET deadlock_timeout = '1h'")
        successor = self.start(line)
        holder.terminate()
        self.assertEqual(holder.wait(PATIENCE), 143)
        if checks_connection:
            # The successor may come before or after that, and may find nothing to wait for.
            self.await_end(orphan)
        else:
            await_that("the successor's statement runs", lambda: self.waiting(f"pid != {orphan}"))
            self.assertIn(orphan, self.waiting())
        blocker.communicate("COMMIT;", PATIENCE)
        self.assertEqual(successor.wait(PATIENCE), 0)
        self.await_end(orphan)

    def test_the_pod_has_the_line_of_the_recipe(self):
        self.assertEqual(" ".join(POD_COMMAND).replace("=", " "), LINE)

    def test_without_a_cure_a_stopped_holder_writes_its_rows_too(self):
        self.write_migration(INSERT, atomic=False)
        self.stop_the_holder(checks_connection=False)
        self.assertEqual(self.sql(ROWS), "2")

    def test_a_stopped_holder_commits_no_transaction(self):
        self.write_migration(INSERT, atomic=True)
        self.stop_the_holder(checks_connection=False)
        self.assertEqual(self.sql(ROWS), "1")

    def test_the_connection_check_ends_the_statement_of_a_stopped_holder(self):
        self.write_migration(INSERT, atomic=False)
        self.stop_the_holder(checks_connection=True)
        self.assertEqual(self.sql(ROWS), "1")

    def test_a_stopped_holder_commits_if_its_commit_was_in_the_same_message(self):
        self.write_migration(f"BEGIN; {INSERT}; COMMIT", atomic=True)
        self.stop_the_holder(checks_connection=False)
        self.assertEqual(self.sql(ROWS), "2")

    def test_a_stopped_holder_commits_if_its_commit_was_sent_in_a_pipeline(self) -> None:
        python = Path(shutil.which("django-admin")).with_name("python3")
        (self.folder / "manage.py").write_text(PIPELINE.format(python=python, statement=INSERT))
        self.stop_the_holder(checks_connection=False)
        self.assertEqual(self.sql(ROWS), "2")

    def test_the_connection_check_also_covers_a_commit_in_the_same_message(self):
        self.write_migration(f"BEGIN; {INSERT}; COMMIT", atomic=True)
        self.stop_the_holder(checks_connection=True)
        self.assertEqual(self.sql(ROWS), "1")

    def test_without_a_cure_a_stopped_holder_leaves_an_invalid_index(self):
        self.write_migration(INDEX, atomic=False)
        self.stop_the_holder(checks_connection=False)
        self.assertEqual(self.sql(IS_VALID), "f")

    def test_the_connection_check_alone_leaves_an_invalid_index(self):
        self.write_migration(INDEX, atomic=False)
        self.stop_the_holder(checks_connection=True)
        self.assertEqual(self.sql(IS_VALID), "f")

    def test_an_index_that_is_dropped_first_ends_valid(self):
        self.write_migration("DROP INDEX CONCURRENTLY IF EXISTS by_cents", INDEX, atomic=False)
        self.stop_the_holder(checks_connection=True)
        self.assertEqual(self.sql(IS_VALID), "t")

    def test_only_the_long_lease_keeps_an_outage_from_leaving_half_a_migration(self):
        self.write_migration("CREATE TABLE orders ()", INSERT, atomic=False)
        self.create_database("cured")
        blockers = [self.hold_up("shop"), self.hold_up("cured")]
        control = self.start(POD_LINE)
        cured = self.start(re.sub(r"--lease=\d+ shop", f"{LONG_LEASE} cured", POD_LINE), "cured")
        await_that("both statements run", lambda: len(self.waiting()) == 2)
        self.cluster.kill(*self.cluster.indexes)
        self.assertEqual((control.wait(PATIENCE), cured.poll()), (76, None))
        self.cluster.start(*self.cluster.indexes)
        self.cluster.leader()
        for blocker in blockers:
            blocker.communicate("COMMIT;", PATIENCE)
        self.assertEqual((cured.wait(PATIENCE), self.sql(ROWS, "cured")), (0, "1"))
        # Under another key, because the control's lease stood still with the cluster.
        again = self.shell(LINE.replace("shop/", "again/"))
        self.assertEqual(again.returncode, 1, again)
        self.assertIn('"orders" already exists', again.stderr)

    def test_only_the_check_lets_a_replica_restart_while_the_cluster_is_down(self):
        self.write_migration(INSERT, atomic=True)
        self.create_database("outdated")
        self.assertEqual((self.shell(CHECKED_LINE).returncode, self.sql(ROWS)), (0, "1"))
        self.cluster.kill(*self.cluster.indexes)
        line = re.sub(r"--wait \w+", "--wait 1", CHECKED_LINE)
        self.assertEqual(self.shell(line).returncode, 0)
        self.assertEqual(self.shell(line.partition("||")[2]).returncode, 69)
        self.assertEqual((self.shell(line, "outdated").returncode, self.sql(ROWS, "outdated")), (69, "0"))

    def install_permissions(self):
        (self.folder / "settings.py").write_text(f'{SETTINGS}INSTALLED_APPS += ["django.contrib.contenttypes", "django.contrib.auth"]')

    def add_handler(self):
        (self.folder / "shop/models.py").write_text(HANDLER.format(statement=INSERT))

    def check_only_plain_lock_runs_the_handlers(self, *, had_permissions):
        """A replica starts with the check in front, and then one with the recipe's line."""
        for line, expected in [(CHECKED_LINE, (0, "0", had_permissions)), (LINE, (0, "1", True))]:
            self.assertEqual((self.shell(line).returncode, self.sql(ROWS), self.sql(HAS_PERMISSIONS) == "t"), expected)

    def test_only_plain_lock_repeats_a_handler_that_has_raised(self):
        self.install_permissions()
        self.add_handler()
        self.assertIn("in add_prices", self.shell(f"FAIL=1 {LINE}").stderr)
        self.check_only_plain_lock_runs_the_handlers(had_permissions=False)

    def test_only_plain_lock_repeats_a_handler_that_was_stopped(self):
        self.install_permissions()
        self.add_handler()
        blocker, holder = self.hold_up(), self.start(POD_LINE)
        (orphan,) = await_that("the handler runs", self.waiting)
        holder.terminate()
        self.assertEqual(holder.wait(PATIENCE), 143)
        blocker.communicate("COMMIT;", PATIENCE)
        self.await_end(orphan)
        self.check_only_plain_lock_runs_the_handlers(had_permissions=False)

    def test_only_plain_lock_runs_a_handler_that_a_release_adds(self):
        self.install_permissions()
        self.assertEqual(self.shell(LINE).returncode, 0)
        self.add_handler()
        self.check_only_plain_lock_runs_the_handlers(had_permissions=True)

    def test_only_plain_lock_runs_a_second_step(self):
        self.write_migration(INSERT, atomic=True)
        self.assertEqual(self.shell(LINE).returncode, 0)
        for line, output in [(CHECKED_LINE, ""), (LINE, "seeded\n")]:
            ended = self.shell(line.replace("-- ./manage.py migrate", "-- echo seeded"))
            self.assertEqual((ended.returncode, ended.stdout), (0, output))

    def delete_a_pod(self, *command):
        """Runs `command` as process 1, and sends it TERM while Django looks up which migrations are due.

        Returns the pod, and the transaction that holds Django up.
        """
        unshare = ["unshare", "--pid", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.getuid() else [])]
        require("PID namespaces", run(*unshare, "true").returncode == 0)
        self.write_migration(INSERT, atomic=True)
        self.sql("SET ROLE shop; CREATE TABLE django_migrations (id serial, app text, name text, applied timestamptz)")
        blocker = self.hold_up(lock="django_migrations")
        pod = self.enterContext(running(*unshare, *command, cwd=self.folder, env=self.environment))
        # `unshare` itself ignores TERM.
        self.addCleanup(pod.kill)
        await_that("Django reads its table", self.waiting)
        os.kill(int(Path(f"/proc/{pod.pid}/task/{pod.pid}/children").read_text()), signal.SIGTERM)
        return pod, blocker

    def test_a_deleted_pod_does_not_migrate(self):
        pod, blocker = self.delete_a_pod(*POD_COMMAND)
        self.assertEqual(pod.wait(PATIENCE), 143)
        blocker.communicate("COMMIT;", PATIENCE)
        self.assertEqual(self.sql(ROWS), "0")

    def test_a_pod_that_is_deleted_during_the_check_migrates_without_the_trap(self):
        pod, blocker = self.delete_a_pod("sh", "-c", CHECKED_POD_LINE.partition("; ")[2])
        blocker.communicate("COMMIT;", PATIENCE)
        self.assertEqual((pod.wait(PATIENCE), self.sql(ROWS)), (0, "1"))

    def test_a_pod_that_is_deleted_during_the_check_does_not_migrate_with_the_trap(self):
        pod, blocker = self.delete_a_pod("sh", "-c", CHECKED_POD_LINE)
        blocker.communicate("COMMIT;", PATIENCE)
        self.assertEqual((pod.wait(PATIENCE), self.sql(ROWS)), (143, "0"))

    def test_a_term_after_the_check_reaches_the_migration(self):
        self.write_migration(INSERT, atomic=True)
        self.stop_the_holder(checks_connection=False, line=CHECKED_POD_LINE)
        self.assertEqual(self.sql(ROWS), "1")
