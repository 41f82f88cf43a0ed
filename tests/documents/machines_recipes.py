"""Installs the files of docs/guide/RECIPES.md on machines with real cron and systemd, beside three nodes from `init`."""

import itertools
import json
import re
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import Machine, Network
from harness import (
    PATIENCE,
    PATIENT_TIMERS,
    ROOT,
    avoid_tick,
    await_that,
    block,
    daily_schedule,
    readme_crontab,
)

DAY, MINUTE = timedelta(days=1), timedelta(minutes=1)

# Notes each run in a file that is named after the job's key.
JOB = '#!/bin/sh\necho "$TICKETING_RUN" >>"/home/report/$(echo "$TICKETING_KEY" | tr / -)"\n'

# The wall clock of all machines stands at the time of a file, so the machine's speed does not matter. Leases run in real time.
FAKED_TIME = """LD_PRELOAD={library}
FAKETIME=%
FAKETIME_FOLLOW_FILE=/mnt/clock
FAKETIME_NO_CACHE=1
FAKETIME_DONT_FAKE_MONOTONIC=1
"""

# Shows that cron has started the jobs of a minute.
WITNESS = "* * * * * root expr $(date +\\%s) / 60 >/seen\n"

# Waits until cron has started the jobs of the clock's minute, and for a further condition. A signal cuts cron's sleep short.
AWAIT_CRON = """cron=$(systemctl show --property MainPID --value cron)
    until grep -qsx $(($(stat --format %Y /mnt/clock) / 60)) /seen && {condition}; do
        [ $SECONDS -lt {patience} ]
        kill -CHLD $cron
        sleep 0.1
    done"""
JOBS_HAVE_ENDED = "! pgrep --parent $cron >/dev/null"

# Prints half of a backup, and the rest when the test lets it.
DUMP = """#!/bin/sh
echo "$TICKETING_RUN" >>"/home/report/$TICKETING_KEY"
seq 500
until [ -e /mnt/finish ]; do sleep 0.1; done
seq 501 1000
"""

RESTART = "\n".join(re.findall(r"`(Restart\w*=.*?)`", (ROOT / "docs/guide/RECIPES.md").read_text().split("## systemd timers")[1])[:2])

# Its first attempt lasts until TERM, and then exits 0.
TRAPPING = """#!/bin/sh
trap 'exit 0' TERM
step "$TICKETING_ATTEMPT"
while [ "$TICKETING_ATTEMPT" = 1 ]; do sleep 0.1; done
"""

# Lines from crontabs that set SHELL=/bin/bash, and what their job does. dash reads `&>` as `&`, and has no `source`.
BASH_LINES = {
    "source": ("source ./activate && ./job &>>log", 'echo "$ACTIVATED" >&2'),
    "slow": ("./job &>>log", "sleep 8; echo finished"),
    "failing": ("./job &>/dev/null", "exit 3"),
}
SHELLS = {"sh": "", "bash": "SHELL=/bin/bash\n"}

START_POSTGRESQL = """cd /etc/postgresql/*/main
    echo "listen_addresses = '*'" >>postgresql.conf
    echo "host shop report samenet trust" >>pg_hba.conf
    pg_ctlcluster $(pg_lsclusters --no-header | cut -d ' ' -f 1,2) start
    sudo -u postgres psql -c 'CREATE USER report' -c 'CREATE DATABASE shop OWNER report'
    sudo -u report psql shop -c 'CREATE TABLE orders AS SELECT generate_series(1, 1000) AS id'"""


def for_cron_d(line: str) -> str:
    """Adds the column for the user, which a personal crontab lacks."""
    return line.replace(" ticketing ", " report ticketing ", 1)


def first_tick(line: str) -> datetime:
    """Returns a tick of the line that is over a day from now."""
    hour, minute, zone = daily_schedule(line)
    return datetime.combine(datetime.now(zone) + 2 * DAY, time(hour, minute), zone)


