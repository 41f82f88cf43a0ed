"""Checks a client as its users get it: installed in an empty folder outside the checkout.

Each language installs its package, and from a git URL where the ecosystem can, and looks for the licences. Then it runs
every example of its README unchanged, and those of the last release's README, which must keep working.
"""

from __future__ import annotations

import contextlib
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

from schedulers import NODE_CRON, SPRING
from servers import BINARY, ROOT, await_that, free_port, read_metric, running

CLIENTS = ROOT / "clients"
LICENCES = ("LICENSE-APACHE", "LICENSE-MIT")

#: The commit of the last release, 0.9.0.
RELEASED = "3d0cdc61"

#: The text in its examples that no longer works, and its replacement. Each has an upgrade step in the changelog.
DIFFERENCES: dict[str, dict[str, str]] = {}

#: Seconds that a command, or one test of a suite, may take: the machine may be busy.
COMMAND_TIMEOUT = 300

#: Seconds for a whole suite. This ends a hang outside any test, as during collection or the exit.
SUITE_TIMEOUT = 1800

#: The runtimes in which the Python client is tested.
FRAMEWORKS = ["celery==5.7.0", "gunicorn==27.0.1", "pytest==9.2.0", "uvicorn==0.58.0", "uvloop==0.24.0"]
FRAMEWORKS += ["apscheduler==3.11.4", "django==5.2.20", "gevent==26.9.0", "eventlet==0.41.4", "freezegun==1.5.5"]
FRAMEWORKS += ["joblib==1.6.0"]

#: Git 3.0 defaults to SHA-256 and reftable, with which Go 1.19 cannot fetch a module.
GIT_FORMATS = {"GIT_DEFAULT_HASH": "sha1", "GIT_DEFAULT_REF_FORMAT": "files"}

#: Runs a service, sends it TERM once it has printed a line, and ends with its exit code.
UNTIL_FIRST_LINE = 'exec 3< <(exec "$@"); read -r line <&3 && echo "$line" && kill $! && cat <&3 && wait $!'

#: Debian's Maven plugins, with which no registry is needed.
DEBIAN_MAVEN = Path("/usr/share/maven-repo")

#: With this argument, a service calls its job at once. Without it, the example ends before its first tick.
BY_HAND = "now"


def source(language: str) -> Path:
    return CLIENTS / language


@contextlib.contextmanager
def follower() -> Iterator[str]:
    """Runs `ticketing dev` on free ports, and yields the address of a node that does not lead."""
    # Three ports each for clients, peers, the admin endpoints and HTTP.
    first = free_port([kind + node for kind in (0, 1000, 2000, 3000) for node in range(3)])
    ports = range(first, first + 3)
    with running(BINARY, "dev", f"--port={first}", stderr=None):
        leaders = await_that("a node leads", lambda: [port for port in ports if read_metric(port + 2000, "active")])
        yield f"127.0.0.1:{ports[ports.index(leaders[0]) - 1]}"


@dataclass
class Project:
    """The empty folder of a user's project."""

    language: str
    folder: Path
    #: A folder that outlives the run.
    cache: Path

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
        """Returns the examples of the README, and those of the last release that differ from them."""
        readme = source(self.language) / "README.md"
        page = f"{RELEASED}:{readme.relative_to(ROOT)}"
        released = subprocess.check_output(["git", "show", page], cwd=ROOT, text=True)
        for old, new in DIFFERENCES.get(self.language, {}).items():
            if old not in released:
                sys.exit(f"DIFFERENCES has {old!r}, which the last release's README lacks")
            released = released.replace(old, new)
        blocks = re.findall(r"(?ms)^```(\S*)\n(.*?)^```", readme.read_text() + released)
        if {name for name, _ in blocks} - {"sh"} != {fence}:
            sys.exit(f"the README must have examples in `{fence}`, and only commands in `sh` beside them")
        return list(dict.fromkeys(code for name, code in blocks if name == fence))

    def run_example(self, code: str, file: str, *command: str | Path) -> None:
        """Each example gets a new cluster, so that no job is skipped. It must find the leader through a follower."""
        (self.folder / file).write_text(code)
        with follower() as address:
            self.run(*command, file, TICKETING_ADDRS=address, TICKETING_FOLLOW="true")
            if f'"{BY_HAND}"' in code:
                self.run(*command, file, BY_HAND, TICKETING_ADDRS=address, TICKETING_FOLLOW="true")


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
    pytest = [str(python), "-m", "pytest", "--quiet", f"--ticketing-binary={BINARY}"]
    for code in project.examples("python"):
        project.run_example(code, "example.py", *(pytest if "def test_" in code else [str(python)]))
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
    path = (CLIENTS / "go/go.mod").read_text().split()[1]
    examples = [example.replace(f'"{path}"', '"ticketing"') for example in project.examples("go")]
    (project.folder / "example.go").write_text(examples[0])
    project.run("go", "mod", "tidy", **offline)
    project.run("go", "mod", "vendor", **offline)
    require_licences(project.folder.glob("vendor/ticketing/*"))
    for code in examples:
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
        libraries = SPRING if "org.springframework" in code else []
        if not all(map(Path.exists, libraries)):
            print("not run: the README's scheduled job needs Debian's libspring-context-java")
            continue
        project.run_example(code, "Example.java", "java", "-ea", "-cp", ":".join(map(str, [jar, *libraries])))


def check_typescript(project: Project) -> None:
    project.run("npm", "install", "--offline", "--no-audit", "--loglevel=error", "--prefix", ".", project.pack())
    require_licences(project.folder.glob("node_modules/ticketing-client/*"))
    shutil.copytree(NODE_CRON, project.folder / "node_modules/node-cron")
    for code in project.examples("js"):
        project.run_example(code, "example.cjs" if "require(" in code else "example.mjs", "node")


def check_rust(project: Project) -> None:
    """`clients/rust/check` builds the packages, so this uses the sources."""
    (project.folder / "Cargo.toml").write_text(f"""
        package = {{ name = "example", edition = "2024" }}
        bin = [{{ name = "example", path = "example.rs" }}]
        profile.dev.debug = false
        dependencies.ticketing-client.path = "{source("rust")}"
        dependencies.tokio = {{ version = "1", features = ["macros", "rt", "signal"] }}
    """)
    for name in ("Cargo.lock", "rust-toolchain.toml"):
        shutil.copy(ROOT / name, project.folder)
    for code in project.examples("rust,no_run"):
        if "fn main" not in code:
            calls = "".join(f"{name}(&client).await?;" for name in re.findall(r"(?m)^async fn (\w+)", code))
            code += '#[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Error> {'
            code += f"let client = ticketing_client::ClientBuilder::from_env()?.build()?; {calls} Ok(()) }}"
        command: list[str | Path] = ["cargo", "run", "--quiet", "--target-dir", project.cache, "--"]
        if "SignalKind::terminate" in code:
            command = ["bash", "-c", UNTIL_FIRST_LINE, "bash", *command]
        project.run_example(code, "example.rs", *command)


CHECKS = {"go": check_go, "java": check_java, "python": check_python, "rust": check_rust, "typescript": check_typescript}


def check(language: str, cache: Path) -> None:
    for name in LICENCES:
        licence = source(language) / name
        if licence.read_bytes() != (ROOT / name).read_bytes():
            sys.exit(f"{licence.relative_to(ROOT)} differs from {name}")
    with tempfile.TemporaryDirectory() as folder:
        CHECKS[language](Project(language, Path(folder), cache))
