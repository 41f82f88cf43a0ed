"""The Ansible play and the line for backups, with real Ansible, SSH, systemd and cron."""

import re
import subprocess
import tempfile
import unittest
from pathlib import Path

import pages
from containers import HOSTS, Machine, Network, docker, package
from runbooks import BE_PATIENT, CLIENT, Runbooks, repeat
from servers import BINARY, PATIENCE, ROOT

PACKAGES = ("ansible-core", "openssh-server", "python3-apt")
FIRST_START, PLAY = pages.sections("deploy/README.md")["With Ansible"]
[CRONTAB] = re.findall(r"(?s)```text\n(# /etc/cron.d/.*?)```", (ROOT / "deploy/README.md").read_text())

# A busy machine needs the long timeout. Pipelining only saves time.
CONFIG = f"[defaults]\nhost_key_checking = false\ntimeout = {PATIENCE}\n[ssh_connection]\npipelining = true\n"
STARTED = "systemctl show --value --property ExecMainStartTimestampMonotonic ticketing"
# It leaves nothing of a node, like a new installation of the machine.
WIPE = "dpkg --purge ticketing"


def steps(names: str, output: str) -> list[tuple[str, str]]:
    """Returns the results of the tasks whose names begin with this pattern, in order."""
    return re.findall(rf"TASK \[({names}).*\n(?:FAILED - RETRYING.*\n)*(\w+)", output)


def next_revision() -> bytes:
    """Builds a package that apt takes for a newer one."""
    with tempfile.TemporaryDirectory() as folder:
        path = subprocess.check_output(["deploy/debian/build.sh", BINARY, folder, "2"], cwd=ROOT, text=True)
        return Path(path.strip()).read_bytes()


