"""Checks a client as its users get it: installed in an empty folder outside the checkout.

Each language installs its package, and from a git URL where the ecosystem can, and looks for the licences. Then it runs
every example of its README unchanged, and its programs in `compat`, which were written for the releases.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

CLIENTS = Path(__file__).resolve().parent
LICENCES = ("LICENSE-APACHE", "LICENSE-MIT")

#: Seconds that a command, or one test of a suite, may take: the machine may be busy.
COMMAND_TIMEOUT = 300

#: Seconds for a whole suite. This ends a hang outside any test, as during collection or the exit.
SUITE_TIMEOUT = 1800

#: The runtimes in which the Python client is tested.
FRAMEWORKS = ["celery==5.7.0", "gunicorn==27.0.1", "pytest==9.2.0", "uvicorn==0.58.0", "uvloop==0.24.0"]
FRAMEWORKS += ["apscheduler==3.11.4", "django==5.2.20", "gevent==26.9.0", "eventlet==0.41.4", "freezegun==1.5.5"]

#: Git 3.0 defaults to SHA-256 and reftable, with which Go 1.19 cannot fetch a module.
GIT_FORMATS = {"GIT_DEFAULT_HASH": "sha1", "GIT_DEFAULT_REF_FORMAT": "files"}

#: Debian's Maven plugins, with which no registry is needed.
DEBIAN_MAVEN = Path("/usr/share/maven-repo")


@dataclass
class Project:
    """The empty folder of a user's project, and the cluster that its programs use."""

    language: str
    folder: Path
    #: A folder that outlives the run.
    cache: Path
    binary: str
    addresses: list[str]
    follower: str

    def run(self, *command: str | Path, **variables: str) -> None:
        print("==>", *command, flush=True)
        subprocess.run(command, cwd=self.folder, env={**os.environ, **variables}, check=True, timeout=COMMAND_TIMEOUT)

    def run_suite(self, *pytest: str) -> None:
        """Limits each test as well as the whole suite. A test that hangs prints all stacks."""
        limit = ["-o", f"faulthandler_timeout={COMMAND_TIMEOUT}", "-o", "faulthandler_exit_on_timeout=true"]
        print("==>", *pytest, flush=True)
        command = [*pytest, *limit, "--strict-config", "--durations=5"]
        subprocess.run(command, cwd=self.folder, check=True, timeout=SUITE_TIMEOUT)

    def pack(self, *options: str) -> Path:
        self.run(CLIENTS / "pack", self.language, "package", *options)
        [package] = (self.folder / "package").iterdir()
        return package

    def repository(self) -> str:
        """Returns the URL of a repository with the client as it is now, committed or not."""
        root = self.folder / "repository.git"
        built = shutil.ignore_patterns("build", "*.egg-info")
        shutil.copytree(CLIENTS / self.language, root / "clients" / self.language, ignore=built)
        if self.language == "go":
            # A public path cannot be fetched here. tests/release does that.
            self.run("go", "mod", "edit", "-module=ticketing", root / "clients/go/go.mod")
        author = ["-c", "user.name=test", "-c", "user.email=test@example.invalid"]
        for command in (["init", "--quiet"], ["add", "."], [*author, "commit", "--quiet", "--message", "Add it"]):
            self.run("git", "-C", root, *command, **GIT_FORMATS)
        return root.as_uri()

    def examples(self, fence: str) -> list[str]:
        readme = (CLIENTS / self.language / "README.md").read_text()
        blocks = re.findall(r"^```(\w*)\n(.*?)^```", readme, re.MULTILINE | re.DOTALL)
        if {name for name, _ in blocks} - {"sh"} != {fence}:
            sys.exit(f"the README must have examples in `{fence}`, and only commands in `sh` beside them")
        return [code for name, code in blocks if name == fence]

    def run_example(self, code: str, file: str, *command: str | Path) -> None:
        """The example gets the address of one follower, so it also shows that the client finds the leader."""
        (self.folder / file).write_text(code)
        self.run(*command, file, TICKETING_ADDRS=self.follower, TICKETING_FOLLOW="true")

    def released_programs(self, name: str) -> Iterator[str]:
        """Copies each file of this name in `compat` into the folder in turn, and yields the name."""
        for program in sorted((CLIENTS / "compat").rglob(name)):
            print("==>", program.relative_to(CLIENTS), flush=True)
            yield Path(shutil.copy(program, self.folder)).name


def require_licences(files: Iterable[str | Path]) -> None:
    missing = set(LICENCES) - {Path(file).name for file in files}
    if missing:
        sys.exit(f"the package lacks {' and '.join(sorted(missing))}")


def check_python(project: Project) -> None:
    python = project.cache / "venv/bin/python"
    project.run(CLIENTS.parent / ".ci/pin", project.cache / "venv", "pypi", *FRAMEWORKS)
    install = [str(python), "-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"]
    project.run(*install, "--target", "from-git", f"git+{project.repository()}#subdirectory=clients/python")
    require_licences(project.folder.glob("from-git/ticketing_client-*/licenses/*"))
    project.run(python, "-S", "-c", "import ticketing.blocking", PYTHONPATH="from-git")
    wheel = project.pack()
    files = zipfile.ZipFile(wheel).namelist()
    require_licences(files)
    if "ticketing/py.typed" not in files:
        sys.exit("the wheel lacks py.typed")
    project.run(*install, "--force-reinstall", wheel)
    pytest = [str(python), "-m", "pytest", "--quiet", f"--ticketing-binary={project.binary}"]
    for code in project.examples("python"):
        project.run_example(code, "example.py", *(pytest if "def test_" in code else [str(python)]))
    for program in project.released_programs("program.py"):
        project.run(python, program, *project.addresses)
    shutil.copytree(CLIENTS / "python/tests/frameworks", project.folder / "frameworks")
    project.run_suite(*pytest, "frameworks")


