"""The environment variables of the command line."""

import os
import ssl
import tempfile
import unittest
from pathlib import Path
from urllib.parse import unquote_to_bytes

from ticketing._api.settings import DEV_ADDRESSES, Settings, from_environment

from .server import CERTIFICATE

EXAMPLES = Path(__file__).resolve().parents[2] / "input-examples.txt"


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

    def test_printing_the_credentials_hides_the_token(self):
        self.assertNotIn("s3cret", repr(vars(Settings(["a:1"], "s3cret"))))

    def test_a_bad_value_names_its_variable(self):
        for bad in (
            {"TICKETING_ADDRS": "http://a:1"},
            {"TICKETING_ADDRS": " , "},
            {"TICKETING_FOLLOW": "maybe"},
            {"TICKETING_CA": __file__},
            {"TICKETING_AUTH_TOKEN_FILE": f"{__file__}.missing"},
            {"TICKETING_AUTH_TOKEN": "a", "TICKETING_AUTH_TOKEN_FILE": __file__},
        ):
            with self.assertRaisesRegex(ValueError, next(iter(bad))):
                from_environment(bad)


class Input(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.file = Path(folder.name, "file")

    def read(self, kind, value):
        """Returns what a client makes of an input, or None after an error."""
        self.file.write_bytes(value)
        text = os.fsdecode(value)
        variable, text, result = {
            "token-file": ("AUTH_TOKEN_FILE", str(self.file), lambda settings: settings.credentials.auth_token),
            "token": ("AUTH_TOKEN", text, lambda settings: settings.credentials.auth_token),
            "addresses": ("ADDRS", text, lambda settings: ",".join(settings.addresses).encode()),
            "switch": ("FOLLOW", text, lambda settings: str(settings.follows_leader).lower().encode()),
        }[kind]
        try:
            return result(Settings(**from_environment({f"TICKETING_{variable}": text})))
        except ValueError:
            return None

    def reread(self, content):
        self.file.write_bytes(b"old")
        settings = Settings(["a:1"], token_file=self.file)
        self.file.write_bytes(content)
        settings.reread()
        return settings.credentials.auth_token

    def test_the_shared_examples(self):
        examples = [line.split(" ", 3) for line in EXAMPLES.read_text().splitlines() if line and line[0] != "#"]
        self.assertEqual({kind for kind, *_ in examples}, {"token-file", "token", "addresses", "switch"})
        for kind, written, result, description in examples:
            with self.subTest(f"{kind}: {description}"):
                value, expected = unquote_to_bytes(written), None if result == "-" else unquote_to_bytes(result)
                self.assertEqual(self.read(kind, value), expected)
                if kind == "token-file":
                    self.assertEqual(self.reread(value), expected or b"old")

    def test_a_variable_that_is_blank_or_no_text_stays_as_it_is(self):
        for value in (b" ", b"\xff "):
            self.assertEqual(self.read("token", value), value)

    def test_the_error_for_an_ambiguous_line_has_its_number_and_not_its_text(self):
        self.file.write_bytes(b"# new\r\nfirst\r\n#s3cret\r\n")
        with self.assertRaisesRegex(ValueError, "line 3 .* in quotes") as refusal:
            Settings(["a:1"], token_file=self.file)
        self.assertNotIn("s3cret", str(refusal.exception))

    def test_a_token_in_code_is_taken_byte_for_byte(self):
        self.assertEqual(Settings(["a:1"], ' "a" ').credentials.auth_token, b' "a" ')

    def test_a_ca_file_may_have_any_usual_encoding(self):
        def authorities(content):
            self.file.write_bytes(content)
            return Settings(["a:1"], ca_file=self.file).credentials.tls.cert_store_stats()["x509"]

        text = f"# ge\xe4ndert\n{CERTIFICATE.read_text()}"
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            for ending in ("\n", "\r\n", "\r"):
                with self.subTest(encoding=encoding, ending=ending):
                    self.assertEqual(authorities(text.replace("\n", ending).encode(encoding)), 1)
        self.assertRaisesRegex(ValueError, "ca_file", authorities, CERTIFICATE.read_text().encode("utf-16-be"))
        self.assertEqual(authorities(text.encode("latin-1")), 1)
        self.assertEqual(authorities(text.replace(" CERTIFICATE", " TRUSTED CERTIFICATE").encode()), 1)
        # None of these may fall back on the system's authorities.
        for content in (b"", "".encode("utf-16"), "\xe4".encode("utf-16"), "no PEM".encode("utf-16")):
            self.assertRaisesRegex(ValueError, "ca_file", authorities, content)
