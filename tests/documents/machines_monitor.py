"""Runs the monitor of docs/guide/JOBS.md from real cron, against three nodes from `init` under systemd."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import HOSTS, Machine, Network
from harness import PATIENT_TIMERS, await_that, block

INSTALL, CRONTAB = (block("guide/JOBS.md", "Monitoring it", index) for index in (0, 1))

# Without its marker file, cron takes its own start for a reboot, and runs each line at once.
RUN_CRON = """systemctl stop cron; rm -f /run/crond.reboot; : >/root/mail
    ended() { journalctl --identifier CRON | grep -c 'END .*ticketing' || true; }
    before=$(ended)
    systemctl reset-failed; systemctl start cron
    until [ $(ended) = $((before + 2)) ] && [ $(pgrep --count --exact cron) = 1 ]; do sleep 1; done
    cat /root/mail"""


class Monitor(unittest.TestCase):
    def setUp(self) -> None:
        network = self.enterContext(Network())
        self.host = network.machine("monitor")
        self.nodes = [network.machine(host) for host in HOSTS]
        self.first = self.nodes[0]
        self.first.run(block("guide/JOBS.md", "Putting it on three hosts"))
        for setting in PATIENT_TIMERS:
            self.first.run(f"echo {setting} | tee --append ticketing-cluster/nodes/*/ticketing.env")
        for node in self.nodes:
            self.install_folder(node)
        await_that("the cluster forms", lambda: self.first.succeeds("sudo ticketing bootstrap"), pause=0.5)
        self.first.run(". ticketing-cluster/clients/env.sh; ticketing once --per 1d --wait 2m backup -- true")
        self.first.copy("ticketing-cluster/operator", self.host)
        self.host.run(INSTALL)
        self.host.write(CRONTAB.split()[1], CRONTAB.replace("*/10 * * * *", "@reboot"))
        self.host.write("/etc/default/cron", 'EXTRA_OPTS="-L 2"\n')
        self.host.write("/usr/sbin/sendmail", "#!/bin/sh\ncat >>/root/mail\n", "755")

    def install_folder(self, node: Machine) -> None:
        self.first.copy(f"ticketing-cluster/nodes/{node.host}", node)
        node.run(f"install -D -m 0600 -t /etc/ticketing/node {node.host}/* && systemctl reload-or-restart ticketing")

    def mail(self) -> str:
        """Lets cron run both checks. Prints the mail too, which explains a wait that fails."""
        mail = self.host.run(RUN_CRON)
        print(mail or "no mail", file=sys.stderr)
        return mail

    def await_mail(self, text: str) -> None:
        await_that(f"cron mails {text!r}", lambda: text in self.mail())

    def await_silence(self) -> None:
        await_that("cron mails nothing", lambda: not self.mail())

    def test_it_mails_only_when_something_needs_a_person(self) -> None:
        third = self.nodes[2]
        self.await_silence()
        self.host.run("/bin/sh -c '. /etc/ticketing-operator/env.sh && ticketing jobs --check'")

        for node in self.nodes:
            node.run("dpkg --install ticketing.deb")
            await_that("the node is back", lambda node=node: node.succeeds("ticketing health"), pause=0.5)
            self.assertEqual(self.mail(), "")

        third.run("systemctl stop ticketing")
        self.await_mail(f"cannot reach {third.host}:5225 at its peer address {third.host}:6225")
        third.run("systemctl start ticketing")
        self.await_silence()

        self.first.run("faketime -f -723d ticketing init --renew")
        self.install_folder(third)
        self.await_mail(f"the certificate of {third.host}:5225 expires within 7 days")
        self.first.run("ticketing init --renew")
        self.install_folder(third)
        self.await_silence()

        third.run("sed -i s/rights/rihgts/ /etc/ticketing/node/identities.toml && systemctl reload ticketing")
        self.await_mail(f"was refused on {third.host}:5225")
        self.install_folder(third)
        self.await_silence()

        self.first.run(". ticketing-cluster/clients/env.sh; ! ticketing once --per 1d report -- false")
        self.await_mail("jobs that need attention: 1 failed")
