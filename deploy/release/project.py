"""The project's version and public address, and the names of a release's files."""

import json
import re
import subprocess
import sys
import tomllib
from dataclasses import asdict, dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
ADDRESS_FILE = "deploy/release/address.json"
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]

# The names of `uname -m`, which a release's files have, and those of images.
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}

# A release's files that do not depend on the architecture.
CHECKSUMS = "SHA256SUMS"
CHART = f"ticketing-{VERSION}.tgz"
GO_SOURCES = f"ticketing-client-{VERSION}-go.tar.gz"
NPM_PACKAGE = f"ticketing-client-{VERSION}.tgz"
PYTHON_PACKAGES = [f"ticketing_client-{VERSION}{end}" for end in ("-py3-none-any.whl", ".tar.gz")]
MAVEN_FILES = [f"ticketing-client-{VERSION}{end}" for end in (".jar", "-sources.jar", "-javadoc.jar", ".pom")]

# In the order in which they must be published.
CRATES = ["ticketing-wire", "ticketing-client"]

_HOST = r"(?:[a-z0-9](?:[a-z0-9-]*[a-z0-9])?\.)+[a-z]{2,}"
_EMAIL = rf"[A-Za-z0-9][A-Za-z0-9._+-]*@{_HOST}"

# The form of each field, and how an error describes it. No form has a character that needs escaping in XML, or
# between double quotes in JSON, TOML or a shell script.
_FORMS = {
    "url": (
        rf"https://{_HOST}/[A-Za-z0-9][A-Za-z0-9_-]*/[A-Za-z0-9_]+(?:[.-][A-Za-z0-9_]+)*(?<!\.git)",
        "the address must be https://HOST/OWNER/REPOSITORY, without .git, a port or a final slash",
    ),
    "maintainer": (
        rf"\w(?:[\w .'-]*[\w.])? <{_EMAIL}>",
        "--maintainer must be 'NAME <EMAIL>', and the name can have only letters, digits, spaces and . ' -",
    ),
    "registry": (
        rf"{_HOST}(?::[0-9]{{1,5}})?(?:/[a-z0-9]+(?:[._-][a-z0-9]+)*)+",
        "--registry must be HOST/NAMESPACE in lower case, without https://",
    ),
    "maven_group": (
        r"[a-z][a-z0-9_-]*(?:\.[a-z0-9][a-z0-9_-]*)+",
        "--maven-group must be a reversed domain in lower case, such as com.example.locks",
    ),
    "security": (
        rf"{_EMAIL}|https://{_HOST}(?:/[A-Za-z0-9._/-]*)?",
        "--security must be an email address or an https URL",
    ),
}


@dataclass(frozen=True)
class Address:
    """Where the project is published. Raises ValueError for a field that a registry or a file format would refuse."""

    url: str
    maintainer: str
    registry: str
    maven_group: str
    security: str

    def __post_init__(self) -> None:
        for field, value in asdict(self).items():
            form, rule = _FORMS[field]
            if not re.fullmatch(form, value):
                raise ValueError(f"{rule}: {value!r}")

    @property
    def repository(self) -> str:
        return self.url.removeprefix("https://")

    @property
    def go_module(self) -> str:
        return f"{self.repository}/clients/go"

    @property
    def image(self) -> str:
        return f"{self.registry}/ticketing"

    @property
    def charts(self) -> str:
        return f"oci://{self.registry}/charts"

    @property
    def name(self) -> str:
        return self.maintainer.partition(" <")[0]

    @property
    def email(self) -> str:
        return self.maintainer.partition(" <")[2].removesuffix(">")


def stored_address() -> Address | None:
    file = ROOT / ADDRESS_FILE
    return Address(**json.loads(file.read_text())) if file.exists() else None


def require_address() -> Address:
    return stored_address() or sys.exit("the project has no public address: run deploy/release/set-address")


def output(*command: str | Path) -> str:
    """Runs a command in the repository's root and returns its output. Exits if it fails."""
    ended = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if ended.returncode != 0:
        sys.exit(f"{command[0]} failed with exit code {ended.returncode}")
    return ended.stdout.strip()


def run(*command: str | Path, folder: Path = ROOT, stdin: str = "") -> None:
    """Prints a command and runs it. Exits if it fails. Pass secrets in `stdin` or the environment."""
    print("==>", *command, flush=True)
    try:
        code = subprocess.run(command, cwd=folder, input=stdin, text=True, check=False).returncode
    except FileNotFoundError:
        sys.exit(f"{command[0]} is not installed")
    if code != 0:
        sys.exit(f"{command[0]} failed with exit code {code}")


def require_clean_tree() -> None:
    if changes := output("git", "status", "--short", "--untracked-files=normal"):
        sys.exit(f"the tree has uncommitted changes; commit or stash them first:\n{changes}")
