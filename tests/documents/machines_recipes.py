"""Installs the files of docs/guide/RECIPES.md on machines with real cron and systemd, beside three nodes from `init`."""

import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, date, datetime, time, timedelta
from pathlib import Path
from zoneinfo import ZoneInfo

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import Machine, Network
from harness import PATIENCE, avoid_tick, await_that, block, daily_schedule

DAY, MINUTE = timedelta(days=1), timedelta(minutes=1)

# Notes each run in a file that is named after the job's key.
JOB = '#!/bin/sh\necho "$TICKETING_RUN" >>"/home/report/$(echo "$TICKETING_KEY" | tr / -)"\n'

# The wall clock stands at the time of a file, so the machine's speed does not matter. Leases run in real time.
FAKED_TIME = """LD_PRELOAD={library}
FAKETIME=%
FAKETIME_FOLLOW_FILE=/clock
FAKETIME_NO_CACHE=1
FAKETIME_DONT_FAKE_MONOTONIC=1
"""

# Shows that cron has started the jobs of a minute.
WITNESS = "* * * * * root expr $(date +\\%s) / 60 >/seen\n"

# Sets the clock, and waits until that minute's jobs have ended. A signal cuts cron's sleep short.
# libfaketime reports a second less than the file has, and cron normally wakes in a minute's first second.
STEP = """cron=$(systemctl show --property MainPID --value cron)
    for second in {seconds}; do
        touch --date @$((second + 2)) /clock
        SECONDS=0
        until grep -qsx $((second / 60)) /seen && ! pgrep --parent $cron >/dev/null; do
            [ $SECONDS -lt {patience} ]
            kill -CHLD $cron
            sleep 0.1
        done
    done"""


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
        cls.hosts = [network.machine(f"web-{number}") for number in (1, 2, 3)]
        cls.nodes = network.cluster(cls.hosts[0])
        for host in cls.hosts[1:]:
            cls.hosts[0].copy("ticketing-cluster", host)
        for host in cls.hosts:
            host.run(f"useradd --create-home report\n{block('guide/RECIPES.md', 'Connecting', 1)}")
            host.write("/usr/local/bin/make-report", JOB, "755")

    def runs(self, job: str) -> list[str]:
        return sorted(run for host in self.hosts for run in host.run(f"cat /home/report/{job} || true").split())

    def test_cron_runs_a_job_once_a_night_while_the_clocks_change(self) -> None:
        recipe, hosts = block("guide/RECIPES.md", "cron"), self.hosts[:2]
        hour, minute, zone = daily_schedule(recipe)
        fields = f"{minute} {hour} * * *"
        variants = {
            # A time that one change skips, and the other repeats.
            "odd": recipe.replace(fields, "30 2 * * *"),
            # The planted bug.
            "period": recipe.replace(f"--schedule '{fields}' --tz {zone}", "--per 1d"),
        }
        for host in hosts:
            host.run("systemctl stop cron")
            self.addCleanup(host.run, "systemctl disable --now cron; : >/etc/environment")
            install(host, "cron")
            for name, text in variants.items():
                host.write(f"/etc/cron.d/{name}", text.replace("cron/report", f"cron/{name}"))
            host.write("/etc/crontab", WITNESS)
            host.write("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/home/report/mail\n", "755")
            # The daemon reads the first file, and its jobs the second.
            for path in ("/etc/default/cron", "/etc/environment"):
                host.write(path, FAKED_TIME.format(library=host.run("ls /usr/lib/*/faketime/libfaketime.so.1")))
            host.run(f"ln -sf /usr/share/zoneinfo/{zone} /etc/localtime; touch --date 12:00 /clock; systemctl start cron")
            await_that("cron has read the clock", lambda host=host: host.succeeds("grep sleep /proc/$(pgrep -ox cron)/wchan"))

        changes = changes_of_the_clocks(zone)
        nights = [change + DAY * offset for change in changes for offset in (-1, 0, 1)]
        for night in nights:
            # Each minute in which a job may be due on one of these nights, and the one before it.
            first = datetime.combine(night, time(1), zone).astimezone(UTC)
            moments = [first + MINUTE * (due + early) for due in (30, 60, 90, 150) for early in (-1, 0)]
            script = STEP.format(seconds=" ".join(f"{moment.timestamp():.0f}" for moment in moments), patience=PATIENCE)
            with ThreadPoolExecutor() as pool:
                list(pool.map(Machine.run, hosts, [script] * len(hosts)))

        self.assertEqual(" ".join(self.runs("mail")), "")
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
