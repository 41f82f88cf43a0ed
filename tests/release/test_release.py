"""Makes a release as its owner and the workflow do, and then installs it with the commands of its pages."""

import json
import re
import shutil
import subprocess
import tempfile
import textwrap
import unittest
import uuid
import zipfile
from pathlib import Path

import world
from stand_ins import PACKAGES, REPOSITORY
from tree import ADDRESS, URL, Tree, attempt, succeed, write_script
from world import BINARY, await_that, running

PUBLISH = "deploy/release/publish"
FILES = "target/release-files"
WORKFLOW = ".github/workflows/release.yml"
RELEASING = "docs/internals/RELEASING.md"

# Lets the pages' commands run where only Compose 1 is installed.
COMPOSE_1 = """docker compose version >/dev/null 2>&1 ||
    docker() { if [ "$1" = compose ]; then shift; docker-compose "$@"; else command docker "$@"; fi; }
"""

# What the owner stores on the forge, and the workflow's own token.
SECRETS = {
    "GH_TOKEN": "forge-token",
    "CARGO_REGISTRY_TOKEN": "cargo-token",
    "PYPI_TOKEN": "pypi-token",
    "NPM_TOKEN": "npm-token",
    "MAVEN_TOKEN": "maven-token",
    "MAVEN_GPG_PASSPHRASE": "a passphrase",
    "MAVEN_PORTAL_URL": PACKAGES,
    "REGISTRY_USERNAME": "acme",
    "REGISTRY_PASSWORD": "registry-password",
}

# Cargo publishes to another registry than its default only by name, and with that registry's own token.
CARGO_STAND_IN = {"CARGO_REGISTRY_DEFAULT": "stand-in", "CARGO_REGISTRIES_STAND_IN_TOKEN": "cargo-token"}

JAVA_PROJECT = """<project>
    <modelVersion>4.0.0</modelVersion>
    <groupId>org.example</groupId><artifactId>program</artifactId><version>1</version>
    <properties><maven.compiler.release>17</maven.compiler.release></properties>
    <dependencies>
        <dependency><groupId>{}</groupId><artifactId>{}</artifactId><version>{}</version></dependency>
    </dependencies>
    <build>{}</build>
</project>"""


