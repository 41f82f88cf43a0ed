"""The environment variables of the command line."""

import ssl
import tempfile
import unittest
from pathlib import Path

from ticketing._api.settings import DEV_ADDRESSES, Settings, from_environment

from .server import CERTIFICATE


class Environment(unittest.TestCase):
    def test_without_variables_it_is_ticketing_dev(self):
        expected = {"addresses": DEV_ADDRESSES.split(","), "auth_token": b"", "tls": None, "follow_leader": None}
        self.assertEqual(from_environment({"TICKETING_ADDRS": "", "TICKETING_CA": ""}), expected)

    def test_every_variable_is_read(self):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "token").write_bytes(b"\nnew\r\nold\n")
            arguments = from_environment(
                {
                    "TICKETING_ADDRS": "a:1, b:2",
                    "TICKETING_AUTH_TOKEN_FILE": f"{folder}/token",
                    "TICKETING_CA": str(CERTIFICATE),
                    "TICKETING_FOLLOW": "true",
                }
            )
            settings = Settings(**arguments)
        self.assertIsInstance(settings.credentials.tls, ssl.SSLContext)
        self.assertEqual((settings.addresses, settings.credentials.auth_token), (["a:1", "b:2"], b"new"))
        self.assertTrue(settings.follows_leader)

    def test_a_client_that_verifies_the_nodes_follows_unless_told_otherwise(self):
        unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        unverified.check_hostname = False
        for arguments, follows in (
            ({}, False),
            ({"tls": unverified}, False),
            ({"tls": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}, True),
            ({"ca_file": CERTIFICATE}, True),
            ({"ca_file": CERTIFICATE, "follow_leader": False}, False),
        ):
            self.assertEqual(Settings(["a:1"], **arguments).follows_leader, follows, arguments)

    def test_a_file_that_is_empty_or_gone_keeps_the_old_value(self):
        with tempfile.TemporaryDirectory() as folder:
            token, authorities = Path(folder, "token"), Path(folder, "ca")
            token.write_text("old")
            authorities.write_bytes(CERTIFICATE.read_bytes())
            settings = Settings(["a:1"], token_file=token, ca_file=authorities)
            before = settings.credentials
            for spoil in (lambda path: path.write_text(""), Path.unlink):
                spoil(token)
                spoil(authorities)
                settings.reread()
                self.assertEqual(settings.credentials, before)

    def test_a_bad_value_names_its_variable(self):
        for bad in (
            {"TICKETING_ADDRS": "http://a:1"},
            {"TICKETING_FOLLOW": "maybe"},
            {"TICKETING_CA": __file__},
            {"TICKETING_AUTH_TOKEN_FILE": f"{__file__}.missing"},
            {"TICKETING_AUTH_TOKEN": "a", "TICKETING_AUTH_TOKEN_FILE": __file__},
        ):
            with self.assertRaisesRegex(ValueError, next(iter(bad))):
                from_environment(bad)
