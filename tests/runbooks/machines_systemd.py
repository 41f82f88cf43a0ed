"""The runbooks with the Debian package, under real systemd."""

import unittest

import pages
from containers import Machine, Network
from runbooks import CLIENT, Runbooks, repeat

# Long enough for a busy machine to install the certificates before they expire.
CERTIFICATE_SECONDS = 60


class Systemd(Runbooks, unittest.TestCase):
    new_network = Network

    @staticmethod
    def quarantine(block: str) -> str:
        """The whole quarantine, because the later steps have to work while it lasts."""
        return block

    def lose_disk(self, node: Machine) -> None:
        """Crashes the node, and mounts a new file system, which belongs to root."""
        node.run("""systemctl kill --signal KILL ticketing || true
            systemctl stop ticketing
            disk=$(mktemp -d -p /srv) && mkdir $disk/lost+found && mount --bind $disk /var/lib/private/ticketing""")

    def test_expired_certificates_are_renewed(self) -> None:
        with self.cluster() as (first, _, third):
            certificate = "ticketing-cluster/nodes/HOST/node.pem"
            self.operator.run(f"faketime -f -{730 * 86400 - CERTIFICATE_SECONDS} {pages.RENEW}")
            self.reload("PEER_TLS", pages.INSTALL_CERTIFICATE, certificate)
            repeat(self.operator, CLIENT + "ticketing lock --wait 0 demo -- true 2>&1 | grep -i expired")
            repeat(first, "! ticketing status >said 2>&1 && grep 'init --renew' said")
            third.run("systemctl restart ticketing")
            repeat(third, "[ $(systemctl show --value --property NRestarts ticketing) -gt 0 ]")

            self.operator.run(pages.RENEW)
            self.on_all(pages.INSTALL_CERTIFICATE, certificate)
            for node in self.nodes:
                repeat(node, "ticketing status")

    def test_the_data_is_put_where_the_unit_will_look(self) -> None:
        drop_in = r"[Service]\nStateDirectory=moved\nEnvironment=\"DATA_DIR=%%S/moved/my data\""
        situations = [
            ": the unit has never run",
            pages.EMPTY + "rm /var/lib/ticketing",
            pages.STOP + "rm -r /var/lib/private/ticketing",
            f"""printf "{drop_in}" | install -D -m 644 /dev/stdin /etc/systemd/system/ticketing.service.d/moved.conf
                systemctl daemon-reload && systemctl stop ticketing""",
        ]
        with Network() as network:
            self.operator, self.token = network.machine("node"), 0
            self.operator.run("ticketing init node && install -D -m 0600 -t /etc/ticketing/node ticketing-cluster/nodes/*/*")
            for situation in situations:
                self.operator.run(situation)
                self.operator.run(f"ticketing recover --tokens-from {self.token + 1000} --quarantine 0 --yes\n{pages.START}")
                repeat(self.operator, "ticketing health")
                self.grant(ahead=1000)
            refusal = self.operator.run("sudo --user nobody ticketing data inspect 2>&1 || true")
            self.assertIn("run this as root", refusal)
