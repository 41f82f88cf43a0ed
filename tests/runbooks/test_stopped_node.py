"""Whose files the commands for a stopped node write, and where they take its settings from."""

import os
import unittest

from test_local import Loopback

RECOVER = "ticketing recover --tokens-from 7 --tokens-ahead 100 --yes"
ADDRESSES = "--cluster-self 127.0.0.1:1 --cluster-peers 127.0.0.1:1"

needs_root = unittest.skipUnless(os.geteuid() == 0, "it needs root")


class StoppedNode(unittest.TestCase):
    def setUp(self) -> None:
        # As in /var/lib/private, only this user can enter the folder above.
        self.shell = self.enterContext(Loopback()).machine("node").run
        self.shell("ticketing init 127.0.0.1 && install -D -t /etc/ticketing/node ticketing-cluster/nodes/*/*")

    def owners(self) -> set[str]:
        return set(self.shell("find ticketing -mindepth 1 -printf '%U:%G '").split())

    @needs_root
    def test_root_writes_as_the_owner_of_an_empty_directory_and_then_of_the_files(self) -> None:
        self.shell(f"install -d -o 63406 -g 63407 ticketing && {RECOVER}")
        self.assertEqual(self.owners(), {"63406:63407"})
        # The volume of a pod.
        self.shell(f"chown 0 ticketing && chmod 770 ticketing && rm ticketing/lock && {RECOVER}")
        self.assertRegex(self.shell("ticketing data inspect"), "last token +107\n")
        self.assertEqual(self.owners(), {"63406:63407"})

    @needs_root
    def test_a_new_directory_gets_the_owner_of_its_parent(self) -> None:
        self.shell(f"install -d -o 63406 -g 63407 ticketing && {RECOVER} {ADDRESSES} --data-dir ticketing/new/data")
        self.assertEqual(self.owners(), {"63406:63407"})

    @needs_root
    def test_files_of_root_in_the_directory_of_another_user_get_a_warning(self) -> None:
        self.assertNotIn("chown -R", self.shell(f"chmod 700 . && {RECOVER} 2>&1"))
        self.assertIn("chown -R", self.shell("chown 63406 ticketing && ticketing data inspect 2>&1"))

    def test_certificates_and_secrets_are_not_needed(self) -> None:
        self.assertIn("127.0.0.1:5225", self.shell(f"rm /etc/ticketing/node/{{node.pem,cluster-secret}} && {RECOVER}"))

    def test_config_check_uses_the_unit_unless_it_is_given_settings(self) -> None:
        check = "env -u ADMIN_BIND ticketing config check"
        self.assertRegex(self.shell(check), "ticketing.service, with .*ticketing.env\n127.0.0.1:5225 of a cluster")
        for file, line, error in [
            ("identities.toml", "rihgts = []", "expected one of"),
            ("ticketing.env", "ADMINTLS=true", "rename it to ADMIN_TLS"),
            ("ticketing.env", "CLUSTER_PEER=a:1", "CLUSTER_PEER is not a setting"),
        ]:
            self.shell(f"echo '{line}' >>/etc/ticketing/node/{file}")
            self.assertRegex(self.shell(f"{check} 2>&1 || echo $?"), f"{error}.*\n64")
        self.assertRegex(self.shell(f"{check} --port 7000"), "^a single server")

    def test_incomplete_or_wrong_flags_never_reach_the_data_of_the_unit(self) -> None:
        for flags, error in [
            (ADDRESSES, "Set all three"),
            ("--data-dir copy", "Set all three"),
            (f"--data-dir copy {ADDRESSES}0", "one of the client addresses"),
        ]:
            self.assertRegex(self.shell(f"{RECOVER} {flags} 2>&1 || echo $?"), f"{error}.*\n64")
        self.shell("[ ! -e ticketing ] && [ ! -e copy ]")