def check_go(project: Project) -> None:
    module = "example.invalid/repository.git/clients/go"
    # git maps the host to the local repository, and may use no other transport.
    offline = {
        **GIT_FORMATS,
        "GIT_CONFIG_COUNT": "4",
        "GIT_CONFIG_KEY_0": f"url.{project.repository()}.insteadOf",
        "GIT_CONFIG_VALUE_0": "https://example.invalid/repository",
        "GIT_CONFIG_KEY_1": "protocol.allow",
        "GIT_CONFIG_VALUE_1": "never",
        "GIT_CONFIG_KEY_2": "protocol.file.allow",
        "GIT_CONFIG_VALUE_2": "always",
        # Go runs git inside the bare repositories of its cache, which Git 3.0 refuses by default.
        "GIT_CONFIG_KEY_3": "safe.bareRepository",
        "GIT_CONFIG_VALUE_3": "all",
        "GOPRIVATE": "example.invalid",
        "GOPROXY": "off",
        "GOMODCACHE": str(project.folder / "modules"),
        "GOFLAGS": "-modcacherw",
    }
    [version] = re.findall(r'^version = "(.*)"', (CLIENTS.parent / "Cargo.toml").read_text(), re.MULTILINE)
    project.run("git", "-C", "repository.git", "tag", f"clients/go/v{version}")
    project.folder /= "program"
    project.folder.mkdir()
    project.run("go", "mod", "init", "program")
    project.run("go", "mod", "edit", f"-require=ticketing@v{version}", f"-replace=ticketing={module}@v{version}")
    for program in project.released_programs("main.go"):
        project.run("go", "mod", "tidy", **offline)
        project.run("go", "mod", "vendor", **offline)
        project.run("go", "run", program, *project.addresses)
    require_licences(project.folder.glob("vendor/ticketing/*"))
    path = (CLIENTS / "go/go.mod").read_text().split()[1]
    for example in project.examples("go"):
        code = example.replace(f'"{path}"', '"ticketing"')
        is_test = "func Test" in code
        project.run_example(code, "example_test.go" if is_test else "example.go", "go", "test" if is_test else "run")


def copy_debian_maven(destination: Path) -> None:
    """Makes a repository that Maven may write to. It has no links, because Maven 3.10 treats them as absent."""

    def broken_links(folder: str, names: list[str]) -> list[str]:
        return [name for name in names if not Path(folder, name).exists()]

    shutil.copytree(DEBIAN_MAVEN, destination, ignore=broken_links)


def debian_plugin_versions(name: str) -> list[str]:
    """Leaves out the versions without a jar, which only redirect to another."""
    return sorted(jar.parent.name for jar in DEBIAN_MAVEN.glob(f"org/apache/maven/plugins/maven-{name}-plugin/*/*.jar"))


def debian_has_pinned_plugin(name: str) -> bool:
    pom = (CLIENTS / "java/pom.xml").read_text()
    [version] = re.findall(rf"maven-{name}-plugin</artifactId>\s*<version>(.*?)<", pom)
    return version in debian_plugin_versions(name)


def check_java(project: Project) -> None:
    options = []
    surefire = debian_plugin_versions("surefire")
    if surefire and all(map(debian_has_pinned_plugin, ("compiler", "jar", "resources"))):
        copy_debian_maven(project.folder / "maven")
        options = ["--offline", f"-Dmaven.repo.local={project.folder}/maven", f"-Dsurefire.version={surefire[0]}"]
    jar = project.pack(*options)
    require_licences(zipfile.ZipFile(jar).namelist())
    for code in project.examples("java"):
        project.run_example(code, "Example.java", "java", "-ea", "-cp", jar)
    for program in project.released_programs("Program.java"):
        project.run("java", "-cp", jar, program, *project.addresses)


def check_typescript(project: Project) -> None:
    project.run("npm", "install", "--offline", "--no-audit", "--loglevel=error", "--prefix", ".", project.pack())
    require_licences(project.folder.glob("node_modules/ticketing-client/*"))
    for code in project.examples("js"):
        project.run_example(code, "example.cjs" if "require(" in code else "example.mjs", "node")
    for program in project.released_programs("program.mts"):
        project.run("tsc", "--strict", "--target", "es2022", "--module", "node16", program)
        project.run("node", "program.mjs", *project.addresses)


CHECKS = {"go": check_go, "java": check_java, "python": check_python, "typescript": check_typescript}


def check(language: str, cache: Path, binary: str, addresses: list[str], follower: str) -> None:
    for name in LICENCES:
        if (CLIENTS / language / name).read_bytes() != (CLIENTS.parent / name).read_bytes():
            sys.exit(f"clients/{language}/{name} differs from {name}")
    with tempfile.TemporaryDirectory() as folder:
        CHECKS[language](Project(language, Path(folder), cache, binary, addresses, follower))
