"""Runs the commands of docs/guide/RECIPES.md. Scripts stand in for the reader's jobs."""

import re
import subprocess

from harness import BINARY, PATIENCE, ServerTest, await_that, block, run, running, said

# Notes the token of each run under a lock.
JOB = '[ -z "$TICKETING_TOKEN" ] || echo "$TICKETING_TOKEN" >>runs'


def command_of(heading):
    """Returns the command of a recipe as a line for a shell."""
    text = block("guide/RECIPES.md", heading)
    if words := re.search(r"command: \[(.*)\]", text):
        return words[1].replace(",", "")
    return re.search("ticketing lock .*", text)[0]


class Recipes(ServerTest):
    def script(self, name, text):
        (self.folder / name).write_text(f"#!/bin/sh\n{text}\n")
        (self.folder / name).chmod(0o755)

    def start(self, line):
        host = running("sh", "-c", line, cwd=self.folder, env=self.environment, stderr=subprocess.PIPE)
        return self.enterContext(host)

    def runs(self):
        (self.folder / "runs").touch()
        return [int(token) for token in (self.folder / "runs").read_text().split()]

    def check_runs_once(self, line):
        self.script("make-report", JOB)
        self.start(f"exec {line}")
        await_that("the first host has run the job", self.runs)
        late = run("sh", "-c", line, cwd=self.folder, env=self.environment)
        self.assertEqual((late.returncode, self.runs()), (0, [1]), late)

    def check_takes_its_turn(self, line, key, job):
        self.script(job, JOB)
        token = self.acquire(key, lease=250)
        host = self.start(line)
        self.assertIn(key, host.stderr.readline(), "it says that it waits")
        self.assertEqual(self.runs(), [])
        said(BINARY, "release", key, str(token), env=self.environment)
        self.assertEqual((host.wait(PATIENCE), self.runs()), (0, [token + 1]))

    def test_cron_runs_a_job_once(self):
        self.check_runs_once(command_of("cron"))

    def test_timers_run_a_job_once(self):
        self.check_runs_once(command_of("systemd timers"))

    def test_pods_run_a_job_once(self):
        self.check_runs_once(command_of("Kubernetes jobs"))

    def test_a_deploy_takes_its_turn(self):
        self.check_takes_its_turn(command_of("CI deploys"), "deploy/production", "deploy.sh")

    def test_an_apply_takes_its_turn(self):
        self.check_takes_its_turn(block("guide/RECIPES.md", "Terraform"), "deploy/production", "terraform")

    def test_a_migration_takes_its_turn(self):
        self.check_takes_its_turn(command_of("Init containers"), "shop/schema", "migrate")

    def test_two_hosts_do_each_batch_of_a_long_job_once(self):
        self.script("all-done.sh", 'touch runs; [ "$(wc -l <runs)" -ge 6 ]')
        self.script("next-batch.sh", f"set -e; mkdir alone; ./all-done.sh || {JOB}; rmdir alone")
        hosts = [self.start(block("guide/RECIPES.md", "Jobs in batches")) for _ in range(2)]
        self.assertEqual([host.wait(PATIENCE) for host in hosts], [0, 0])
        self.assertEqual(self.runs(), [1, 2, 3, 4, 5, 6])
