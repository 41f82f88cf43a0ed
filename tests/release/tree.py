"""A copy of the repository, as it is now, committed or not."""

import os
import re
import shutil
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
URL = "https://example.com/acme/locks"
ADDRESS = [URL, "--maintainer=Acme's Lock Team <locks@example.com>", "--registry=registry.example.com/acme"]

# Seconds that a command may take: the machine may be busy.
COMMAND_TIMEOUT = 900


def attempt(*command: str | Path, folder: Path, environment: dict[str, str]) -> tuple[int, str]:
    """Returns the exit code, and both outputs as one."""
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    ended = subprocess.run(
        command, cwd=folder, env=environment, text=True, timeout=COMMAND_TIMEOUT, check=False, **pipes
    )
    return ended.returncode, ended.stdout


def succeed(*command: str | Path, folder: Path, environment: dict[str, str]) -> str:
    code, output = attempt(*command, folder=folder, environment=environment)
    assert code == 0, f"{command} ended with {code}:\n{output}"
    return output


def write_script(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


class Tree:
    def __init__(self, work: Path) -> None:
        self.root = work / "tree"
        (work / "home").mkdir()
        # Only these, so that no token or registry of the caller's reaches a tool.
        self.environment = {
            "PATH": os.environ["PATH"],
            "HOME": str(work / "home"),
            "LANG": "C.UTF-8",
            "RUSTUP_HOME": os.environ.get("RUSTUP_HOME", str(Path.home() / ".rustup")),
            # Git 3.0 defaults to SHA-256 and reftable, with which Go 1.19 and `cargo package` fail.
            "GIT_DEFAULT_HASH": "sha1",
            "GIT_DEFAULT_REF_FORMAT": "files",
        }
        listed = subprocess.check_output(
            ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=ROOT
        )
        for path in os.fsdecode(listed).split("\0")[:-1]:
            if os.path.lexists(ROOT / path):
                (self.root / path).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(ROOT / path, self.root / path, follow_symlinks=False)
        (work / "home/.gitconfig").write_text("[user]\nname = test\nemail = test@example.org\n")
        # Go and the tests run git inside bare repositories, which Git 3.0 refuses by default.
        self.run("git", "config", "--global", "safe.bareRepository", "all")
        self.run("git", "init", "--quiet", "--initial-branch=main")
        # A repack in the background would race with the removal of the copy.
        self.run("git", "config", "maintenance.auto", "false")
        self.commit()
        [self.version] = re.findall(r'(?m)^version = "(.*)"', self.read("Cargo.toml"))

    def attempt(self, *command: str | Path, **variables: str) -> tuple[int, str]:
        return attempt(*command, folder=self.root, environment=self.environment | variables)

    def run(self, *command: str | Path, **variables: str) -> str:
        return succeed(*command, folder=self.root, environment=self.environment | variables)

    def commit(self) -> None:
        self.run("git", "add", "--all")
        self.run("git", "commit", "--quiet", "--allow-empty", "--message=Change it")

    def read(self, path: str) -> str:
        return (self.root / path).read_text()

    def append(self, path: str, text: str) -> None:
        with open(self.root / path, "a") as file:
            file.write(text)

    def blocks(self, page: str, fence: str) -> list[str]:
        return re.findall(rf"(?ms)^```{fence}\n(.*?)^```", self.read(page))

    def block(self, page: str, fence: str, containing: str = "") -> str:
        return next(block for block in self.blocks(page, fence) if containing in block)
