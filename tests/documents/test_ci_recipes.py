"""Runs the recipes of docs/guide/RECIPES.md that hold a lock across the steps of GitHub Actions.

A script stands in for the runner. It gives a job only the values that GitHub documents for its steps.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

from harness import (
    PATIENCE,
    FolderTest,
    InitCluster,
    await_that,
    block,
    require,
    run,
    running,
)

PAGE = "guide/RECIPES.md"
LOCK = block(PAGE, "A lock across CI steps")
POOL = block(PAGE, "A pool of test environments")
POOL_WITH_REPAIRS = block(PAGE, "Taking a member out of a pool")
ACROSS_JOBS = "Locking in one job and releasing in another"
REUSABLE = "In a reusable workflow"

SLOTS = ["staging-0", "staging-1", "staging-2"]
# The steps of each recipe for one job, and its environments.
RECIPES = [(LOCK, ["staging"]), (POOL, SLOTS), (POOL_WITH_REPAIRS, SLOTS)]

# As long as the ids on github.com.
RUN, OTHER_RUN = 20_000_000_001, 20_000_000_002

# The reader's scripts. A test keeps running until the file `result` has its exit code.
SCRIPTS = {
    "deploy.sh": "",
    "reset.sh": 'test ! -e "../$1.down"',
    "smoke-test.sh": 'echo "${1:-staging}" >using; until [ -s result ]; do sleep 0.05; done; exit "$(cat result)"',
}


def expand(text: str, contexts: dict[str, object]) -> str:
    """Replaces the expressions of a workflow. One that is not in `contexts` is an error."""
    return re.sub(r"\$\{\{ (\S+) \}\}", lambda found: str(contexts[found[1]]), text)


def runner_script(job: str) -> str:
    """Returns a script that runs the job's steps, and prints their exit codes. Only `always()` follows a failure."""
    lines = ["failed="]
    for step in job.split("- run: ")[1:]:
        command, always, _ = step.removeprefix("|").partition("if: always()")
        condition = "true" if always else '[ -z "$failed" ]'
        lines += [f"if {condition}; then", f"bash -ec {shlex.quote(command)} >&2"]
        lines += ["code=$?; echo $code; [ $code = 0 ] || failed=yes", "fi"]
    return "\n".join(lines)


class Job:
    """A job in progress, in a workspace of its own."""

    def __init__(self, workspace: Path, runner: subprocess.Popen[str]) -> None:
        self.workspace, self.runner = workspace, runner

    def using(self) -> str:
        """Returns the environment that its test has started on, or nothing."""
        file = self.workspace / "using"
        return file.read_text().strip() if file.exists() else ""

    def finish(self, result: int = 0) -> list[int]:
        """Lets its test exit with `result`, and returns the exit codes of the steps that ran."""
        (self.workspace / "result").write_text(str(result))
        codes, _ = self.runner.communicate(timeout=PATIENCE)
        return [int(code) for code in codes.split()]

    def vanish(self) -> None:
        if self.runner.poll() is None:
            os.killpg(self.runner.pid, signal.SIGKILL)
            self.runner.wait(PATIENCE)


