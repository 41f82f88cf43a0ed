"""Runs `set-address` and `check` on a copy of the tree, whether or not its owner has set an address."""

import re
import tempfile
import unittest
from pathlib import Path

from tree import ADDRESS, ROOT, URL, Tree, write_script

SET, CHECK = "deploy/release/set-address", "deploy/release/check"
OTHER = [
    "https://example.org/Other-Team/ticketing",
    "--maintainer=Équipe B. <b@example.org>",
    "--registry=example.org:5000/other",
    "--maven-group=org.example.locks",
    "--security=https://example.org/security",
]


class Address(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.tree = Tree(cls.work)
        cls.start = cls.tree.run("git", "rev-parse", "HEAD").strip()

    def setUp(self) -> None:
        self.tree.run("git", "reset", "--quiet", "--hard", self.start)
        self.tree.run("git", "clean", "--quiet", "--force")

    def set(self, *arguments: str) -> str:
        """Sets an address and commits it. Returns the id of all files."""
        self.tree.run(SET, *arguments)
        self.tree.commit()
        return self.tree.run("git", "rev-parse", "HEAD^{tree}")

    def refused(self, message: str, *command: str, **variables: str) -> None:
        before = self.tree.run("git", "status", "--short")
        code, output = self.tree.attempt(*command, **variables)
        self.assertNotEqual(code, 0, output)
        self.assertIn(message, output)
        self.assertNotIn("Traceback", output)
        self.assertEqual(self.tree.run("git", "status", "--short"), before)

    def test_the_tree_agrees_with_its_own_address_or_cannot_be_released(self) -> None:
        if (ROOT / "deploy/release/address.json").exists():
            self.assertIn("has this address already", self.tree.run(SET))
        else:
            self.refused("has no public address", CHECK)

    def test_a_second_run_changes_nothing_even_before_the_commit(self) -> None:
        self.tree.run(SET, *ADDRESS)
        difference = self.tree.run("git", "diff")
        for arguments in (ADDRESS, []):
            self.assertIn("has this address already", self.tree.run(SET, *arguments))
        self.assertEqual(self.tree.run("git", "diff"), difference)

    def test_a_new_address_leaves_nothing_of_the_old_one(self) -> None:
        direct = self.set(*OTHER)
        self.assertNotEqual(self.set(*ADDRESS), direct)
        self.assertEqual(self.set(*OTHER), direct)
        self.assertIn("<https://example.org/security>", self.tree.read("docs/operations/SECURITY.md"))

    def test_a_bad_address_is_refused(self) -> None:
        urls = ["example.com/a/b", "http://example.com/a/b", "https://example.com/a", "git@example.com:a/b", ""]
        for url in [*urls, *(URL + end for end in ("/", ".git", "/tree", " x", "\n", '"'))]:
            self.refused("must be https://HOST/OWNER/REPOSITORY", SET, url, *ADDRESS[1:])
        options = [
            "--maintainer=locks@example.com",
            "--maintainer=A & B <a@example.com>",
            "--maintainer=$A <a@example.com>",
        ]
        options += [
            "--registry=example.com",
            "--registry=example.com/Acme",
            "--maven-group=acme",
            "--security=a friend",
        ]
        for option in options:
            self.refused(f"{option.partition('=')[0]} must be", SET, *ADDRESS, option)

    def test_a_dirty_tree_is_refused(self) -> None:
        for path in ("README.md", "new-file"):
            self.setUp()
            self.tree.append(path, "more\n")
            self.refused("uncommitted changes", SET, *ADDRESS)

    def test_a_new_place_with_a_placeholder_is_refused(self) -> None:
        for text in (
            "docker run REGISTRY/ticketing",
            "git clone REPOSITORY-URL",
            "implementation 'ticketing:ticketing-client:1'",
            "pip install ../clients/python",
            'import "ticketing"',
            "Write to ticketing@example.org.",
            "The gem is not in a registry yet.",
            "<!-- release: ruby -->\n<!-- /release -->",
        ):
            (self.tree.root / "docs/NEW.md").write_text(f"# New\n\n{text}\n")
            self.tree.commit()
            self.refused("docs/NEW.md", SET, *ADDRESS)

    def test_a_place_that_has_moved_is_refused(self) -> None:
        self.tree.run("sed", "--in-place", "/<!-- release: ci/d", "docs/guide/RECIPES.md")
        self.refused("no page has the markers", SET, *ADDRESS)
        self.tree.run("git", "mv", "clients/java/pom.xml", "pom.xml")
        self.refused("clients/java/pom.xml has nothing that matches", SET, *ADDRESS)

    def test_the_libraries_link_to_files_of_the_public_repository(self) -> None:
        self.set(*ADDRESS)
        for page in self.tree.root.glob("clients/*/README.md"):
            links = re.findall(r"\]\(([^)#\s]+)", re.sub(r"(?s)```.*?```|`.*?`", "", page.read_text()))
            self.assertIn(f"{URL}/blob/HEAD/clients/README.md", links)
            for link in links:
                self.assertTrue(link.startswith("https://"), link)
                if link.startswith(URL):
                    self.assertTrue((self.tree.root / link.removeprefix(f"{URL}/blob/HEAD/")).exists(), link)

    def test_the_guide_installs_the_published_library(self) -> None:
        self.set(*ADDRESS)
        installs = re.findall(r"pip install (\S+)", self.tree.read("docs/guide/SERVICES.md"))
        self.assertEqual(set(installs), {"ticketing-client"})

    def test_the_gate_accepts_the_changed_files(self) -> None:
        self.set(*ADDRESS)
        self.tree.run("rustfmt", "--check", "--edition=2024", "tests/it/cli/examples.rs")
        self.tree.run("shellcheck", "deploy/debian/build.sh")
        self.assertEqual(self.tree.run("gofmt", "-l", "clients/go"), "")
        for module in self.tree.run("git", "ls-files", "*go.mod").split():
            self.tree.run("env", "-C", Path(module).parent, "go", "vet", "./...", CGO_ENABLED="0")
        # It has no module of its own, and is built from the library's.
        holder = self.tree.root / "deploy/test/real-kubernetes/programs/holder.go"
        self.tree.run("env", "-C", "clients/go", "go", "vet", holder, CGO_ENABLED="0")
        # What tests/it/cli/examples.rs demands, without building it. As in Rust, a backslash continues a string.
        trials = re.sub(r"\\\n\s*", "", self.tree.read("tests/it/cli/examples.rs"))
        starts = re.findall(r'\(\s*"README.md",\s+"(.*?)",', trials)
        blocks = self.tree.blocks("README.md", "sh")
        self.assertEqual([sum(block.startswith(start) for block in blocks) for start in starts], [1, 1])

    def test_a_workflow_releases_only_under_the_address_of_its_repository(self) -> None:
        self.tree.append("CHANGELOG.md", f"\n## {self.tree.version}\n")
        self.tree.commit()
        self.set(*ADDRESS)
        self.tree.run("git", "tag", f"v{self.tree.version}")
        self.addCleanup(self.tree.run, "git", "tag", "--delete", f"v{self.tree.version}")
        self.tree.run(CHECK, GITHUB_SERVER_URL="https://example.com", GITHUB_REPOSITORY="acme/locks")
        for host, repository in (("com", "acme/lock"), ("com", "Acme/locks"), ("com", "fork/locks"), ("org", "acme/locks")):
            server = f"https://example.{host}"
            message = f"the address is {URL}, but this repository is {server}/{repository}"
            self.refused(message, CHECK, GITHUB_SERVER_URL=server, GITHUB_REPOSITORY=repository)

    def test_only_a_tagged_commit_with_a_changelog_can_be_released(self) -> None:
        self.set(*ADDRESS)
        # The script's last step updates the lock files, which needs a registry.
        write_script(self.work / "bin/cargo", "true")
        self.tree.run(".ci/version", "9.8.7", PATH=f"{self.work}/bin:{self.tree.environment['PATH']}")
        self.refused("uncommitted changes", CHECK)
        self.tree.commit()
        self.refused("CHANGELOG.md has no section for 9.8.7", CHECK)
        self.tree.append("CHANGELOG.md", "\n## 9.8.7\n")
        self.tree.commit()
        self.tree.run("git", "tag", "v9.8.6")
        self.refused("does not have the tag v9.8.7", CHECK)
        self.tree.run("git", "tag", "v9.8.7")
        self.tree.run(CHECK)
        self.tree.append("wire/README.md", "[A new link](../README.md)\n")
        self.tree.commit()
        self.refused("would change wire/README.md", CHECK)
