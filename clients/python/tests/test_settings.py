"""The environment variables of the command line."""

import ssl
import tempfile
import unittest
from pathlib import Path

from ticketing._api.settings import DEV_ADDRESSES, from_environment

from .server import CERTIFICATE


class Environment(unittest.TestCase):
    def test_without_variables_it_is_ticketing_dev(self):
        expected = {"addresses": DEV_ADDRESSES.split(","), "auth_token": b"", "tls": None, "follow_leader": False}
        self.assertEqual(from_environment({"TICKETING_ADDRS": "", "TICKETING_CA": ""}), expected)

    def test_every_variable_is_read(self):
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "token").write_bytes(b"\nnew\r\nold\n")
            settings = from_environment(
                {
                    "TICKETING_ADDRS": "a:1, b:2",
                    "TICKETING_AUTH_TOKEN_FILE": f"{folder}/token",
                    "TICKETING_CA": str(CERTIFICATE),
                    "TICKETING_FOLLOW": "true",
                }
            )
        self.assertIsInstance(settings.pop("tls"), ssl.SSLContext)
        self.assertEqual(settings, {"addresses": ["a:1", "b:2"], "auth_token": b"new", "follow_leader": True})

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