class CiRecipes(FolderTest):
    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(InitCluster())

    def setUp(self) -> None:
        super().setUp()
        require("jq", shutil.which("jq"))

    def with_own_keys(self, text: str) -> str:
        """Keeps the locks that a failed test leaves from failing the next."""
        return re.sub("(deploy|pool)/staging", rf"\1/{self.folder.name}", text)

    def start(
        self, steps: str, run_id: int = RUN, job: str = "test", index: int = 0, attempt: int = 1, env: str = LOCK
    ) -> Job:
        """Starts a job with these steps, and with the variables that the recipe `env` sets."""
        workspace = Path(tempfile.mkdtemp(dir=self.folder))
        shutil.copy(self.cluster.clients / "ca.pem", workspace / "ticketing-ca.pem")
        for name, text in SCRIPTS.items():
            (workspace / name).write_text(f"#!/bin/sh\n{text}\n")
            (workspace / name).chmod(0o755)
        contexts = {
            "github.run_id": run_id,
            "secrets.TICKETING_AUTH_TOKEN": (self.cluster.clients / "auth-token").read_text().strip(),
        }
        for number, address in enumerate(self.cluster.addresses, 1):
            env = env.replace(f"lock{number}.example.net:5225", address)
        variables = {name: expand(value, contexts) for name, value in re.findall(r"(?m)^ +([A-Z_]+): (.*)", env)}
        variables |= {"GITHUB_RUN_ID": str(run_id), "GITHUB_JOB": job, "GITHUB_RUN_ATTEMPT": str(attempt)}
        script = runner_script(expand(self.with_own_keys(steps), contexts | {"strategy.job-index": index}))
        log = self.enterContext((workspace / "log").open("w"))
        options = {"cwd": workspace, "env": self.environment | variables, "stdout": subprocess.PIPE, "stderr": log}
        started = Job(workspace, self.enterContext(running("sh", "-c", script, start_new_session=True, **options)))
        self.addCleanup(started.vanish)
        return started

    def in_use(self, jobs: list[Job], at_least: int) -> list[str]:
        """Waits until each of the jobs tests or waits for its lock. Returns the environments of those that test.

        A job still counts as a waiter while its grant is being committed, so `at_least` says how many must test.
        """

        def is_settled() -> bool:
            testing = sum(bool(job.using()) for job in jobs)
            return testing >= at_least and testing + self.cluster.metric(self.cluster.leader(), "waiters") == len(jobs)

        await_that(f"{at_least} jobs test, and the others test or wait", is_settled)
        return sorted(job.using() for job in jobs if job.using())

    def check_in_use(self, jobs: list[Job], environments: list[str]) -> None:
        self.assertEqual(self.in_use(jobs, len(environments)), environments)

    def check_take_turns(self, jobs: list[Job], environments: list[str]) -> None:
        """No two jobs use an environment at once, none waits while one is free, and all succeed."""
        while jobs:
            expected = min(len(jobs), len(environments))
            used = self.in_use(jobs, expected)
            self.assertEqual(len(used), expected, used)
            self.assertEqual(used, sorted(set(used) & set(environments)))
            first = next(job for job in jobs if job.using())
            self.assertEqual(set(first.finish()), {0})
            jobs.remove(first)

    def test_one_job_excludes_the_same_job_of_other_runs(self) -> None:
        for steps, environments in RECIPES:
            self.check_take_turns([self.start(steps, RUN + n) for n in range(len(environments) + 1)], environments)

    def test_two_jobs_of_a_run_exclude_each_other(self) -> None:
        for steps, environments in RECIPES:
            self.check_take_turns([self.start(steps, job=job) for job in ("api", "web")], environments)

    def test_the_jobs_of_a_matrix_exclude_each_other(self) -> None:
        for steps, environments in RECIPES:
            self.check_take_turns([self.start(steps, index=index) for index in range(3)], environments)

    def test_a_rerun_gets_back_what_its_vanished_runner_held(self) -> None:
        for steps, environments in RECIPES:
            *others, lost = (self.start(steps, index=index) for index in range(len(environments)))
            self.check_in_use([*others, lost], environments)
            lost.vanish()
            waiting = self.start(steps, OTHER_RUN)
            rerun = self.start(steps, index=len(others), attempt=2)
            self.check_in_use([*others, waiting, rerun], environments)
            self.assertEqual((rerun.using(), waiting.using()), (lost.using(), ""))
            self.check_take_turns([rerun, *others, waiting], environments)

    def test_a_job_releases_its_own_lock_after_a_failure_and_never_that_of_another(self) -> None:
        holder = self.start(LOCK)
        self.check_in_use([holder], ["staging"])
        self.assertEqual(self.start(LOCK.replace("--wait 30m", "--wait 0"), index=1).finish(), [75, 79])
        self.assertEqual(holder.finish(result=3), [0, 0, 3, 0])

    def test_a_name_that_is_too_long_fails_the_job_before_it_deploys(self) -> None:
        self.assertEqual(self.start(LOCK, job="j" * 45, index=10).finish(), [0, 0, 0, 0])
        refused = self.start(LOCK, job="j" * 46, index=10)
        self.assertEqual(refused.finish(), [64, 64])
        self.assertIn("a holder name is 1 to 64 bytes", (refused.workspace / "log").read_text())
        self.assertEqual(self.start(LOCK.replace("$GITHUB_JOB", "short"), job="j" * 46).finish(), [0, 0, 0, 0])

    def test_the_calls_of_a_reusable_workflow_exclude_each_other(self) -> None:
        name = block(PAGE, REUSABLE, 1).strip()
        (caller,) = re.findall("caller: (.*)", block(PAGE, REUSABLE, 2))
        callers = [expand(caller, {"strategy.job-index": index}) for index in range(3)]
        callers.append(callers[0].replace("browsers", "api"))
        for steps, environments in RECIPES[:2]:
            called = re.sub(r'"run-.*?"', name, steps)
            jobs = [self.start(called.replace("${{ inputs.caller }}", caller)) for caller in callers]
            self.check_take_turns(jobs, environments)

    def check_lasts_over_jobs(self, deploy: str, test: str, release: str, others: str, environments: list[str]) -> None:
        """The three jobs hold one environment between them. `others` has the steps of the jobs that compete."""
        env = block(PAGE, ACROSS_JOBS)
        self.assertEqual(set(self.start(deploy, job="deploy", env=env).finish()), {0})
        rivals = [self.start(others, OTHER_RUN, index=index) for index in range(len(environments))]
        self.check_in_use(rivals, environments[1:])
        matrix = [self.start(test, index=index, env=env) for index in range(2)]
        self.check_in_use([*matrix, *rivals], [environments[0], *environments])
        self.assertEqual([matrix[0].finish(), matrix[1].finish(result=3)], [[0, 0], [0, 3]])
        self.assertEqual(self.start(release, job="release", env=env).finish(), [0])
        self.check_in_use(rivals, environments)

        # "Re-run failed jobs" leaves out `deploy`.
        for job, steps in [("test", test), ("release", release)]:
            self.assertEqual(self.start(steps, job=job, attempt=2, env=env).finish(), [79])
        self.check_take_turns(rivals, environments)
        for job, steps in [("deploy", deploy), ("test", test), ("release", release)]:
            self.assertEqual(set(self.start(steps, job=job, attempt=3, env=env).finish()), {0})

    def test_a_lock_lasts_from_one_job_to_another(self) -> None:
        _, deploy, test, release = re.split(r"(?m)^  [a-z]+:\n", block(PAGE, ACROSS_JOBS))
        self.assertIn("needs: [deploy, test]\n    if: always()\n", release)
        self.check_lasts_over_jobs(deploy, test, release, LOCK, ["staging"])

    def test_an_environment_of_the_pool_lasts_from_one_job_to_another(self) -> None:
        acquire, test, release, _ = re.sub(r'"run-.*?"', '"$HOLDER"', POOL).splitlines(keepends=True)
        renew = block(PAGE, "A pool of test environments", 1)
        self.check_lasts_over_jobs(acquire, renew + test, release, POOL, SLOTS)

    def test_a_broken_environment_stays_out_of_the_pool_until_it_is_put_back(self) -> None:
        def outcome(index: int, result: int = 0) -> tuple[list[int], str]:
            job = self.start(POOL_WITH_REPAIRS, index=index)
            return job.finish(result), job.using()

        def operate(line: str) -> subprocess.CompletedProcess[str]:
            admin = {
                "TICKETING_ADMIN_ADDRS": ",".join(f"127.0.0.1:{port}" for port in self.cluster.admin_ports),
                "TICKETING_ADMIN_TOKEN_FILE": str(self.cluster.node(0) / "admin-token"),
            }
            settings = self.environment | self.cluster.client_settings | admin
            return run("sh", "-c", self.with_own_keys(line), env=settings)

        (self.folder / "staging-0.down").touch()
        self.assertEqual([outcome(0), outcome(1)], [([0, 1, 0], ""), ([0, 0, 0], "staging-1")])
        name = f"run-{RUN}-test-0"
        for text in ("without an end", name, "staging-0 is broken"):
            self.assertIn(text, operate("ticketing inspect pool/staging").stdout)
        self.assertEqual(operate(f"ticketing release --holder {name} pool/staging").returncode, 0)
        self.assertEqual(outcome(2), ([0, 1, 0], ""))
        # A rerun puts it back too, and a test that fails takes nothing out.
        (self.folder / "staging-0.down").unlink()
        self.assertEqual([outcome(2, result=1), outcome(3, result=1)], [([0, 1, 0], "staging-0")] * 2)
