"""Runs the commands of docs/guide/RECIPES.md, each with only the settings that the page gives it.

Scripts stand in for the reader's jobs. test_ci_recipes.py has the recipes that hold a lock across CI steps.
"""

import contextlib
import functools
import itertools
import json
import os
import re
import shlex
import shutil
import signal
import socket
import ssl
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

from harness import BINARY, PATIENCE, ROOT, ServerTest, await_that, block, daily_schedule, require, run, running, said

# Notes the token of each run under a lock.
JOB = '[ -z "$TICKETING_TOKEN" ] || echo "$TICKETING_TOKEN" >>runs'
UNTIL_DONE = "until [ -e done ]; do sleep 0.1; done"

# Like a service whose image the deploys choose, it is written with the version that the plan has read.
SERVICE = """
data "terraform_remote_state" "deploy" {
  backend = "local"
  config  = { path = "deploy.tfstate" }
}
resource "terraform_data" "service" {
  provisioner "local-exec" { command = "echo ${data.terraform_remote_state.deploy.outputs.version} >running" }
}
"""


def apply_once(step: str) -> str:
    """Returns a migration tool, whose database is the file `applied`. Two that overlap both apply the step."""
    return f"grep -qs {step} applied || {{ sleep 0.2; echo {step} >>applied; }}"


def command_of(heading):
    """Returns the command of a recipe as a line for a shell."""
    text = block("guide/RECIPES.md", heading)
    if words := re.search(r"command: \[(.*)\]", text):
        return words[1].replace(",", "")
    return re.search("ticketing (lock|once) .*", text.replace("\\\n", ""))[0]


def commands_of(heading: str, prefix: str, index: int = 0) -> list[str]:
    """Returns the rest of each line of a recipe that has `prefix`."""
    return re.findall(f"{prefix}(.*)", block("guide/RECIPES.md", heading, index))


def due_at(recipe: str, hours_ago: int) -> str:
    """Moves a recipe's daily tick to a time before now, so that a test decides whether its calls are late."""
    hour, minute, zone = daily_schedule(recipe)
    tick = datetime.now(UTC) - timedelta(hours=hours_ago)
    return recipe.replace(f"{minute} {hour} * * *", f"{tick.minute} {tick.hour} * * *").replace(str(zone), "UTC")


def with_nodes(recipe: str, *ports: int) -> str:
    """Points the recipe for curl at HTTP ports on loopback."""
    return re.sub(r"lock1\.example\.net:8225( lock\d\.example\.net:8225)*", " ".join(f"127.0.0.1:{port}" for port in ports), recipe)


def arguments_in_tree(pid: int) -> str:
    """Returns the arguments of a process and its descendants, which any user can read."""
    # The first programs of a pipeline may be exiting.
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
        return Path(f"/proc/{pid}/cmdline").read_text() + "".join(arguments_in_tree(int(child)) for child in children)
    return ""


