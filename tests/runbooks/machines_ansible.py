"""The Ansible play and the line for backups, with real Ansible, SSH, systemd and cron."""

import re
import unittest

import pages
from containers import HOSTS, Machine, Network, docker, package
from runbooks import BE_PATIENT, CLIENT, Runbooks, repeat
from servers import PATIENCE, ROOT

PACKAGES = ("ansible-core", "openssh-server", "python3-apt")
[PLAY] = pages.sections("deploy/README.md")["With Ansible"]
[CRONTAB] = re.findall(r"(?s)```text\n(# /etc/cron.d/.*?)```", (ROOT / "deploy/README.md").read_text())

# Pipelining only saves time.
CONFIG = "[defaults]\nhost_key_checking = false\n[ssh_connection]\npipelining = true\n"
STARTED = "systemctl show --value --property ExecMainStartTimestampMonotonic ticketing"


class Ansible(unittest.TestCase):
    def setUp(self) -> None:
        network = self.enterContext(Network())
        self.operator = network.machine("operator", *PACKAGES)
        self.nodes = [network.machine(host, *PACKAGES) for host in HOSTS]
        self.operator.run(f"ticketing init {' '.join(HOSTS)} && {BE_PATIENT}")
        self.operator.run("ssh-keygen -q -N '' -t ed25519 -f /root/.ssh/id_ed25519")
        self.operator.write("ticketing.deb", package())
        self.operator.write("ansible.yaml", (ROOT / "deploy/ansible.yaml").read_text())
        self.operator.write("ansible.cfg", CONFIG)
        for node in self.nodes:
            node.write(".ssh/authorized_keys", self.operator.run("cat .ssh/id_ed25519.pub"))
            node.run("dpkg --purge ticketing; systemctl start ssh")

    def play(self, *, succeeds: bool = True) -> str:
        script = f"export LC_ALL=C.UTF-8; {'' if succeeds else '!'} {PLAY.strip()} 2>&1"
        return docker("exec", self.operator.container, "bash", "-c", script, timeout=10 * PATIENCE).decode()

    def grant(self) -> int:
        repeat(self.operator, f"{CLIENT}{pages.PRINT_TOKEN.strip()} >token")
        return int(self.operator.run("cat token"))

    def starts(self) -> list[str]:
        return [node.run(STARTED) for node in self.nodes]

    def back_up(self, node: Machine) -> None:
        node.write(CRONTAB.split()[1], re.sub(r"(?m)^\S+ \* \* \* \*", "@reboot", CRONTAB))
        repeat(node, "rm -f /run/crond.reboot; systemctl restart cron; sleep 2; cp /var/backups/ticketing-*.backup ticketing.backup")

    def test_the_play_is_safe_to_repeat_even_after_all_data_is_lost(self) -> None:
        first, *others = self.nodes
        self.play()
        repeat(self.operator, CLIENT + "ticketing acquire --holder me --lease forever frozen")
        self.back_up(first)
        token, starts = self.grant(), self.starts()
        self.assertEqual(re.findall(r" changed=(\d+)", self.play()), ["0"] * 3)
        self.assertEqual(self.starts(), starts)

        # Each node is ready again before the next one restarts.
        self.operator.run("echo MAX_WAITERS=99 | tee --append ticketing-cluster/nodes/*/ticketing.env")
        steps = re.findall(r"TASK \[(Start|Wait).*\n(?:FAILED - RETRYING.*\n)*(\w+)", self.play())
        self.assertEqual(steps, [("Start", "changed"), ("Wait", "ok")] * 3)

        for node in self.nodes:
            node.run(pages.EMPTY)
        self.assertRegex(self.play(succeeds=False), "No new cluster was formed.*ticketing snapshot restore")
        self.assertFalse(self.operator.succeeds(CLIENT + "ticketing lock --wait 3 frozen -- true"))

        for node in self.nodes:
            node.run(pages.EMPTY)
        first.run(pages.with_short_quarantine(pages.RESTORE))
        Runbooks().replace(*others, at=first)
        self.assertGreater(self.grant(), token)
        repeat(self.operator, CLIENT + "ticketing renew --holder me frozen")
