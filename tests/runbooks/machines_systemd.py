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

    def test_config_check_predicts_the_next_start(self) -> None:
        from_init = "install -D -m 0600 -t /etc/ticketing/node ticketing-cluster/nodes/*/*; cd /etc/ticketing/node"
        elsewhere = f"{from_init}; echo IDENTITIES_FILE=/srv/identities.toml >>ticketing.env; install identities.toml /srv -m"
        by_hand = """rm -r /etc/ticketing/node; printf '%s\\n' CLUSTER_{SELF,PEERS}=node:5225 SOCKET_BIND=0.0.0.0 >/etc/default/ticketing
            for name in auth-token admin-token cluster-secret; do
                echo a-long-enough-$name | install -m 0400 /dev/stdin /etc/ticketing/$name
            done"""
        situations = [
            (from_init, None),
            (f"{from_init}; sed -i s/rights/rihgts/ identities.toml", "line 7: expected one of"),
            (f"{from_init}; echo CLUSTER_BOOTSTRAP=nevr >>ticketing.env", "nevr"),
            (f"{elsewhere} 600", "may not read it"),
            (f"{elsewhere} 644", None),
            (by_hand, None),
            # The running node still has its copy of the good one.
            ("echo short >/etc/ticketing/auth-token", "at least 16 bytes"),
        ]
        with Network() as network:
            node = network.machine("node")
            node.run("ticketing init node && systemctl enable ticketing")
            for situation, error in situations:
                node.run(situation)
                expected = f"{error}.*\n64$" if error else "node:5225 of a cluster.*\n0$"
                for shell in ("sudo ", pages.ADMIN_ON_NODE):
                    said = node.run(f"{shell}ticketing config check 2>&1 && echo 0 || echo $?")
                    self.assertRegex(said, f"(?s)checking the settings of ticketing.service.*{expected}")
                node.run("systemctl restart ticketing")
                repeat(node, "systemctl show ticketing | grep -x ExecMainStatus=64" if error else "ticketing health")
            self.assertIn("run this as root", node.run("! sudo --user nobody ticketing config check 2>&1"))