class Webhook(HTTPServer):
    """Keeps the bodies that are posted to it and the paths that are fetched, until its `with` block ends."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.keep(self.rfile.read(int(self.headers["Content-Length"])).decode())

        def do_GET(self) -> None:
            self.keep(self.path)

        def keep(self, text: str) -> None:
            self.server.received.append(text)
            self.send_response_only(204)
            self.end_headers()

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.received: list[str] = []
        threading.Thread(target=self.serve_forever).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class Recipes(ServerTest):
    def setUp(self) -> None:
        super().setUp()
        (self.folder / "ticketing-cluster").symlink_to(self.cluster.directory)
        source, install = (block("guide/RECIPES.md", "Connecting", index) for index in (0, 1))
        install = install.removeprefix("sudo ").replace("-o report", f"-o {os.getuid()}")
        self.assertEqual(self.code(self.localised(install)), 0)
        shutil.copy(self.cluster.clients / "ca.pem", self.folder / "ticketing-ca.pem")
        self.use_settings(said("sh", "-ec", f"{source}env", cwd=self.folder, env=self.environment))

    def localised(self, text: str) -> str:
        """Replaces the reader's hosts, folder and secret with those of the test."""
        for number, address in enumerate(self.cluster.addresses, 1):
            text = text.replace(f"lock{number}.example.net:5225", address)
        text = text.replace("${{ secrets.TICKETING_AUTH_TOKEN }}", (self.cluster.clients / "auth-token").read_text())
        return text.replace("/etc/ticketing-client", f"{self.folder}/client")

    def use_settings(self, text: str) -> None:
        """Replaces all settings of later commands with those in a crontab, a unit, a workflow or a manifest."""
        settings = re.findall(r'(TICKETING_\w+)(?:=|: |, value: )"?([^\s"}]+)', self.localised(text))
        self.assertIn("TICKETING_ADDRS", dict(settings))
        self.environment = {"PATH": self.environment["PATH"], **dict(settings)}
        if "secretName" in text:
            self.assertIn("mountPath: /etc/ticketing-client}", text)
            # The mode in which the kubelet mounts a secret.
            (self.folder / "client/auth-token").chmod(0o644)

    def follow(self, heading: str) -> str:
        """Adopts the settings of a recipe that has its own, and returns its command."""
        self.use_settings(block("guide/RECIPES.md", heading))
        return command_of(heading)

    def script(self, name, text):
        (self.folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.folder / name).chmod(0o755)

    def start(self, line):
        host = running("sh", "-c", line, cwd=self.folder, env=self.environment, stderr=subprocess.PIPE)
        return self.enterContext(host)

    def runs(self):
        (self.folder / "runs").touch()
        return [int(token) for token in (self.folder / "runs").read_text().split()]

    def use_admin_ports(self) -> None:
        self.environment["TICKETING_ADMIN_ADDRS"] = ",".join(f"127.0.0.1:{port}" for port in self.cluster.admin_ports)
        self.environment["TICKETING_ADMIN_TOKEN_FILE"] = str(next(self.cluster.directory.glob("nodes/*/admin-token")))

    def jobs(self) -> list[tuple[str, str]]:
        return [(job["key"], job["state"]) for job in json.loads(self.shell("ticketing jobs --json").stdout)["jobs"]]

    def shell(self, line: str) -> subprocess.CompletedProcess[str]:
        return run("sh", "-c", line, cwd=self.folder, env=self.environment)

    def code(self, line: str) -> int:
        return self.shell(line).returncode

    def check_runs_once(self, line):
        """The first host is stopped, the second takes over, and the third and a late one skip the job."""
        line = due_at(line, hours_ago=0)
        self.script("make-report", f"{JOB}; {UNTIL_DONE}")
        first = self.start(f"exec {line}")
        await_that("the first host runs the job", self.runs)
        others = [self.start(f"exec {line}") for _ in range(2)]
        first.terminate()
        await_that("another host takes over", lambda: len(self.runs()) == 2)
        (self.folder / "done").touch()
        self.assertEqual([host.wait(PATIENCE) for host in others], [0, 0])
        late = run("sh", "-c", line, cwd=self.folder, env=self.environment)
        self.assertEqual((late.returncode, late.stdout + late.stderr, len(self.runs())), (0, "", 2), late)

    def check_gives_up(self, line: str, label: str) -> None:
        """A call exits 75 with the holder's label."""
        ended = self.shell(line.replace("--wait 1h", "--wait 5s"))
        self.assertEqual(ended.returncode, 75, ended)
        self.assertIn(label, ended.stderr)

    def check_takes_its_turn(self, line, key, job, keys=1):
        self.script(job, JOB)
        token = self.acquire(key, lease=250)
        host = self.start(line)
        self.assertIn(key, host.stderr.readline(), "it says that it waits")
        self.assertEqual(self.runs(), [])
        said(BINARY, "release", key, str(token), env=self.cluster.client_settings)
        self.assertEqual((host.wait(PATIENCE), self.runs()), (0, [token + keys]))

    def test_cron_runs_a_job_once(self):
        self.check_runs_once(self.follow("cron"))

    def test_timers_run_a_job_once(self):
        self.check_runs_once(self.follow("systemd timers"))

    def test_pods_run_a_job_once(self):
        self.check_runs_once(self.follow("Kubernetes jobs"))

    def test_each_scheduler_has_the_schedule_of_its_command(self) -> None:
        forms = [
            ("cron", 0, "\n{minute} {hour} * * * report "),
            ("systemd timers", 1, "OnCalendar={hour:02}:{minute:02} {zone}\n"),
            ("Kubernetes jobs", 0, '"{minute} {hour} * * *"\n  timeZone: {zone}\n'),
        ]
        for heading, index, form in forms:
            hour, minute, zone = daily_schedule(command_of(heading))
            self.assertIn(form.format(hour=hour, minute=minute, zone=zone), block("guide/RECIPES.md", heading, index))

    def test_cron_has_something_to_mail_when_the_cluster_is_down(self) -> None:
        line = self.follow("cron").replace("--wait 1h", "--wait 1s")
        self.cluster.kill(*self.cluster.indexes)
        ended = run("sh", "-c", f"exec {line}", env=self.environment)
        self.assertEqual(ended.returncode, 69, ended)
        self.assertIn(self.cluster.addresses[0], ended.stderr)

    def test_a_monitor_notices_a_failed_job(self) -> None:
        (check,) = re.findall(r"(ticketing jobs --check) 2>&1", block("guide/JOBS.md", "Monitoring it", 1))
        line = self.follow("cron")
        self.use_admin_ports()
        # The recipes for timers and pods refer to this check.
        for code, prefix in [(0, "cron/"), (1, "timer/")]:
            self.script("make-report", f"exit {code}")
            self.assertEqual((self.code(line.replace("cron/", prefix)), self.code(check)), (code, code))

    def test_a_job_that_hangs_is_stopped_and_reported(self) -> None:
        self.script("make-report", "sleep 600")
        for heading in ("cron", "systemd timers", "Kubernetes jobs"):
            line = self.follow(heading)
            self.use_admin_ports()
            self.assertEqual(self.code(re.sub("--max-hold.30m", "--max-hold 5s", line)), 76)
        self.assertEqual(self.shell("ticketing jobs --json").stdout.count('"stopped at --max-hold"'), 3)

    def test_a_late_call_that_skips_gets_a_warning_unless_it_is_quiet(self) -> None:
        self.script("make-report", JOB)
        line = due_at(self.follow("systemd timers"), hours_ago=3)
        first, late, quiet = (self.shell(it).stderr for it in (line, line, line.replace("once", "once --quiet")))
        self.assertRegex(late, "warning: .* 3 hours after")
        self.assertEqual((first, quiet, len(self.runs())), ("", "", 1))

    def wrapped(self, key: str, line: str) -> str:
        """Returns the command of the cron recipe with another key, and with `line` in place of its `-c`."""
        return f"{self.follow('cron').partition('cron/report')[0]}{key} {line}"

    def test_only_pipefail_keeps_the_last_archive_when_a_pipeline_fails(self) -> None:
        line = command_of("Keeping the last good result")
        plain = line.replace("set -o pipefail; ", "")
        cases = [
            ("a", line, 0, (0, "a")),
            ("b", line, 3, (3, "a")),
            ("refused", plain, 3, (64, "a")),
            # As in a script, which `once` does not read.
            ("hidden", plain.replace("-c '", "-- sh -c '"), 3, (0, "")),
        ]
        for key, command, code, result in cases:
            self.script("make-report", f"[ {code} = 0 ] && printf {key} || exit {code}")
            ended = self.code(command.replace("cron/report", key))
            self.assertEqual((ended, self.shell("zcat report.gz").stdout), result)

    def test_a_wrapped_line_keeps_its_single_quotes(self) -> None:
        self.script("make-report", 'printf "%s," "$@"')
        ended = self.shell(self.wrapped("quotes", block("guide/RECIPES.md", "Wrapping an existing line")))
        self.assertEqual(ended.stdout, "--title,Daily sales,", ended)

    def test_a_guard_is_no_failure_in_an_if(self) -> None:
        guarded = block("guide/RECIPES.md", "Wrapping an existing line", 1)
        self.script("make-report", f"{JOB}; exit 3")
        self.assertEqual(self.code(self.wrapped("and", "-c '[ -e orders.csv ] && make-report'")), 1)
        self.assertEqual((self.code(self.wrapped("idle", guarded)), self.runs()), (0, []))
        (self.folder / "orders.csv").touch()
        self.assertEqual((self.code(self.wrapped("busy", guarded)), len(self.runs())), (3, 1))

    def test_a_ping_after_the_job_hides_its_failure_unless_the_line_keeps_its_code(self) -> None:
        require("curl", shutil.which("curl"))
        webhook = self.enterContext(Webhook())
        cured = self.wrapped("cured", block("guide/RECIPES.md", "Wrapping an existing line", 2))
        control = self.wrapped("control", "-c 'make-report; curl $PING_URL/$?'")
        self.use_admin_ports()
        self.environment["PING_URL"] = webhook.url
        self.script("make-report", "exit 3")
        self.assertEqual((self.code(cured), self.code(control), webhook.received), (3, 0, ["/3", "/3"]))
        self.assertEqual(dict(self.jobs()), {"cured": "failed", "control": "ok"})

    def test_a_job_that_leaves_a_process_behind_fails(self) -> None:
        self.script("make-report", "sleep 600 &")
        line = self.wrapped("background", "-c make-report")
        self.use_admin_ports()
        self.assertEqual((self.code(line), self.jobs()), (1, [("background", "failed")]))

    def test_a_job_under_setsid_may_leave_a_process_behind(self) -> None:
        self.script("make-report", "timeout 60 sh -c 'until [ -e ended ]; do sleep 0.1; done; : >survived' >/dev/null 2>&1 &")
        line = self.wrapped("helper", block("guide/RECIPES.md", "Wrapping an existing line", 3))
        self.use_admin_ports()
        self.assertEqual((self.code(line), self.jobs()), (0, [("helper", "ok")]))
        (self.folder / "ended").touch()
        await_that("the helper continues", (self.folder / "survived").exists)

    def test_retries_sleep_longer_each_time_and_end_with_the_third(self) -> None:
        line = due_at(command_of("Spacing out retries"), hours_ago=0)
        self.script("sleep", 'echo "$1" >>runs')
        self.script("make-report", "exit 3")
        hosts = [self.start(f"exec {line}") for _ in range(4)]
        self.assertEqual((sorted(host.wait(PATIENCE) for host in hosts), self.runs()), ([1, 3, 3, 3], [0, 300, 600]))

    def test_no_job_follows_a_failed_one(self) -> None:
        line = due_at(block("guide/RECIPES.md", "A job that needs another's success"), hours_ago=1)
        self.script("import.sh", "echo 1 >>runs; exit 3")
        self.script("make-report", "echo 2 >>runs")
        hosts = [self.start(line) for _ in range(3)]
        self.assertEqual((sorted(host.wait(PATIENCE) for host in hosts), self.runs()), ([1, 1, 3], [1]))

    def test_a_job_follows_once_when_another_host_has_taken_the_first_over(self) -> None:
        line = due_at(block("guide/RECIPES.md", "A job that needs another's success"), hours_ago=1)
        self.script("import.sh", 'echo 1 >>runs; [ "$TICKETING_ATTEMPT" = 2 ] || kill $$')
        self.script("make-report", "echo 2 >>runs")
        hosts = [self.start(line) for _ in range(3)]
        self.assertEqual((sorted(host.wait(PATIENCE) for host in hosts), self.runs()), ([0, 0, 143], [1, 1, 2]))
        self.assertNotIn("cron/report", "".join(host.stderr.read() for host in hosts))

    def test_a_quieter_monitor_leaves_out_only_pauses_and_jobs_with_a_recent_success(self) -> None:
        require("jq", shutil.which("jq"))
        monitor = block("guide/RECIPES.md", "A quieter monitor")
        pause, resume = block("guide/RECIPES.md", "Pausing a job").splitlines()
        self.use_admin_ports()

        def await_mail(minutes_later: int, *lines: str) -> None:
            later = monitor.replace("| jq", f"| jq '.now_unix_ms += {minutes_later * 60000}' | jq")
            await_that(f"it prints {lines}", lambda: self.shell(f"exec 2>&1; {later}").stdout.splitlines() == list(lines))

        await_mail(0, "jobs are missing: run ticketing jobs --check")
        calls = [f"--remember 1h --id {call}" for call in ("1 good -- true", "1 often -- true", "2 often -- false")]
        calls.append("--per 1 --grace 1 cron/report -- true")
        self.assertEqual([self.code(f"ticketing once --wait 1m {call}") for call in calls], [0, 0, 1, 0])
        self.assertEqual(self.code(pause), 0)
        await_that("the job is overdue", lambda: ("cron/report", "overdue") in self.jobs())
        await_mail(20)
        await_mail(30, "often needs attention: exit 1")
        self.assertEqual(self.code(resume), 0)
        await_mail(30, "cron/report needs attention: overdue", "often needs attention: exit 1")
        self.assertEqual(self.code("ticketing once --id 1 --remember 1h new -- false"), 1)
        await_mail(0, "new needs attention: exit 1")
        self.cluster.kill(*self.cluster.indexes)
        outage = self.shell(monitor)
        self.assertEqual((outage.returncode, "no node responded" in outage.stderr), (69, True))

    def test_a_failed_job_is_run_again(self) -> None:
        line = due_at(self.follow("cron") + "\n" + block("guide/RECIPES.md", "Running a job now"), hours_ago=3)
        line, forget, again = line.splitlines()
        self.use_admin_ports()
        self.script("make-report", "exit 3")
        self.assertEqual(self.code(line), 3)
        self.script("make-report", JOB)
        (own_id,) = re.findall('`(--id "manual.*?)`', (ROOT / "docs/guide/RECIPES.md").read_text())
        extra = re.sub(r"--schedule .* --tz \S+", own_id, again)
        self.assertEqual((self.code(extra), len(self.runs()), self.code("ticketing jobs --check")), (0, 1, 1))
        self.assertEqual((self.code(forget), self.code(forget), self.code(again)), (0, 79, 0))
        self.assertEqual((len(self.runs()), self.code("ticketing jobs --check")), (2, 0))

    def test_a_paused_job_runs_when_it_is_resumed(self) -> None:
        line, (pause, resume) = self.follow("cron"), block("guide/RECIPES.md", "Pausing a job").splitlines()
        self.script("make-report", JOB)
        self.assertEqual(self.code(pause), 0)
        self.check_gives_up(line, "paused until Monday")
        waiting = self.start(f"exec {line}")
        await_that("it waits", lambda: self.cluster.metric(self.cluster.leader(), "waiters") == 1)
        self.assertEqual((self.runs(), self.code(resume), waiting.wait(PATIENCE), len(self.runs())), ([], 0, 0, 1))

    def test_a_paused_job_that_is_overdue_names_its_holder(self) -> None:
        (reason,) = re.findall("`(paused: .*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        pause, _ = block("guide/RECIPES.md", "Pausing a job").splitlines()
        self.use_admin_ports()
        self.assertEqual([self.code(line) for line in ("ticketing once --per 1 --grace 1 --wait 1m cron/report -- true", pause)], [0, 0])
        await_that("the job is overdue", lambda: self.jobs() == [("cron/report", "overdue")])
        self.assertIn(reason, self.shell("ticketing jobs").stdout)

    def runner_and_standby(self, flags: str = "") -> tuple[str, subprocess.Popen[str], subprocess.Popen[str]]:
        """Returns the cron job's command and two hosts. The first runs it, and after a TERM continues until `done` exists."""
        line = due_at(self.follow("cron"), hours_ago=0).replace("once", f"once --lease 250 --kill-after 200 {flags}")
        self.use_admin_ports()
        self.script("make-report", f"trap 'touch stopping' TERM; {JOB}; {UNTIL_DONE}; touch stopped-$TICKETING_TOKEN")
        runner = self.start(f"exec {line}")
        await_that("the first host runs the job", self.runs)
        standby = self.start(f"exec {line}")
        self.addCleanup((self.folder / "done").touch)
        await_that("the second host waits", lambda: "1 waiter" in self.shell("ticketing inspect cron/report").stdout)
        return line, runner, standby

    def force_behind_a_pause(self, lease: str = "2h") -> int:
        """Runs the commands that cancel a run, and returns the exit code of `acquire`."""
        pause, inspect, force = block("guide/RECIPES.md", "Cancelling a run").splitlines()
        pausing = self.start(f"exec {pause.removesuffix('&').replace('2h', lease)}")
        token = await_that("the pause is queued", lambda: re.search(r"(?s)token (\d+).*urgent", self.shell(inspect).stdout))[1]
        self.assertEqual(self.code(force.replace("TOKEN", token)), 0)
        await_that("the work gets TERM", (self.folder / "stopping").exists)
        return pausing.wait(PATIENCE)

    def cancel(self, runner: subprocess.Popen[str]) -> None:
        """Follows the recipe, and lets the work stop only when the pause has begun."""
        self.assertEqual(self.force_behind_a_pause(), 0)
        (self.folder / "done").touch()
        self.assertEqual((runner.wait(PATIENCE), len(self.runs())), (76, 1))
        await_that("the job is interrupted", lambda: self.jobs() == [("cron/report", "interrupted")])

    def end_pause(self) -> None:
        (release,) = re.findall("`(ticketing release --holder pause.*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        self.assertEqual(self.code(release), 0)

    def test_without_a_pause_a_forced_release_starts_a_second_copy_beside_the_first(self) -> None:
        self.runner_and_standby()
        *_, force = block("guide/RECIPES.md", "Cancelling a run").splitlines()
        self.assertEqual(self.code(force.replace("TOKEN", str(self.runs()[0]))), 0)
        await_that("the second copy starts", lambda: len(self.runs()) == 2 and (self.folder / "stopping").exists())
        (self.folder / "done").touch()
        await_that("the first copy was still running", (self.folder / f"stopped-{self.runs()[0]}").exists)

    def test_a_cancelled_run_is_repeated_only_when_the_pause_is_released(self) -> None:
        _, runner, standby = self.runner_and_standby()
        self.cancel(runner)
        self.assertEqual((standby.poll(), len(self.runs())), (None, 1))
        self.end_pause()
        self.assertEqual((standby.wait(PATIENCE), len(self.runs())), (0, 2))

    def test_a_cancelled_run_is_repeated_when_the_pause_expires(self) -> None:
        *_, standby = self.runner_and_standby()
        # On a busy machine this lease can end before `acquire` has printed it.
        self.force_behind_a_pause(lease="5s")
        (self.folder / "done").touch()
        self.assertEqual((standby.wait(PATIENCE), len(self.runs())), (0, 2))

    def test_a_cancelled_run_stays_dropped_until_a_late_call(self) -> None:
        line, runner, standby = self.runner_and_standby()
        self.cancel(runner)
        # A call with a short wait stands in for the standby, which would wait for an hour.
        standby.terminate()
        standby.wait(PATIENCE)
        self.check_gives_up(line, "pause")
        self.end_pause()
        self.assertEqual((self.jobs(), len(self.runs())), ([("cron/report", "interrupted")], 1))
        self.assertEqual((self.code(line), len(self.runs())), (0, 2))

    def test_a_cancelled_run_with_at_most_once_is_not_repeated(self) -> None:
        _, runner, standby = self.runner_and_standby("--at-most-once")
        self.cancel(runner)
        self.end_pause()
        self.assertEqual((standby.wait(PATIENCE), len(self.runs())), (1, 1))

    def job_and_its_rename(self) -> list[str]:
        lines = due_at(self.follow("cron") + "\n" + block("guide/RECIPES.md", "Renaming a job"), hours_ago=3)
        self.use_admin_ports()
        return lines.split("\n", 1)

    def test_a_renamed_job_is_not_repeated_under_either_key(self) -> None:
        old, rename = self.job_and_its_rename()
        self.script("make-report", JOB)
        self.assertEqual([self.code(line) for line in (old, rename, old.replace("cron/report", "cron/sales"))], [0] * 3)
        self.check_gives_up(old, "renamed to")
        self.assertEqual((len(self.runs()), self.jobs()), (1, [("cron/sales", "ok")]))

    def test_only_the_check_keeps_a_rename_from_hiding_a_failure(self) -> None:
        old, rename = self.job_and_its_rename()
        self.script("make-report", "exit 3")
        self.assertEqual((self.code(old), self.code(rename), self.jobs()), (3, 1, [("cron/report", "failed")]))
        unchecked = rename.replace("ticketing jobs --check cron/report &&", "")
        self.assertEqual((self.code(unchecked), self.jobs()), (0, [("cron/sales", "ok")]))

    def rename_during_a_run_that_fails(self, old: str, rename: str) -> int:
        self.script("make-report", f"{JOB}; {UNTIL_DONE}; exit 3")
        runner = self.start(f"exec {old}")
        await_that("the job runs", self.runs)
        renaming = self.start(rename)
        self.assertIn("waiting for", renaming.stderr.readline())
        (self.folder / "done").touch()
        self.assertEqual(runner.wait(PATIENCE), 3)
        return renaming.wait(PATIENCE)

    def test_without_the_second_check_a_rename_hides_the_failure_of_a_run_in_progress(self) -> None:
        old, rename = self.job_and_its_rename()
        before, _, after = rename.rpartition("ticketing jobs --check cron/report &&")
        self.assertEqual((self.rename_during_a_run_that_fails(old, before + after), self.jobs()), (0, [("cron/sales", "ok")]))

    def test_a_rename_that_the_second_check_has_stopped_can_be_finished(self) -> None:
        old, rename = self.job_and_its_rename()
        self.assertEqual((self.rename_during_a_run_that_fails(old, rename), self.jobs()), (1, [("cron/report", "failed")]))
        self.check_gives_up(old, "renamed to")
        (release,) = re.findall("`(ticketing release --holder renamed.*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        self.script("make-report", JOB)
        forget = f"{old.partition(' -c ')[0]} --forget"
        self.assertEqual([self.code(line) for line in (release, forget, old, rename)], [0] * 4)
        self.assertEqual((len(self.runs()), self.jobs()), (2, [("cron/sales", "ok")]))

    def monitor_for(self, url: str) -> str:
        """Sets a webhook up as the recipe says, and returns its script."""
        ((line, path),) = re.findall("`(url = .*?)` into `(.*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        (self.folder / "webhook").write_text(line.replace("https://…", url))
        self.use_admin_ports()
        return block("guide/RECIPES.md", "Failures to a webhook").replace(path, f"{self.folder}/webhook")

    def test_curl_shows_the_url_of_a_webhook_to_other_users_unless_it_comes_from_a_file(self) -> None:
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        server.settimeout(PATIENCE)
        url = f"http://127.0.0.1:{server.getsockname()[1]}/secret"
        # The monitor has something to report, because no job is known.
        cured = self.monitor_for(url)
        self.environment["WEBHOOK_URL"] = url
        for script, is_shown in [(cured, False), (re.sub(r"--config \S+", '"$WEBHOOK_URL"', cured), True)]:
            host = self.start(script)
            with server.accept()[0]:
                arguments = arguments_in_tree(host.pid)
            self.assertEqual(("curl\0" in arguments, url in arguments), (True, is_shown))

    def test_a_webhook_gets_failures_and_outages(self) -> None:
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        line, webhook = self.follow("cron"), self.enterContext(Webhook())
        check = self.monitor_for(webhook.url)

        def posted(script: str = check) -> str:
            webhook.received.clear()
            self.assertEqual(self.code(script), 0)
            return "".join(json.loads(body)["text"] or "an empty text" for body in webhook.received)

        self.script("make-report", "exit 0")
        self.assertEqual(self.code(line), 0)
        # A busy machine can give the cluster problems of its own for a while.
        await_that("nothing is posted", lambda: not posted())
        self.script("make-report", "exit 3")
        self.assertEqual(self.code(line.replace("cron/report", "backup")), 3)
        await_that("the failure is posted", lambda: re.search("(?s)backup.*exit 3", posted()))
        await_that("a prefix hides it", lambda: not posted(check.replace("jobs --check", "jobs --check cron/")))
        self.cluster.kill(2)
        self.assertIn(f"no status from 127.0.0.1:{self.cluster.admin_ports[2]}", posted())
        self.cluster.kill(0, 1)
        self.assertIn(f"no node responded: 127.0.0.1:{self.cluster.admin_ports[0]}", posted())

    def fail_jobs(self, count: int) -> None:
        """Uses HTTP, which is far quicker than a process for each."""
        headers = {"Authorization": f"Bearer {self.auth_token()}"}
        context, port = ssl.create_default_context(cafile=self.cluster.clients / "ca.pem"), self.cluster.http_ports[0]

        def fail(numbers: range) -> None:
            with contextlib.closing(HTTPSConnection("127.0.0.1", port, timeout=PATIENCE, context=context)) as connection:

                def post(route: str, **fields: object) -> dict[str, object] | None:
                    connection.request("POST", f"/v1/{route}", json.dumps(fields), headers)
                    reply = json.load(response := connection.getresponse())
                    return reply if response.status == 200 else None

                def has_failed(key: str) -> bool:
                    """A busy machine can cause an election, so this may need another try."""
                    begun = post("once", key=key, id="tonight", remember="1h", wait=60, label="app@web-1.example.net pid 4711")
                    return bool(begun and ("record" in begun or post("finish", handle=begun["handle"], ok=False, reason="exit 3")))

                for number in numbers:
                    await_that("the job fails", functools.partial(has_failed, f"reports/monthly-invoices/tenant-{number}"))

        with ThreadPoolExecutor(20) as pool:
            list(pool.map(fail, (range(first, count, 20) for first in range(20))))

    def test_a_webhook_gets_a_report_that_is_too_long_for_an_argument(self) -> None:
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        webhook = self.enterContext(Webhook())
        cured = self.monitor_for(webhook.url)
        control = re.sub(r"printf .* jq -Rs .*\|", """jq -n --arg text "$problems" '{text: $text}' |""", cured)
        self.fail_jobs(1000)

        def posted(script: str) -> str:
            self.assertEqual(self.code(script), 0)
            return webhook.received.pop()

        await_that("the report is posted", lambda: re.search(r"(?s)1,?000 failed.*exit 3", json.loads(posted(cured))["text"]))
        await_that("the control posts an empty body", lambda: posted(control) == "")

    def auth_token(self) -> str:
        return (self.cluster.clients / "auth-token").read_text().strip()

    def shows_the_token(self, script: str, key: str) -> bool:
        """Makes a script's `curl` wait for its key, and looks for the auth token in the arguments of its processes."""
        token = self.acquire(key, lease=250)
        host = self.start(script)
        await_that("curl waits", lambda: self.cluster.metric(self.cluster.leader(), "waiters") == 1)
        arguments = arguments_in_tree(host.pid)
        self.assertIn("--cacert\0", arguments)
        self.assertEqual((self.code(f"ticketing release {key} {token}"), host.wait(PATIENCE)), (0, 0))
        return self.auth_token() in arguments

    def test_curl_shows_the_token_to_other_users_unless_it_comes_on_standard_input(self) -> None:
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        self.script("make-report", "")
        recipe = with_nodes(block("guide/RECIPES.md", "A job with curl"), *self.cluster.http_ports)
        example = self.http_example("Acquire, renew, release").replace('"wait": 10', '"wait": 255')
        for script, key in [(recipe, "http/report"), (example, "nightly-report")]:
            control = script.replace("-H @-", '-H "$(cat)"')
            self.assertEqual([self.shows_the_token(it, key) for it in (script, control)], [False, True], key)

    def test_curl_runs_a_job_once_and_reports_a_failure(self) -> None:
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        recipe = due_at(block("guide/RECIPES.md", "A job with curl") + "# " + command_of("cron"), hours_ago=3)
        recipe, cron = recipe.rsplit("# ", 1)
        scripts = [with_nodes(recipe, port) for port in self.cluster.http_ports]
        for code, codes in [(0, [0, 0, 0]), (3, [1, 1, 3])]:
            self.script("make-report", f"echo {code} >>runs; exit {code}")
            hosts = [self.start(script.replace("http/", f"http/{code}")) for script in scripts]
            self.assertEqual(sorted(host.wait(PATIENCE) for host in hosts), codes)
            errors = [host.stderr.read() for host in hosts]
            self.assertEqual(sum("3 hours after" in error for error in errors), 2, errors)
            self.assertEqual(sum("failed" in error for error in errors), 3 if code else 0, errors)
        self.use_admin_ports()
        self.assertIn('"exit 3"', self.shell("ticketing jobs --json http/3").stdout)
        # The command line names the same run.
        self.assertEqual((self.code(cron.replace("cron/", "http/0")), self.runs()), (0, [0, 3]))

    def begin_with_curl(self, *ports: int, recipe: str = "") -> subprocess.Popen[str]:
        """Starts the recipe with nodes at these ports. Its job runs until the file `done` exists."""
        require("curl or jq", shutil.which("curl") and shutil.which("jq"))
        self.script("make-report", f"echo 0 >>runs; {UNTIL_DONE}")
        host = self.start(with_nodes(recipe or self.curl_recipe, *ports))
        await_that("the job runs", self.runs)
        return host

    @functools.cached_property
    def curl_recipe(self) -> str:
        return due_at(block("guide/RECIPES.md", "A job with curl"), hours_ago=3)

    def check_curl_ran_once(self, host: subprocess.Popen[str]) -> None:
        self.assertEqual(host.wait(PATIENCE), 0, host.stderr.read())
        self.assertEqual((self.code(with_nodes(self.curl_recipe, self.cluster.http_ports[1])), self.runs()), (0, [0]))

    def test_curl_records_a_run_although_its_only_node_is_down_for_a_minute(self) -> None:
        host = self.begin_with_curl(self.cluster.http_ports[0])
        self.cluster.kill(0)
        (self.folder / "done").touch()
        with self.assertRaises(subprocess.TimeoutExpired):
            host.wait(60)
        self.cluster.start(0)
        self.check_curl_ran_once(host)

    def test_curl_records_a_run_on_another_node_while_the_first_is_unreachable(self) -> None:
        host = self.begin_with_curl(*self.cluster.http_ports)
        self.cluster.kill(0)
        # It never accepts a connection.
        with socket.create_server(("127.0.0.1", self.cluster.http_ports[0])):
            (self.folder / "done").touch()
            self.check_curl_ran_once(host)

    def test_curl_records_a_run_after_a_hang_up(self) -> None:
        host = self.begin_with_curl(self.cluster.http_ports[0])
        self.cluster.kill(0)
        with socket.create_server(("127.0.0.1", self.cluster.http_ports[0])) as proxy:
            proxy.settimeout(PATIENCE)
            (self.folder / "done").touch()
            proxy.accept()[0].close()
        self.cluster.start(0)
        self.check_curl_ran_once(host)

    def test_curl_does_not_repeat_the_finish_of_a_lost_lock(self) -> None:
        host = self.begin_with_curl(*self.cluster.http_ports, recipe=self.curl_recipe.replace('"lease": 240', '"lease": 10'))
        self.acquire("http/report", lease=250)
        (self.folder / "done").touch()
        self.assertEqual(host.wait(PATIENCE), 1)
        self.assertRegex(host.stderr.read(), r"^(?:(?!error: 410).*\n)*.*error: 410\n.*may run again\n$")

    def test_curl_gives_the_finish_up_after_ten_minutes(self) -> None:
        host = self.begin_with_curl(self.cluster.http_ports[0])
        self.cluster.kill(0)
        # Each reading of the clock is a minute later.
        self.script("date", "echo >>minutes; echo $(($(wc -l <minutes) * 60))")
        (self.folder / "done").touch()
        self.assertEqual(host.wait(PATIENCE), 1)
        self.assertRegex(host.stderr.read(), r"(curl: .*\n){9}.*may run again\n$")

    def test_replicas_get_different_worker_ids(self) -> None:
        self.script("worker", f'echo "$2" >>runs; {UNTIL_DONE}')
        for _ in range(3):
            self.start(f"exec {command_of('A worker id for each replica')}")
        await_that("all three run", lambda: len(self.runs()) == 3)
        self.assertEqual(sorted(self.runs()), [0, 1, 2])

    def test_a_pod_that_replaces_a_failed_one_fails_too_and_repeats_the_job_only_with_retry_failed(self) -> None:
        self.script("make-report", f"{JOB}; exit 3")
        line = due_at(self.follow("Kubernetes jobs"), hours_ago=0)
        self.assertEqual(([self.code(line) for _ in range(3)], len(self.runs())), ([3, 1, 1], 1))
        retrying = line.replace("job/report", "--retry-failed job/retried")
        self.assertEqual(([self.code(retrying) for _ in range(3)], len(self.runs())), ([3, 3, 3], 4))

    def test_a_pod_that_replaces_an_evicted_one_runs_the_job_although_that_exited_0(self) -> None:
        self.script("make-report", f"trap 'exit 0' TERM; {JOB}; {UNTIL_DONE}")
        line = due_at(self.follow("Kubernetes jobs"), hours_ago=0)
        evicted = self.start(f"exec {line}")
        await_that("the job runs", self.runs)
        evicted.terminate()
        self.assertEqual(evicted.wait(PATIENCE), 143)
        (self.folder / "done").touch()
        self.assertEqual((self.code(line), len(self.runs())), (0, 2))

    def test_a_deploy_waits_for_the_last_of_two_freezes(self) -> None:
        recipe = block("guide/RECIPES.md", "A deploy freeze")
        freezes, thaws = zip(recipe.splitlines(), recipe.replace("sale", "audit").splitlines())
        self.script("deploy.sh", JOB)
        self.assertEqual([self.code(line) for line in (*freezes, thaws[0])], [0, 0, 0])
        deploy = self.start(f"exec {command_of('CI deploys')}")
        self.assertIn("waiting for", deploy.stderr.readline())
        self.assertIn("freeze-audit until", deploy.stderr.readline())
        # A further freeze overtakes that deploy.
        self.assertEqual([self.code(line) for line in (freezes[0], thaws[1])], [0, 0])
        self.assertEqual((deploy.poll(), self.runs()), (None, []))
        self.assertEqual((self.code(thaws[0]), deploy.wait(PATIENCE), len(self.runs())), (0, 0, 1))

    def test_a_blocked_caller_learns_the_name_of_a_freeze_and_the_time_left(self) -> None:
        freeze, _ = block("guide/RECIPES.md", "A deploy freeze").splitlines()
        self.assertEqual(self.code(freeze.replace("forever", "3d")), 0)
        self.environment["TICKETING_ADMIN_ADDRS"] = ",".join(f"127.0.0.1:{port}" for port in self.cluster.admin_ports)
        deploy = self.start(f"exec {command_of('CI deploys')}")
        self.assertIn("waiting for", deploy.stderr.readline())
        self.assertRegex(deploy.stderr.readline(), 'as "freeze-sale".* left')

    def test_a_third_machine_reboots_when_one_is_back(self) -> None:
        def command(index: int, machine: str, host: str) -> str:
            self.use_settings(block("guide/RECIPES.md", "Rolling reboots", index))
            (arguments,) = commands_of("Rolling reboots", "ExecStart=ticketing ", index)
            return f"exec ticketing {arguments}".replace("%m", machine * 32).replace("%H", host)

        (no_permit,) = commands_of("Rolling reboots", "SuccessExitStatus=", 1)
        self.assertEqual([self.code(command(0, machine, f"web-{machine}")) for machine in "aab"], [0, 0, 0])
        third = self.start(command(0, "c", "web-c"))
        self.assertIn("waiting for", third.stderr.readline())
        # After the boot, DHCP has not named the host yet.
        self.assertEqual((self.code(command(1, "d", "localhost")), third.poll()), (int(no_permit), None))
        self.assertEqual(self.code(command(1, "a", "localhost")), 0)
        self.assertEqual(third.wait(PATIENCE), 0)

    def test_a_deploy_takes_its_turn(self):
        self.check_takes_its_turn(self.follow("CI deploys"), "deploy/production", "deploy.sh")

    def test_a_cancelled_deploy_is_warned_and_frees_the_lock(self) -> None:
        self.script("deploy.sh", f"trap 'touch warned; exit 1' INT TERM; {JOB}; {UNTIL_DONE}")
        self.follow("CI deploys")
        (step,) = commands_of("CI deploys", "run: ")
        runners = {
            "GitHub": (step, os.kill, signal.SIGINT),
            "GitLab": (step.removeprefix("exec "), os.killpg, signal.SIGTERM),
        }
        for runner, (line, send, number) in runners.items():
            (self.folder / "runs").write_text("")
            (self.folder / "step").write_text(f"{line}\n")
            # A test that runs in the background has inherited that INT is ignored.
            shell = ["env", "--default-signal=INT", "bash", "-e", "step"]
            job = self.enterContext(running(*shell, cwd=self.folder, env=self.environment, start_new_session=True))
            await_that("the deploy runs", self.runs)
            send(job.pid, number)
            await_that(f"the deploy is warned on {runner}", (self.folder / "warned").exists)
            (self.folder / "warned").unlink()
            # Less than the lease, so only a release can free the lock.
            self.assertEqual(self.code("ticketing lock --wait 40 deploy/production -- true"), 0, runner)

    def test_systemd_accepts_the_units(self) -> None:
        require("systemd", shutil.which("systemd-analyze"))
        self.script("check-health", "")
        names = []
        for heading, index in itertools.product(("systemd timers", "Rolling reboots"), (0, 1)):
            text = block("guide/RECIPES.md", heading, index)
            names.append(f"./{text.splitlines()[0].rsplit('/')[-1]}")
            # systemd looks for programs in the system's folders only.
            text = text.replace("=ticketing ", f"={BINARY} ").replace("=check-", f"={self.folder}/check-")
            (self.folder / names[-1]).write_text(text)
        verified = run("systemd-analyze", "verify", *names, cwd=self.folder)
        self.assertEqual(verified.returncode, 0, verified)
        self.assertNotIn(str(self.folder), verified.stderr, "there is no warning about them")

    def apply_behind_a_deploy(self, line: str) -> str:
        """Version 2 is deployed while the line waits for its turn. Returns the version that runs after the apply."""

        def deploy(version: str) -> None:
            state = {"version": 4, "outputs": {"version": {"type": "string", "value": version}}}
            (self.folder / "deploy.tfstate").write_text(json.dumps(state))

        for name in ("terraform.tfstate", "running"):
            (self.folder / name).unlink(missing_ok=True)
        deploy("1")
        token = self.acquire("deploy/production", lease=250)
        host = self.start(line)
        self.assertIn("waiting for", host.stderr.readline())
        deploy("2")
        self.assertFalse((self.folder / "running").exists())
        self.assertEqual((self.code(f"ticketing release deploy/production {token}"), host.wait(PATIENCE)), (0, 0))
        return (self.folder / "running").read_text().strip()

    def test_an_apply_undoes_the_deploy_that_it_waited_for_unless_it_plans_under_the_lock(self) -> None:
        tofu = shutil.which("tofu")
        require("OpenTofu", tofu)
        self.script("terraform", f'exec {tofu} "$@"')
        (self.folder / "main.tf").write_text(SERVICE)
        cured = block("guide/RECIPES.md", "Terraform")
        control = f"terraform plan -out=plan && {cured.replace('-auto-approve', 'plan')}"
        self.assertEqual([self.apply_behind_a_deploy(line) for line in (cured, control)], ["2", "1"])

    def test_replicas_start_only_after_a_migration_has_succeeded(self) -> None:
        line = self.follow("Init containers")
        self.script("manage.py", "exit 3")
        self.assertEqual([self.code(line) for _ in range(2)], [3, 3])
        self.script("manage.py", f"{JOB}; {apply_once('schema')}")
        token = self.acquire("shop/schema", lease=250)
        replicas = [self.start(f"exec {line}") for _ in range(2)]
        await_that("both wait", lambda: self.cluster.metric(self.cluster.leader(), "waiters") == 2)
        self.assertEqual((self.runs(), self.code(f"ticketing release shop/schema {token}")), ([], 0))
        self.assertEqual(([replica.wait(PATIENCE) for replica in replicas], len(self.runs())), ([0, 0], 2))
        self.assertEqual((self.folder / "applied").read_text(), "schema\n")

    def test_a_restored_database_is_migrated_again(self) -> None:
        line = self.follow("Init containers")
        self.script("manage.py", apply_once("schema"))
        for _ in range(2):
            (self.folder / "applied").write_text("backup\n")
            self.assertEqual((self.code(line), (self.folder / "applied").read_text()), (0, "backup\nschema\n"))

    def test_a_second_step_runs_under_the_key_of_the_migration(self) -> None:
        line = self.follow("Init containers")
        self.script("manage.py", apply_once("schema"))
        self.script("seed", apply_once("rows"))
        seed = line.replace("-- ./manage.py migrate", "-- seed")
        self.assertEqual([self.code(line), self.code(seed)], [0, 0])
        self.assertEqual((self.folder / "applied").read_text(), "schema\nrows\n")

    def test_a_long_migration_is_cancelled_with_its_lock_and_fenced(self) -> None:
        psql = self.start_postgresql()
        said(*psql, input=block("guide/FENCING.md", "PostgreSQL").split("\n\n")[0])
        (self.folder / "migrate.sql").write_text(block("guide/RECIPES.md", "A long migration", 1))
        changes, line = self.folder / "changes.sql", command_of("A long migration")
        sleeping = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep';"

        changes.write_text("CREATE TABLE shop AS SELECT pg_sleep(600)::text;")
        host = self.start(f"exec {line}")
        await_that("the statement runs", lambda: said(*psql, input=sleeping))
        said(BINARY, "release", "shop/schema", "1", env=self.environment)
        self.assertEqual((host.wait(PATIENCE), said(*psql, input=sleeping)), (76, ""))

        changes.write_text("CREATE TABLE shop ();")
        self.assertEqual(self.code(line), 0)
        changes.write_text("DROP TABLE shop;")
        self.assertEqual(self.code("TICKETING_TOKEN=1 psql -f migrate.sql"), 3)
        self.assertEqual(said(*psql, input="SELECT count(*) FROM shop;"), "0")

    def test_a_leader_is_found_and_succeeded(self) -> None:
        self.script("scheduler", f"{JOB}; {UNTIL_DONE}; rm done")
        # `timeout` passes TERM to its whole group, so no candidate outlives the test.
        loop = shlex.quote(block("guide/RECIPES.md", "Leader election"))
        for _ in range(2):
            self.start(f"exec timeout {PATIENCE} sh -c {loop}")
        for terms in (1, 2):
            await_that("there is a new leader", lambda terms=terms: len(self.runs()) == terms)
            found = said("sh", "-c", block("guide/RECIPES.md", "Finding the leader"), env=self.environment)
            leader = {"token": self.runs()[-1], "label": f"{socket.gethostname()}:8080"}
            self.assertEqual(json.loads(found)["holders"], [leader])
            (self.folder / "done").touch()

    def check_admits(self, lines: list[str], together: int) -> None:
        """The first `together` commands run at the same time, and the last one only after them."""
        hosts = [self.start(f"exec {line}") for line in lines[:together]]
        await_that("they run together", lambda: len(self.runs()) == together)
        hosts.append(self.start(f"exec {lines[-1]}"))
        self.assertIn("waiting for", hosts[-1].stderr.readline())
        self.assertEqual(len(self.runs()), together)
        (self.folder / "done").touch()
        self.assertEqual([host.wait(PATIENCE) for host in hosts], [0] * (together + 1))
        self.assertEqual(len(self.runs()), together + 1)

    def test_a_writer_waits_for_the_readers(self) -> None:
        for name in ("report.sh", "rebuild.sh"):
            self.script(name, f"{JOB}; {UNTIL_DONE}")
        reader, writer = block("guide/RECIPES.md", "Readers and writers").splitlines()
        self.check_admits([reader, reader, writer], 2)

    def test_a_fourth_export_waits(self) -> None:
        self.script("export.sh", f"{JOB}; {UNTIL_DONE}")
        self.check_admits([command_of("A semaphore")] * 4, 3)

    def test_a_transfer_waits_for_either_account(self) -> None:
        self.check_takes_its_turn(command_of("Several keys"), "account/alice", "transfer.sh", keys=2)

    def test_two_hosts_do_each_batch_of_a_long_job_once(self):
        self.script("all-done.sh", 'touch runs; [ "$(wc -l <runs)" -ge 6 ]')
        self.script("next-batch.sh", f"set -e; mkdir alone; ./all-done.sh || {JOB}; rmdir alone")
        hosts = [self.start(block("guide/RECIPES.md", "Jobs in batches")) for _ in range(2)]
        self.assertEqual([host.wait(PATIENCE) for host in hosts], [0, 0])
        self.assertEqual(self.runs(), [1, 2, 3, 4, 5, 6])

    def http_example(self, heading: str) -> str:
        """Returns an example of the HTTP API, prepared as its page says for a cluster from `init`."""
        (definition,) = re.findall(r"`(curl\(\) .*?)`", (ROOT / "docs/reference/HTTP.md").read_text())
        script = f"{definition}\n{block('reference/HTTP.md', heading)}"
        return script.replace("http://127.0.0.1:8225", f"https://127.0.0.1:{self.cluster.http_ports[0]}")

    def test_the_examples_for_curl_work_with_tls_and_a_token(self) -> None:
        require("curl", shutil.which("curl"))
        for heading in ("Acquire, renew, release", "Sticky locks", "Retries"):
            self.assertIn('"token"', said("sh", "-euc", self.http_example(heading), env=self.environment))