def changes_of_the_clocks(zone: ZoneInfo) -> list[date]:
    """Returns the days of the next two, on which the certificates from `init` are valid."""
    days = (datetime.combine(datetime.now(zone), time(), zone) + DAY * ahead for ahead in range(2, 400))
    return [day.date() for day in days if day.utcoffset() != (day + DAY).utcoffset()][:2]


def run_id(day: date, at: time, zone: ZoneInfo) -> str:
    return f"{datetime.combine(day, at, zone).astimezone(UTC):%Y-%m-%dT%H:%MZ}"


def install(host: Machine, heading: str, index: int = 0) -> None:
    """Writes a block to the path in its first line."""
    text = block("guide/RECIPES.md", heading, index)
    host.write(text.split()[1], text)


def state(host: Machine, unit: str, name: str) -> str:
    return host.run(f"systemctl show --property {name} --value {unit}")


class Machines(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        network = cls.enterClassContext(Network())
        cls.hosts = [network.machine(f"web-{number}", "postgresql") for number in (1, 2, 3)]
        cls.nodes = network.cluster(cls.hosts[0])
        for host in cls.hosts[1:]:
            cls.hosts[0].copy("ticketing-cluster", host)
        for host in cls.hosts:
            host.run(f"useradd --create-home report\n{block('guide/RECIPES.md', 'Connecting', 1)}")
            host.write("/usr/local/bin/make-report", JOB, "755")

    def runs(self, job: str) -> list[str]:
        return sorted(run for host in self.hosts for run in host.run(f"cat /home/report/{job} || true").split())

    def set_clock(self, moment: datetime, condition: str = JOBS_HAVE_ENDED) -> None:
        # libfaketime reports a second less than the file has, and cron normally wakes in a minute's first second.
        self.hosts[0].run(f"touch --date @{moment.timestamp() + 2:.0f} /mnt/clock")
        script = AWAIT_CRON.format(condition=condition, patience=PATIENCE)
        with ThreadPoolExecutor() as pool:
            list(pool.map(Machine.run, self.hosts, [script] * len(self.hosts)))

    def start_cron(self, zone: ZoneInfo, start: datetime, files: dict[str, str]) -> None:
        """Starts cron with these files in /etc/cron.d. Until the test ends, the hosts and the nodes follow `set_clock`."""
        faked_time = FAKED_TIME.format(library=self.hosts[0].run("ls /usr/lib/*/faketime/libfaketime.so.1"))
        self.hosts[0].run(f"touch --date @{start.timestamp():.0f} /mnt/clock")
        # A leader with the real time would warn of the hosts' clocks.
        for node in self.nodes:
            node.write("/etc/faked-time", faked_time + "\n".join(PATIENT_TIMERS))
            node.write("/etc/systemd/system/ticketing.service.d/time.conf", "[Service]\nEnvironmentFile=-/etc/faked-time\n")
            node.run("systemctl daemon-reload; systemctl restart ticketing")
            self.addCleanup(node.run, "rm /etc/faked-time; systemctl restart ticketing")
        await_that("the nodes are ready", lambda: all(node.succeeds("ticketing health") for node in self.nodes), pause=0.5)
        for host in self.hosts:
            host.run("systemctl stop cron")
            self.addCleanup(host.run, "systemctl disable --now cron; : >/etc/environment; rm -f /etc/cron.d/* /home/report/mail")
            for name, text in files.items():
                host.write(f"/etc/cron.d/{name}", text)
            host.write("/etc/crontab", WITNESS)
            host.write("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/home/report/mail\n", "755")
            # The daemon reads the first file, and its jobs the second.
            for path in ("/etc/default/cron", "/etc/environment"):
                host.write(path, faked_time)
            host.run(f"ln -sf /usr/share/zoneinfo/{zone} /etc/localtime; systemctl start cron")
            await_that("cron has read the clock", lambda host=host: host.succeeds("grep sleep /proc/$(pgrep -ox cron)/wchan"))

    def mail(self) -> str:
        return " ".join(host.run("cat /home/report/mail || true") for host in self.hosts).strip()

    def job(self, key: str) -> tuple[str, int]:
        """Returns a job's state, and the exit code of a monitor's check."""
        (job,) = json.loads(self.nodes[0].run(f"ticketing jobs --json {key}"))["jobs"]
        return job["state"], int(self.nodes[0].run(f"ticketing jobs --check {key} >&2 && echo 0 || echo $?"))

    def test_the_backup_survives_a_night_without_its_database(self) -> None:
        settings, line = readme_crontab()
        database, tick = self.hosts[0], first_tick(line)
        settings += f"PGHOST={database.host}\n"
        folders = {"backup": "/mnt/backups", "bash-backup": "/mnt/bash-backups"}
        with_bash = for_cron_d(line).replace(" backup ", " bash-backup ").replace(*folders.values())
        database.run(f"install -d -o report {' '.join(folders.values())}\n{START_POSTGRESQL}")
        for host in self.hosts:
            host.write("crontab", settings + line)
            host.run("crontab -u report crontab")
            self.addCleanup(host.run, "crontab -u report -r")
        self.start_cron(tick.tzinfo, tick - 2 * MINUTE, {"backup": SHELLS["bash"] + settings + with_bash})

        def check(state: str, code: int) -> None:
            for key, folder in folders.items():
                restored = database.run(f"pg_restore --data-only --file - {folder}/shop.dump")
                self.assertEqual(re.findall(r"(?m)^\d+$", restored), [str(number) for number in range(1, 1001)])
                self.assertEqual(self.job(key), (state, code))

        self.set_clock(tick - MINUTE)
        self.set_clock(tick)
        check("ok", 0)
        self.assertEqual(self.mail(), "")

        database.run("pg_ctlcluster $(pg_lsclusters --no-header | cut -d ' ' -f 1,2) stop")
        self.set_clock(tick + DAY - MINUTE)
        self.set_clock(tick + DAY)
        check("failed", 1)
        self.assertEqual(self.mail().count("pg_dump: error: connection to server"), len(folders), self.mail())
        self.assertIn("To: ops@example.net", self.mail())

    def test_a_line_for_bash_keeps_its_meaning_whatever_the_shell_of_cron(self) -> None:
        settings, line = readme_crontab()
        tick, files = first_tick(line), {}
        for (shell, variable), (name, (text, job)) in itertools.product(SHELLS.items(), BASH_LINES.items()):
            key = f"{shell}-{name}"
            self.hosts[0].run(f"install -d -o report /mnt/{key}")
            self.hosts[0].write(f"/mnt/{key}/job", f"#!/bin/sh\n{job}\n", "755")
            self.hosts[0].write(f"/mnt/{key}/activate", "export ACTIVATED=activated\n")
            # cron starts a job in its HOME.
            files[key] = f"{variable}HOME=/mnt/{key}\n{settings}{for_cron_d(line).partition(' backup ')[0]} {key} -c '{text}'\n"
        self.start_cron(tick.tzinfo, tick - 2 * MINUTE, files)

        self.set_clock(tick - MINUTE)
        self.set_clock(tick)
        expected = {"source": ("activated", "ok", 0), "slow": ("finished", "ok", 0), "failing": ("", "failed", 1)}
        seen = {key: (self.hosts[0].run(f"cat /mnt/{key}/log || true"), *self.job(key)) for key in files}
        self.assertEqual(seen, {key: expected[key.partition("-")[2]] for key in files})
        # Its output is discarded, so the mail comes from the two hosts that skip it.
        self.assertEqual(self.mail().count(' exit 3"'), 2 * len(SHELLS), self.mail())

    def test_cron_leaves_one_complete_backup_and_no_warning_although_it_outlasts_the_grace(self) -> None:
        settings, line = readme_crontab()
        hour, minute, zone = daily_schedule(line)
        line = for_cron_d(line).replace(" backup ", " slow ").replace("/mnt/backups", "/mnt/slow")
        # The planted bugs: a pipe outside the quotes, and a second call that cron makes at another time.
        unquoted = re.sub(r"slow -c .*", "unquoted -- pg_dump shop | gzip >/mnt/slow/unquoted.gz", line)
        late = line.replace(f"{minute} {hour}", f"{minute + 20} {hour}", 1)
        tick = first_tick(line)
        for host in self.hosts:
            host.write("/usr/local/bin/pg_dump", DUMP, "755")
            self.addCleanup(host.run, "rm /usr/local/bin/pg_dump")
        self.hosts[0].run("install -d -o report /mnt/slow")
        self.start_cron(zone, tick - 2 * MINUTE, {"backup": settings + line + unquoted + late})

        self.set_clock(tick - MINUTE)
        self.set_clock(tick, condition="true")
        waiters = "curl -s localhost:7225/metrics | grep -x 'ticketing_waiters 4'"
        await_that("two hosts wait for each job", lambda: any(node.succeeds(waiters) for node in self.nodes), pause=0.5)
        await_that("both jobs run", lambda: self.runs("slow") and self.runs("unquoted"), pause=0.5)
        self.set_clock(tick + 15 * MINUTE, condition="true")
        self.hosts[0].run("touch /mnt/finish")
        self.set_clock(tick + 16 * MINUTE)

        backup = [str(number) for number in range(1, 1001)]
        self.assertEqual(self.hosts[0].run("cat /mnt/slow/shop.dump").split(), backup)
        self.assertEqual((self.runs("slow"), self.mail()), ([run_id(tick.date(), tick.time(), zone)], ""))
        self.nodes[0].run("ticketing jobs --check slow")
        self.assertEqual(self.hosts[0].run("zcat /mnt/slow/unquoted.gz || true"), "")
        self.set_clock(tick + 20 * MINUTE)
        self.assertEqual(self.mail().count("this call came 20 minutes after"), len(self.hosts))

    def test_cron_runs_a_job_once_a_night_and_without_a_warning_while_the_clocks_change(self) -> None:
        recipe = block("guide/RECIPES.md", "cron")
        hour, minute, zone = daily_schedule(recipe)
        fields = f"{minute} {hour} * * *"
        variants = {
            "report": recipe,
            # A time that one change skips, and the other repeats.
            "odd": recipe.replace(fields, "30 2 * * *"),
            # The planted bug.
            "period": recipe.replace(f"--schedule '{fields}' --tz {zone}", "--per 1d"),
        }
        # Two of them may run on one host at the same time, so each has its own file.
        files = {name: re.sub(r"(?<=cron/)report|report(?=\.new)", name, text) for name, text in variants.items()}
        self.start_cron(zone, datetime.combine(datetime.now(zone) + DAY, time(12), zone), files)

        changes = changes_of_the_clocks(zone)
        nights = [change + DAY * offset for change in changes for offset in (-1, 0, 1)]
        for night in nights:
            # Each minute in which a job may be due on one of these nights, and the one before it.
            first = datetime.combine(night, time(1), zone).astimezone(UTC)
            for due, early in itertools.product((30, 60, 90, 150), (-1, 0)):
                self.set_clock(first + MINUTE * (due + early))

        self.assertEqual(self.mail(), "")
        self.assertEqual(self.runs("cron-report"), [run_id(night, time(hour, minute), zone) for night in nights])
        spring = min(changes, key=lambda day: day.month)
        self.assertEqual(self.runs("cron-odd"), [run_id(day, time(3) if day == spring else time(2, 30), zone) for day in nights])
        self.assertEqual(len(self.runs("cron-period")), len(nights) - 1)

    def test_timers_make_up_for_a_missed_run_once(self) -> None:
        avoid_tick(block("guide/RECIPES.md", "systemd timers"))
        for host in self.hosts:
            for index in (0, 1):
                install(host, "systemd timers", index)
            # As on a host that has been down for two days.
            host.run("mkdir -p /var/lib/systemd/timers; touch --date '2 days ago' /var/lib/systemd/timers/stamp-report.timer")
            host.run("systemctl enable --now report.timer")
        for host in self.hosts:
            await_that("the service has run", lambda host=host: state(host, "report", "ExecMainCode") != "0", pause=0.5)
            self.assertEqual(state(host, "report", "Result"), "success", host.run("journalctl --unit report"))
        self.assertEqual(len(self.runs("timer-report")), 1)

    def begin_unit(self, host: Machine, name: str, work: str, more: str = "") -> None:
        """Starts the recipe's service with its own key, other work and more settings.

        The program `step` notes its first argument, and exits with its second. An id keeps a tick from dividing the calls.
        """
        unit = block("guide/RECIPES.md", "systemd timers").replace("timer/report -- make-report", f"timer/{name} {work}")
        unit = re.sub(r"--schedule .* --tz \S+", "--id tonight --remember 1h", unit)
        call = re.search(r"ticketing once .* timer/\S+", unit)[0]
        host.write("/usr/local/bin/step", f'#!/bin/sh\necho "$1" >>/home/report/{name}\nexit "${{2:-0}}"\n', "755")
        host.write(f"/etc/systemd/system/{name}.service", f"{unit}{more.format(call=call)}\n")
        host.run(f"systemctl daemon-reload; systemctl start --no-block {name}")

    def steps_at_the_end(self, host: Machine, name: str) -> str:
        has_ended = f"! systemctl list-jobs | grep {name} && systemctl is-active {name} | grep -x 'inactive\\|failed'"
        await_that("the service has ended", lambda: host.succeeds(has_ended), pause=0.5)
        return " ".join(host.run(f"cat /home/report/{name} || true").split())

    def start_unit(self, host: Machine, name: str, work: str, more: str = "") -> str:
        """Runs such a service to its end, and returns the steps that ran."""
        self.begin_unit(host, name, work, more)
        return self.steps_at_the_end(host, name)

    def test_only_one_wrapped_line_runs_all_steps_of_a_unit_once(self) -> None:
        first, second, _ = self.hosts
        self.assertEqual(self.start_unit(first, "two-lines", "-- step make", "ExecStart={call} -- step send"), "make")
        self.assertEqual(state(first, "two-lines", "Result"), "success")
        self.assertNotIn("skipped", first.run("journalctl --unit two-lines"))

        (line,) = re.findall("`(-c 'make-report && .*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        line = re.sub(r"(\w+)-report", r"step \1", line)
        self.assertEqual([self.start_unit(host, "one-line", line) for host in (first, second)], ["make send", ""])

    def test_exec_start_post_runs_on_the_hosts_that_skip_only_after_a_success(self) -> None:
        for code, expected in [(0, ["make post", "post", "post"]), (3, ["make", "", ""])]:
            steps = [self.start_unit(host, f"post-{code}", f"-- step make {code}", "ExecStartPost=step post") for host in self.hosts]
            self.assertEqual(steps, expected)
        self.assertEqual([state(host, "post-3", "ActiveState") for host in self.hosts], ["failed"] * 3)

    def test_restarts_on_three_hosts_repeat_a_failed_run_only_as_often_as_it_allows(self) -> None:
        (flags,) = re.findall(r"add `(--retry-failed .*?)`", (ROOT / "docs/guide/RECIPES.md").read_text())
        for name, work, expected in [
            ("failed", "-- step make 3", ["make", "", ""]),
            ("retried", f"{flags} -- step make 3", ["make make make", "", ""]),
            ("exits-1", f"{flags} -- step make 1", ["make"] * 3),
        ]:
            self.assertEqual([self.start_unit(host, name, work, RESTART) for host in self.hosts], expected)
            self.assertEqual([state(host, name, "Result") for host in self.hosts], ["exit-code"] * 3)

        # With this pause, systemd's default limit of five starts in ten seconds is never reached.
        host = self.hosts[0]
        self.begin_unit(host, "restarted", "-- step make 3", "Restart=on-failure\nRestartSec=3")
        self.addCleanup(host.run, "systemctl stop restarted")
        await_that("it keeps restarting", lambda: int(state(host, "restarted", "NRestarts")) > 5, pause=1)
        self.assertEqual(host.run("cat /home/report/restarted"), "make")

    def test_a_lock_survives_a_failover_with_the_default_timers(self) -> None:
        """The cluster had its first start with them too. Only `start_cron` sets others."""
        client = ". ticketing-cluster/clients/env.sh; ticketing"
        self.hosts[0].run(f"{client} acquire --holder me --lease 1h --wait 2m failover")
        leads = "curl -fsS http://127.0.0.1:7225/metrics | grep -x 'ticketing_active 1'"
        leader = await_that("a node leads", lambda: [node for node in self.nodes if node.succeeds(leads)])[0]
        self.assertFalse(leader.succeeds("grep -az ^CLUSTER_ELECTION /proc/$(pgrep -x ticketing)/environ"))
        self.addCleanup(leader.run, "systemctl start ticketing")
        leader.run("systemctl kill --signal KILL ticketing; systemctl stop ticketing")
        await_that("the lock is renewed", lambda: self.hosts[0].succeeds(f"{client} renew --holder me failover"))

    def test_a_restart_repeats_an_interrupted_run_although_it_exited_0_but_not_after_systemctl_stop(self) -> None:
        host = self.hosts[0]
        host.write("/usr/local/bin/trapping", TRAPPING, "755")
        for name, command, steps in [("killed", "kill --kill-who=main", "1 2"), ("stopped", "stop", "1")]:
            self.begin_unit(host, name, "-- trapping", RESTART)
            await_that("the job runs", lambda name=name: host.succeeds(f"test -s /home/report/{name}"), pause=0.5)
            host.run(f"systemctl {command} {name}")
            self.assertEqual(self.steps_at_the_end(host, name), steps)
        self.assertEqual([state(host, name, "ExecMainStatus") for name in ("killed", "stopped")], ["0", "143"])

    def test_a_third_machine_reboots_when_one_is_healthy_again(self) -> None:
        def permits() -> str:
            return self.nodes[0].run(". clients/env.sh; ticketing watch --once --json reboot")

        first, second, third = self.hosts
        first.copy("ticketing-cluster/clients", self.nodes[0])
        for host in self.hosts:
            for index in (0, 1):
                install(host, "Rolling reboots", index)
            host.write("/usr/local/bin/check-health", "#!/bin/sh\ntest -e /healthy\n", "755")
            # Like a name from DHCP, this one is gone at the next boot.
            host.run(f"hostname dhcp-{host.host}; systemctl enable reboot-done.service")
            # The shutdown may end the command.
            host.succeeds("systemctl start --no-block reboot-in-turn")
            if host is not third:
                host.await_shutdown()
        await_that("the third waits", lambda: "waiting for" in third.run("journalctl --unit reboot-in-turn"), pause=0.5)

        first.start()
        await_that("the check fails", lambda: state(first, "reboot-done", "SubState") == "auto-restart", pause=0.5)
        self.assertRegex(permits(), "dhcp-web-1.*dhcp-web-2")
        first.run("touch /healthy")
        third.await_shutdown()
        self.assertRegex(permits(), "dhcp-web-2.*dhcp-web-3")
        for host in (second, third):
            host.start()
            host.run("touch /healthy")
        await_that("all permits are released", lambda: '"holders":[]' in permits(), pause=0.5)
