"""Compares what badges and packages say of the project with Cargo.toml."""

import re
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

    def test_the_chart_has_the_version_of_the_server(self):
        self.assertEqual(find("appVersion: (.*)", "deploy/kubernetes/chart/Chart.yaml"), [PACKAGE["version"]])

    def test_image_and_compose_name_the_same_bases_by_digest(self):
        pinned = r"\w+:[\w.-]+@sha256:[0-9a-f]{64}"
        builder, runtime = find(pinned, "deploy/Dockerfile")
        self.assertEqual(find(pinned, "deploy/compose.yaml"), [builder, runtime])
        self.assertIn(f"rust:{PACKAGE['rust-version']}.", builder)
