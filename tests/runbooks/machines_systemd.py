"""The runbooks with the Debian package, under real systemd."""

import unittest

import pages
from containers import Machine, Network
from runbooks import CLIENT, Runbooks, repeat

# Long enough for a busy machine to install the certificates before they expire.
CERTIFICATE_SECONDS = 60

# Leaves a stopped node with the data of a cluster, so that it becomes ready whenever its settings let it start.
ONE_NODE = """ticketing init node && install -D -m 0600 -t /etc/ticketing/node ticketing-cluster/nodes/*/*
    systemctl enable --now ticketing && ticketing bootstrap && systemctl stop ticketing"""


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

    def test_the_unit_changes_no_mode_that_the_manual_sets(self) -> None:
        with Network() as network:
            node = network.machine("node")
            install, start = pages.INSTALL.replace("lock1.example.net", "ticketing-cluster/nodes/node").splitlines()
            modes = "find /etc/ticketing -printf '%m %p\\n' | sort"
            installed = node.run(f"ticketing init node >/dev/null; {install}; {modes}")
            self.assertEqual(node.run(f"{start}; {modes}"), installed)

    def test_a_link_to_the_folder_exposes_no_secret(self) -> None:
        with Network() as network:
            node = network.machine("node")
            node.run("ticketing init node")
            link = "install -D -m 0600 -t {0} ticketing-cluster/nodes/*/*; ln -sfn {0} /etc/ticketing/node; systemctl restart ticketing"
            self.assertFalse(node.succeeds(link.format("/srv/node")))
            repeat(node, "journalctl --unit ticketing | grep 'move the folder there'")
            self.assertIn("move the folder there", node.run("! ticketing config check 2>&1"))
            self.assertEqual(node.run("find /srv/node -type f -perm /077"), "")
            node.run(link.format("/etc/ticketing/node-1") + "; ticketing bootstrap; systemctl reload ticketing")
            self.assertFalse(node.succeeds("sudo --user nobody cat /etc/ticketing/node/admin-token"))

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
            node.run(ONE_NODE)
            for situation, error in situations:
                node.run(situation)
                expected = f"{error}.*\n64$" if error else "node:5225 of a cluster.*\n0$"
                for shell in ("sudo ", pages.ADMIN_ON_NODE):
                    said = node.run(f"{shell}ticketing config check 2>&1 && echo 0 || echo $?")
                    self.assertRegex(said, f"(?s)checking the settings of ticketing.service.*{expected}")
                node.run("systemctl restart ticketing")
                repeat(node, "systemctl show ticketing | grep -x ExecMainStatus=64" if error else "ticketing health")
            self.assertIn("run this as root", node.run("! sudo --user nobody ticketing config check 2>&1"))

    def test_config_check_finds_the_settings_that_systemd_drops(self) -> None:
        situations = [
            ("export MAX_WAITERS=99", "line 1: .*MAX_WAITERS=VALUE"),
            ("# A comment\nMAX_WAITERS: 99", "line 2: .*MAX_WAITERS=VALUE"),
            ("\ufeffMAX_WAITERS=99", "line 1: .*byte order mark"),
            ("\ufeff# MAX_WAITERS=1\nexport LANG=C\nMAX_WAITERS=99\nexport MAX_WAITERS", None),
        ]
        with Network() as network:
            node = network.machine("node")
            node.run(ONE_NODE)
            for content, error in situations:
                with self.subTest(content):
                    node.write("/etc/default/ticketing", content + "\n")
                    node.run("systemctl restart ticketing")
                    repeat(node, "ticketing health")
                    self.assertEqual(node.succeeds("grep -az ^MAX_WAITERS=99 /proc/$(pgrep -xo ticketing)/environ"), not error)
                    said = node.run("ticketing config check 2>&1 && echo 0 || echo $?")
                    self.assertRegex(said, f"/etc/default/ticketing, {error}.*\n64$" if error else "\n0$")
                    # The node works without the line, and so do the commands for it.
                    node.run("ticketing bootstrap")

    def test_root_finds_the_node_at_any_admin_address(self) -> None:
        with Network() as network:
            node = network.machine("node")
            node.run(ONE_NODE)
            for bind in ("127.0.0.1:9000", "0.0.0.0:7225", "$(hostname -i):9000"):
                with self.subTest(bind):
                    node.run(f"echo ADMIN_BIND={bind} >>/etc/ticketing/node/ticketing.env; systemctl restart ticketing")
                    repeat(node, "ticketing bootstrap")
                    node.run("timeout 60 sh -c 'until ticketing health && ticketing status; do sleep 0.5; done'")
            for command in ("ticketing health --admin 127.0.0.1:1", "ADMIN_BIND=127.0.0.1:1 ticketing health"):
                self.assertIn("127.0.0.1:1", node.run(f"! {command} 2>&1"))

    def test_the_default_addresses_need_no_root_no_token_and_no_unit_in_use(self) -> None:
        check = "ticketing health && ticketing status"
        with Network() as network:
            node = network.machine("node")
            node.run(f"{ONE_NODE}; systemctl start ticketing")
            repeat(node, f"sudo --user nobody sh -c '{check}'")
            node.run(f"rm /etc/ticketing/node/admin-token; {check}")
            node.run("echo ADMIN_BIND=127.0.0.1:9000 >>/etc/ticketing/node/ticketing.env")
            node.run("systemctl disable --now ticketing; systemd-run --setenv HOME=/root ticketing dev")
            repeat(node, check)

    def test_config_check_follows_links_sandboxes_and_environment_files(self) -> None:
        fresh = r"""systemctl stop ticketing
            rm -rf /etc/ticketing/node /etc/letsencrypt /etc/locks /etc/systemd/system/ticketing.service.d
            install -D -m 0600 -t /etc/ticketing/node ticketing-cluster/nodes/*/*; cd /etc/ticketing/node
            mkdir /etc/locks /etc/systemd/system/ticketing.service.d
            unit() { printf '%s\n' '[Service]' "$@" >/etc/systemd/system/ticketing.service.d/test.conf; }
            key_at() { install -D -m 644 node.key $1; echo TLS_KEY=$1 >>ticketing.env; }
            certbot() {
                install -D -m 644 node.key /etc/letsencrypt/archive/1.pem; mkdir /etc/letsencrypt/live
                ln -s ../archive/1.pem /etc/letsencrypt/live/key.pem; ln -sf $2/live/key.pem node.key
                chgrp backup /etc/letsencrypt/archive; chmod $1 /etc/letsencrypt/archive
            }
        """
        wildcard = "unit 'EnvironmentFile=-/etc/locks/*.env'"
        situations = [
            ("certbot 755 /etc/letsencrypt", None),
            ("certbot 700 /etc/letsencrypt", "permissions of /etc/letsencrypt/archive"),
            ("certbot 750 /etc/letsencrypt; unit SupplementaryGroups=backup", None),
            ("certbot 750 /etc/letsencrypt; unit SupplementaryGroups=mail", "may not read it"),
            ("certbot 755 ../../letsencrypt", "finds nothing there"),
            ("certbot 755 /run/keys; unit BindReadOnlyPaths=/etc/letsencrypt:/run/keys", None),
            ("certbot 700 /run/keys; unit BindReadOnlyPaths=/etc/letsencrypt:/run/keys", "may not read it"),
            ("mv node.key real.key; ln -s real.key node.key", None),
            ("mv node.key real.key; ln -s $PWD/real.key node.key", "permissions of /etc/ticketing:"),
            ("key_at /home/me/key", "ProtectHome hides /home"),
            ("key_at /home/me/key; unit ProtectHome=read-only", None),
            ("key_at /home/me/key; unit ProtectHome=tmpfs BindReadOnlyPaths=/home/me", None),
            ("key_at /home/me/key; unit BindReadOnlyPaths=/home/me", "ProtectHome hides /home"),
            ("printf '%s\\n' CLUSTER_PEER_TLS{=off,_KEY=/home/me/key} >>ticketing.env", None),
            ("key_at /var/tmp/key", "PrivateTmp hides /var/tmp"),
            ("key_at /srv/key; unit InaccessiblePaths=-/srv", "InaccessiblePaths hides /srv"),
            ("key_at /srv/key; unit TemporaryFileSystem=/srv:ro", "TemporaryFileSystem hides /srv"),
            ("key_at /var/lib/ticketing/key", None),
            (r"""printf '# f\374r\nCLUSTER_PEERS="\n  node:5225\n"\n' >>ticketing.env""", None),
            (r"printf 'NOTE=f\374r\n' >>ticketing.env", "rejects the whole file"),
            # This systemd is older than 254, so the comment continues.
            (r"printf '# \\\nLOG_FORMAT=jsno\n' >>ticketing.env", None),
            ("echo LOG_FORMAT=jsno >>ticketing.env; unit UnsetEnvironment=LOG_FORMAT", None),
            (wildcard, None),
            (f"{wildcard}; echo LOG_FORMAT=jsno >/etc/locks/a.env", "jsno"),
            (f"{wildcard}; for name in a Z; do echo DATA_DIR=/var/lib/ticketing/$name >/etc/locks/$name.env; done", None),
        ]
        with Network() as network:
            node = network.machine("node")
            node.run(ONE_NODE)
            for situation, error in situations:
                with self.subTest(situation):
                    node.run(f"{fresh}{situation}; systemctl daemon-reload")
                    said = node.run("ticketing config check 2>&1 && echo 0 || echo $?")
                    node.run("systemctl start ticketing")
                    # One situation has a new data directory.
                    repeat(node, "systemctl show ticketing | grep -x ExecMainStatus=64" if error else "ticketing health --live")
                    self.assertRegex(said, f"{error}.*\n64$" if error else "\n0$")
            node.run("systemctl stop ticketing")
            self.assertEqual(node.run("ticketing data inspect"), node.run("ticketing data inspect /var/lib/ticketing/a"))
            node.run(f"{fresh}unit RootDirectory=/srv; systemctl daemon-reload")
            for command in ("config check", "data inspect"):
                self.assertIn("cannot follow its RootDirectory", node.run(f"! ticketing {command} 2>&1"))
