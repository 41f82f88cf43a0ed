"""Compares what badges and packages say of the project with Cargo.toml."""

import re
import subprocess
import tomllib
import unittest

from harness import ROOT

WORKSPACE = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]
PACKAGE = WORKSPACE["package"]


def find(pattern, path):
    return re.findall(pattern, (ROOT / path).read_text())


class Versions(unittest.TestCase):
    def test_the_badges_are_true(self):
        facts = {"version": PACKAGE["version"], "licence": PACKAGE["license"], "rust": PACKAGE["rust-version"]}
        for name, value in facts.items():
            self.assertEqual(find(">([^<]*)</text>", f"docs/images/badge-{name}.svg"), [name, value])

    def test_clients_packages_and_examples_have_the_version_of_the_server(self):
        checked = subprocess.run([ROOT / ".ci/version"], capture_output=True, text=True, check=False)
        self.assertEqual((checked.stderr, checked.returncode), ("", 0))

    def test_image_and_compose_name_the_same_bases_by_digest(self):
        pinned = r"\w+:[\w.-]+@sha256:[0-9a-f]{64}"
        builder, runtime = find(pinned, "deploy/Dockerfile")
        self.assertEqual(find(pinned, "deploy/compose.yaml"), [builder, runtime])
        self.assertIn(f"rust:{PACKAGE['rust-version']}.", builder)