class Release(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.work = Path(cls.enterClassContext(tempfile.TemporaryDirectory()))
        cls.tree = tree = Tree(cls.work)
        cls.served = cls.work / "served"
        cls.enterClassContext(world.serving(tree, cls.served))
        world.configure_tools(tree, cls.served)
        key = world.signing_key(tree, cls.served / "gnupg", SECRETS["MAVEN_GPG_PASSPHRASE"])
        cls.secrets = SECRETS | CARGO_STAND_IN | {"MAVEN_GPG_KEY": key}

        tree.run("deploy/release/set-address", *ADDRESS)
        tree.commit()
        tree.run("git", "tag", f"v{tree.version}")
        tree.run("git", "push", "--quiet", "origin", "main", f"v{tree.version}")

        # Three archives compress it, and a debug build's symbols would take most of that time.
        cls.binary = cls.work / "ticketing"
        tree.run("strip", "-o", cls.binary, BINARY)
        tree.run(
            "deploy/release/build",
            cls.binary,
            world.AARCH64_BINARY,
            FILES,
            RUNTIME_BASE=world.import_base_image(tree),
            **world.cached_crates(),
        )
        cls.destinations = re.findall(r"destination: \[(.*)\]", tree.read(WORKFLOW))[0].split(", ")
        for destination in cls.destinations:
            output = tree.run(PUBLISH, destination, FILES, **cls.secrets)
            assert f"{destination}: published" in output, output
            for name in SECRETS.keys() - {"MAVEN_PORTAL_URL", "REGISTRY_USERNAME"}:
                assert SECRETS[name] not in output, f"{destination} prints {name}"
        cls.downloads = cls.served / REPOSITORY[1:] / f"releases/download/v{tree.version}"
        cls.start_cluster()

    @classmethod
    def start_cluster(cls) -> None:
        """Runs the README's first block, which downloads the binary and starts `dev`."""
        tools, cls.installed = cls.work / "tools", cls.work / "usr-local-bin"
        write_script(tools / "sudo", 'exec "$@"')
        cls.installed.mkdir()
        cls.tree.environment["PATH"] = f"{tools}:{cls.installed}:{cls.tree.environment['PATH']}"
        cls.download = cls.tree.block("README.md", "sh").replace("/usr/local/bin", str(cls.installed))
        log = cls.work / "dev.log"
        options = {
            "stdout": cls.enterClassContext(log.open("w")),
            "stderr": subprocess.STDOUT,
            "env": cls.tree.environment,
        }
        script = cls.download.replace("ticketing dev", "exec ticketing dev")
        dev = cls.enterClassContext(running("sh", "-c", script, cwd=tools, **options))
        await_that("a node leads", lambda: dev.poll() is not None or " leads" in log.read_text())
        assert dev.poll() is None, log.read_text()

    def setUp(self) -> None:
        self.project = Path(tempfile.mkdtemp(dir=self.work, prefix="project"))

    def shell(self, script: str, **variables: str) -> str:
        return succeed("sh", "-ec", script, folder=self.project, environment=self.tree.environment | variables)

    def write(self, file: str, text: str) -> None:
        world.write(self.project / file, text)

    def takes_a_lock(self, script: str) -> None:
        """The first example of each library prints its token."""
        self.assertRegex(self.shell(script), r"(token|with every write:) [1-9]")

    def refused(self, message: str, *command: str | Path, **variables: str) -> None:
        code, output = self.tree.attempt(*command, **variables)
        self.assertNotEqual(code, 0, output)
        self.assertIn(message, output)
        self.assertNotIn("Traceback", output)

    def test_the_downloaded_binary_runs_the_example_of_the_readme(self) -> None:
        self.assertEqual(self.shell("command -v ticketing").strip(), str(self.installed / "ticketing"))
        # With a fixed id, because midnight between two hosts would start a second run.
        example = re.sub(r"--per \S+", "--id today --remember 1d", self.tree.block("README.md", "sh", "for host in"))
        self.assertEqual(self.shell(example).count("the backup runs on "), 1)

    def ci_step(self) -> str:
        return textwrap.dedent(
            self.tree.block("docs/guide/RECIPES.md", "yaml", "Install Ticketing").partition("run: |\n")[2]
        )

    def test_the_step_for_ci_installs_the_binary(self) -> None:
        self.shell(self.ci_step(), GITHUB_PATH=str(self.project / "path"), TMPDIR=str(self.project))
        self.assertIn("it works", self.shell('"$(cat path)/ticketing" lock deploy -- echo it works'))

    def test_a_corrupt_download_is_not_installed(self) -> None:
        [archive] = self.downloads.glob("*-linux-x86_64.tar.gz")
        original = archive.read_bytes()
        self.addCleanup(archive.write_bytes, original)
        # tar would still unpack it.
        archive.write_bytes(original + b"\0")
        environment = self.tree.environment | {"GITHUB_PATH": str(self.project / "path"), "TMPDIR": str(self.project)}
        # A terminal continues after a line that fails, and a CI step does not.
        for flags, script in (("-c", self.download.replace(str(self.installed), ".")), ("-ec", self.ci_step())):
            code, output = attempt("sh", flags, script, folder=self.project, environment=environment)
            self.assertEqual((code, list(self.project.rglob("ticketing"))), (1, []), output)
            self.assertIn("FAILED", output)

    def test_python(self) -> None:
        page = "clients/python/README.md"
        self.write("example.py", self.tree.block(page, "python"))
        self.takes_a_lock(
            f"python3 -m venv venv; . venv/bin/activate\n{self.tree.block(page, 'sh', 'pip install')}python example.py"
        )

    def test_typescript(self) -> None:
        page = "clients/typescript/README.md"
        self.write("example.mjs", self.tree.block(page, "js"))
        self.takes_a_lock(f"npm init --yes\n{self.tree.block(page, 'sh', 'npm install')}node example.mjs")

    def test_rust(self) -> None:
        page = "clients/rust/README.md"
        self.shell("cargo init --quiet --vcs none --name program")
        self.write("src/main.rs", self.tree.block(page, "rust,no_run"))
        self.takes_a_lock(f"{self.tree.block(page, 'sh', 'cargo add')}CARGO_PROFILE_DEV_DEBUG=false cargo run --quiet")

    def test_go(self) -> None:
        page = "clients/go/README.md"
        self.write("main.go", self.tree.block(page, "go"))
        self.takes_a_lock(f"go mod init program\n{self.tree.block(page, 'sh', 'go get')}go run .")

    def test_java(self) -> None:
        page = "clients/java/README.md"
        [(group, artifact, version)] = re.findall(r"Add `(.*?):(.*?):(.*?)` to your Maven", self.tree.read(page))
        self.assertEqual(group, "com.example.acme")
        # The versions of the plugins that Debian has.
        [plugins] = re.findall(r"(?s)<plugins>.*</plugins>", self.tree.read("clients/java/pom.xml"))
        self.write("pom.xml", JAVA_PROJECT.format(group, artifact, version, plugins))
        self.write("src/main/java/Example.java", self.tree.block(page, "java"))
        jar = f"$HOME/maven/com/example/acme/{artifact}/{version}/{artifact}-{version}.jar"
        self.takes_a_lock(f"mvn --quiet --batch-mode --strict-checksums compile; java -cp target/classes:{jar} Example")
        for kind, file in (("sources", "ticketing/Client.java"), ("javadoc", "ticketing/Client.html")):
            self.assertIn(file, zipfile.ZipFile(self.downloads / f"{artifact}-{version}-{kind}.jar").namelist())

    def test_the_chart_names_an_image_that_runs(self) -> None:
        self.shell("echo registry-password | helm registry login --username=acme --password-stdin registry.example.com")
        install = self.tree.block("deploy/kubernetes/README.md", "sh", "helm install")
        objects = self.shell(install.replace("helm install", "helm template --kube-version=1.30.0"), namespace="locks")
        [image] = re.findall(r"(?m)^ +image: (.*)", objects)
        self.assertEqual(image, f"registry.example.com/acme/ticketing:{self.tree.version}")
        container = self.shell(f"buildah from --quiet --pull-always --creds=acme:registry-password {image}").strip()
        self.assertEqual(
            self.shell(f"buildah run {container} /usr/local/bin/ticketing --version"), self.shell("ticketing --version")
        )
        settings = json.loads(self.shell(f"buildah inspect --type=image {image}"))["OCIv1"]["config"]
        self.assertEqual((settings["Entrypoint"], settings["User"]), (["/usr/local/bin/ticketing"], "65532:65532"))
        self.assertEqual(settings["Labels"]["org.opencontainers.image.source"], URL)

    def test_the_release_has_every_file_with_its_checksum(self) -> None:
        checked = self.shell(f"cd {self.downloads}; sha256sum --check SHA256SUMS").splitlines()
        self.assertCountEqual(
            checked, [f"{file.name}: OK" for file in self.downloads.iterdir() if file.name != "SHA256SUMS"]
        )
        for machine, architecture in (("x86_64", "amd64"), ("aarch64", "arm64")):
            [sbom] = self.downloads.glob(f"*-linux-{machine}.sbom.cdx.json")
            self.assertIn("openraft", [crate["name"] for crate in json.loads(sbom.read_text())["components"]])
            fields = self.shell(f"dpkg-deb --field {self.downloads}/*_{architecture}.deb Maintainer Homepage")
            self.assertEqual(fields, f"Maintainer: Acme's Lock Team <locks@example.com>\nHomepage: {URL}\n")

    def test_the_download_the_package_and_the_image_for_aarch64(self) -> None:
        write_script(self.project / "tools/uname", "echo aarch64")
        path = f"{self.project}/tools:{self.tree.environment['PATH']}"
        self.shell(self.ci_step(), GITHUB_PATH=str(self.project / "path"), TMPDIR=str(self.project), PATH=path)
        self.assertIn("it works", self.shell('"$(cat path)/ticketing" lock deploy -- echo it works'))
        version = self.shell('"$(cat path)/ticketing" --version')
        self.assertIn("aarch64-unknown-linux-gnu", version)

        [package] = self.downloads.glob("*_arm64.deb")
        fields = self.shell(f"dpkg-deb --field {package} Architecture Depends")
        self.assertEqual(fields, "Architecture: arm64\nDepends: procps, libc6 (>= 2.28)\n")
        self.assertEqual(self.shell(f"dpkg-deb --extract {package} . && usr/bin/ticketing --version"), version)

        pull = "buildah from --quiet --pull-always --creds=acme:registry-password --arch=arm64"
        container = self.shell(f"{pull} registry.example.com/acme/ticketing:{self.tree.version}").strip()
        self.assertEqual(self.shell(f"buildah run {container} /usr/local/bin/ticketing --version"), version)

    def test_the_workflow_has_every_destination_and_secret(self) -> None:
        self.refused(f"publish {'|'.join(self.destinations)} DIRECTORY", PUBLISH)
        passed = set(re.findall(r"(?m)^ +([A-Z_]+): \$", self.tree.read(WORKFLOW)))
        self.assertEqual(passed, {*SECRETS, "MAVEN_GPG_KEY", "NPM_TRUSTED_PUBLISHING"})
        for name in passed - {"GH_TOKEN"}:
            self.assertIn(f"`{name}`", self.tree.read(RELEASING))

    def test_a_registry_without_its_secret_is_skipped_with_a_warning(self) -> None:
        for destination in set(self.destinations) - {"forge", "go"}:
            for in_workflow, prefix in (("true", "::warning::"), ("", "warning: ")):
                variables = dict.fromkeys(SECRETS, "") | {"GITHUB_ACTIONS": in_workflow}
                output = self.tree.run(PUBLISH, destination, FILES, **variables)
                self.assertRegex(output, rf"^{prefix}{destination}: not published, because .* not claimed.*\n$")

    def test_the_tag_for_go_can_be_pushed_by_hand(self) -> None:
        remote = ["git", "-C", self.served / "remote.git"]
        tag = f"clients/go/v{self.tree.version}"
        self.tree.run(*remote, "tag", "--delete", tag)
        self.tree.run("sh", "-ec", self.tree.block(RELEASING, "sh", "clients/go/").replace("1.2.3", self.tree.version))
        self.assertEqual(self.tree.run(*remote, "rev-parse", tag), self.tree.run("git", "rev-parse", "HEAD"))

    def test_docker_loads_the_image_and_compose_runs_and_updates_it(self) -> None:
        image = f"registry.example.com/acme/ticketing:{self.tree.version}"
        shutil.copytree(self.tree.root / "deploy", self.project / "deploy", symlinks=True)
        # With its own name and no published port, the project cannot meet a developer's cluster.
        name = f"ticketing-release-{uuid.uuid4().hex[:8]}"
        for file in self.project.glob("deploy/compose*.yaml"):
            file.write_text(re.sub(r"    ports:\n(      .*\n)+", "", file.read_text()))

        def shell(script: str) -> str:
            return self.shell(COMPOSE_1 + script, COMPOSE_PROJECT_NAME=name)

        def await_healthy(compose: str, expected: str) -> None:
            inspect = f"docker inspect --format '{{{{.Config.Image}}}} {{{{.State.Health.Status}}}}' $({compose} ps -q)"
            await_that("all are healthy", lambda: shell(inspect).count(" healthy") == 3)
            self.assertIn(f"{expected} healthy", shell(inspect))

        [archive] = self.downloads.glob("*-x86_64.image.tar")
        self.assertIn(f"Loaded image: {image}", shell(f"docker load --input {archive}"))
        self.addCleanup(shell, f"docker image rm {image} {name}")
        shell(f"docker tag {image} {name}; deploy/secrets.sh; ticketing init --compose")
        start = self.tree.block("deploy/README.md", "sh", "docker pull").partition("\n")[2]
        for file in ("compose.tls.yaml", "compose.yaml"):
            compose = f"docker compose --file deploy/{file}"
            try:
                shell(start.replace("compose.tls.yaml", file))
                shell(f"{compose} exec -T ticketing-1 ticketing bootstrap")
                await_healthy(compose, image)
                shell(f"echo TICKETING_IMAGE={name} >deploy/.env; {compose} up --detach --no-build --no-deps ticketing-1")
                await_healthy(compose, name)
            finally:
                shell(f"{compose} down --volumes; rm deploy/.env")

    def test_a_refusal_fails_the_job(self) -> None:
        unknown_key = world.signing_key(self.tree, self.project / "gnupg", SECRETS["MAVEN_GPG_PASSPHRASE"])
        for destination, name, value, message in (
            ("pypi", "PYPI_TOKEN", "wrong", "401 Unauthorized"),
            ("npm", "NPM_TOKEN", "wrong", "E401"),
            ("registry", "REGISTRY_PASSWORD", "wrong", "invalid username/password"),
            ("crates", "CARGO_REGISTRY_DEFAULT", "unknown", "cargo failed"),
            ("maven", "MAVEN_TOKEN", "wrong", "replied 401"),
            ("maven", "MAVEN_GPG_KEY", "", "MAVEN_GPG_KEY must be set"),
            ("maven", "MAVEN_GPG_KEY", unknown_key, "no signature of a known key"),
        ):
            self.refused(message, PUBLISH, destination, FILES, **self.secrets | {name: value})

    def test_the_jobs_with_two_uploads_can_run_again(self) -> None:
        for destination in ("crates", "registry"):
            self.tree.run(PUBLISH, destination, FILES, **self.secrets)

    def test_changed_files_and_a_foreign_binary_are_refused(self) -> None:
        self.refused("must be a new or empty directory", "deploy/release/build", self.binary, FILES)
        write_script(self.project / "old", "echo 'ticketing 0.0.1 (abc, x86_64-unknown-linux-gnu)'")
        self.refused("is not version", "deploy/release/build", self.project / "old", self.project / "out")
        self.refused("the same architecture", "deploy/release/build", self.binary, self.binary, self.project / "out")
        self.write("files/SHA256SUMS", f"{'0' * 64}  SHA256SUMS\n")
        self.refused("sha256sum failed", PUBLISH, "pypi", self.project / "files", **self.secrets)