class Ansible(unittest.TestCase):
    def prepare(self, hosts: list[str]) -> None:
        """Boots machines that have only SSH, and one for the operator with the files of the play."""
        network = self.enterContext(Network())
        self.operator = network.machine("operator", *PACKAGES)
        self.nodes = [network.machine(host, *PACKAGES) for host in hosts]
        self.operator.run(f"ticketing init {' '.join(hosts)} && {BE_PATIENT}")
        self.operator.run("ssh-keygen -q -N '' -t ed25519 -f /root/.ssh/id_ed25519")
        self.operator.write("ticketing.deb", package())
        self.operator.write("ansible.yaml", (ROOT / "deploy/ansible.yaml").read_text())
        self.operator.write("ansible.cfg", CONFIG)
        for node in self.nodes:
            node.write(".ssh/authorized_keys", self.operator.run("cat .ssh/id_ed25519.pub"))
            node.run(f"{WIPE}; systemctl start ssh")

    def play(self, command: str = PLAY, *, succeeds: bool = True) -> str:
        command = command.replace(",".join(HOSTS), ",".join(node.host for node in self.nodes))
        script = f"export LC_ALL=C.UTF-8; {'' if succeeds else '!'} {command.strip()} 2>&1"
        return docker("exec", self.operator.container, "bash", "-c", script, timeout=10 * PATIENCE).decode()

    def configure(self, line: str) -> None:
        self.operator.run(f"echo {line} | tee --append ticketing-cluster/nodes/*/ticketing.env")

    def grant(self) -> int:
        repeat(self.operator, f"{CLIENT}{pages.PRINT_TOKEN.strip()} >token")
        return int(self.operator.run("cat token"))

    def starts(self) -> list[str]:
        return [node.run(STARTED) for node in self.nodes]

    def back_up(self, node: Machine) -> None:
        node.write(CRONTAB.split()[1], re.sub(r"(?m)^\S+ \* \* \* \*", "@reboot", CRONTAB))
        repeat(node, "rm -f /run/crond.reboot; systemctl restart cron; sleep 2; cp /var/backups/ticketing-*.backup ticketing.backup")

    def freeze(self) -> None:
        repeat(self.operator, CLIENT + "ticketing acquire --holder me --lease forever frozen")

    def check_is_frozen(self) -> None:
        repeat(self.operator, CLIENT + "ticketing renew --holder me frozen")

    def check_forms_no_cluster(self, command: str) -> None:
        self.assertRegex(self.play(command, succeeds=False), "[Nn]o new cluster was formed.*ticketing snapshot restore")
        self.operator.run(CLIENT + "ticketing lock --wait 3 frozen -- true && exit 1 || [ $? = 69 ]")

    def test_the_play_is_safe_to_repeat_even_after_all_data_is_lost(self) -> None:
        self.prepare(HOSTS)
        first, *others = self.nodes
        self.play(FIRST_START)
        self.freeze()
        self.back_up(first)
        token, starts = self.grant(), self.starts()
        for command in (PLAY, FIRST_START):
            self.assertEqual(re.findall(r" changed=(\d+)", self.play(command)), ["0"] * 3)
        self.assertEqual(self.starts(), starts)

        # The markers outlast the data, and protect a script that keeps the tag.
        for node in self.nodes:
            node.run(f"test -s /etc/ticketing/bootstrapped\n{pages.EMPTY}")
        self.check_forms_no_cluster(FIRST_START)

        # Rebuilt machines have no markers.
        for node in self.nodes:
            node.run(WIPE)
        self.check_forms_no_cluster(PLAY)

        for node in self.nodes:
            node.run(pages.EMPTY)
        first.run(pages.with_short_quarantine(pages.RESTORE))
        Runbooks().replace(*others, at=first)
        self.assertGreater(self.grant(), token)
        self.check_is_frozen()

    def test_an_upgrade_and_a_rollback_on_hosts_that_ansible_sorts_differently(self) -> None:
        # The smallest address is lock2:5225.
        self.prepare(["lock", "lock2", "lock3"])
        self.play(FIRST_START)
        self.freeze()
        for revision, content in [("2", next_revision()), ("1", package())]:
            starts = self.starts()
            self.operator.write("ticketing.deb", content)
            self.assertEqual(steps("Install|Wait", self.play()), [("Install", "changed"), ("Wait", "ok")] * 3)
            for node, start in zip(self.nodes, starts):
                self.assertRegex(node.run("dpkg-query --show ticketing"), f"-{revision}$")
                self.assertNotEqual(node.run(STARTED), start)
            self.check_is_frozen()

        # Settings that the play does not copy stop an upgrade, and the next run completes it.
        first, starts = self.nodes[0], self.starts()
        first.run("echo export MAX_WAITERS=99 >>/etc/default/ticketing")
        self.operator.write("ticketing.deb", next_revision())
        self.assertEqual(steps("Check the settings|Start", self.play(succeeds=False)), [("Check the settings", "fatal")])
        self.assertEqual(self.starts(), starts)
        first.run("sed -i /^export/d /etc/default/ticketing")
        self.assertEqual([result for _, result in steps("Start", self.play())], ["changed", "ok", "ok"])
        self.assertFalse(set(self.starts()) & set(starts))
        self.check_is_frozen()

    def test_no_node_restarts_while_another_is_down_whatever_its_admin_address(self) -> None:
        self.prepare(HOSTS)
        first, _, third = self.nodes
        # Beyond loopback, `status` needs the token too.
        self.configure("ADMIN_BIND=0.0.0.0:9000")
        self.play(FIRST_START)
        self.grant()
        third.run("systemctl stop ticketing")
        repeat(first, "! ticketing status")
        self.configure("MAX_WAITERS=99")
        starts = self.starts()
        self.assertEqual(steps("Check that the cluster|Start", self.play(succeeds=False)), [("Check that the cluster", "fatal")])

        # A node that is not where its settings say may be serving too.
        first.run("echo ADMIN_BIND=127.0.0.1:9001 >>/etc/ticketing/node/ticketing.env")
        self.assertEqual(steps("Check that it|Start", self.play(succeeds=False)), [("Check that it", "fatal")])
        first.run("sed -i /:9001/d /etc/ticketing/node/ticketing.env")
        self.assertEqual(self.starts(), starts)

        # The play repairs a node that keeps failing at its start.
        third.run("echo LOG_FORMAT=jsno >>/etc/ticketing/node/ticketing.env; systemctl start ticketing")
        self.play(f"{PLAY.strip()} --limit {third.host}")
        repeat(third, "ticketing health")

        # Each node is ready again before the next one restarts.
        self.configure("MAX_WAITERS=98")
        self.assertEqual(steps("Start|Wait", self.play()), [("Start", "changed"), ("Wait", "ok")] * 3)
