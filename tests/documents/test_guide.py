"""Types the commands of the guide's `console` blocks, and compares their output with the page.

Each page starts with a new cluster. A command must exit 0, unless the page shows its code with `echo $?`.
"""

import itertools
import re
import shutil
import unittest
from concurrent.futures import ThreadPoolExecutor

from guide_hosts import FAKETIME, Hosts
from harness import ROOT, require
from transcript import Command, Event, parse

JOBS = (ROOT / "docs/guide/JOBS.md").read_text()


def crontab(page):
    (found,) = re.findall(r"(?s)```text\n([^`]* ticketing once [^`]*)```", page)
    return found


def differences(page):
    """Returns a description of each command that does not do what the page shows."""
    backup = crontab(JOBS).splitlines()[-1].split(maxsplit=5)[5].replace("/mnt/backups", '"$HOME"')
    steps, found = parse(page), []
    with Hosts({"nightly-backup": f"exec {backup}"}) as hosts:
        for step, following in itertools.zip_longest(steps, steps[1:]):
            if isinstance(step, Event):
                hosts.bring_about(step.text)
                continue
            lines, code = hosts.type(step)
            if not step.shows(lines):
                found.append("\n".join([f"line {step.line} prints:", *lines]))
            if code != 0 and not (isinstance(following, Command) and following.text == "echo $?"):
                found.append(f"line {step.line} exits {code}")
    return found


class Guide(unittest.TestCase):
    def setUp(self):
        require("libfaketime", FAKETIME)
        require("SQLite", shutil.which("sqlite3"))

    def test_each_command_prints_what_the_page_shows(self):
        pages = {path.name: path.read_text() for path in (ROOT / "docs/guide").glob("*.md")}
        # Its commands need its service, which `test_services` starts.
        del pages["SERVICES.md"]
        pages = {name: page for name, page in pages.items() if parse(page)}
        self.assertLessEqual({"JOBS.md", "LOCKS.md", "CONCEPTS.md"}, pages.keys())
        # Side by side, because they mostly wait for leases.
        with ThreadPoolExecutor(len(pages)) as pool:
            results = {name: pool.submit(differences, page) for name, page in pages.items()}
        for name, result in results.items():
            with self.subTest(name):
                if found := result.result():
                    self.fail("\n".join(["", *found]))

    def test_a_wrong_page_is_noticed(self):
        page = [
            "```console",
            "$ ticketing lock a -- echo right",
            "right",
            "$ ticketing lock a -- echo right",
            "wrong",
            "$ ticketing lock a -- echo left out",
            "$ ticketing lock a -- true",
            "invented",
            "$ ticketing lock a -- false",
            "$ ticketing lock a -- false",
            "$ echo $?",
            "75",
            "```",
        ]
        expected = ["4 prints:\nright", "6 prints:\nleft out", "7 prints:", "9 exits 1", "11 prints:\n1"]
        self.assertEqual(differences("\n".join(page)), [f"line {text}" for text in expected])


class Crontab(unittest.TestCase):
    def test_the_guide_has_the_crontab_of_the_readme(self):
        """machines_recipes.py runs that one under real cron."""
        self.assertEqual(crontab(JOBS), crontab((ROOT / "README.md").read_text()))
