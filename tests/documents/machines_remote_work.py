"""Tries the recipes' remedies for work under `docker exec`, `docker run` and `ssh`, with the real programs.

The containers share the host's network, because the nodes and `sshd` listen on loopback.
"""

import re
import secrets
import shutil
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from containers import docker, image_with
from harness import (
    BINARY,
    ServerTest,
    avoid_tick,
    await_that,
    block,
    free_port,
    listens,
    require,
    run,
    running,
    said,
)

HEADING = "Containers and remote hosts"
WAYS = ("docker exec", "docker run", "ssh")

# It ignores TERM, as a job may that hangs. It notes its start in the file that it is given, and locks that for as long as it lives.
HANGING_JOB = """#!/bin/sh
trap '' TERM
exec 9>>"/mnt/$1"
flock --shared 9
echo started >&9
exec sleep 600
"""

SSH_CONFIG = """Host app.example.net
HostName 127.0.0.1
Port {port}
User root
IdentityFile {folder}/key
UserKnownHostsFile {folder}/known_hosts
BatchMode yes
"""


def remedy(index: int, way: str) -> str:
    lines = block("guide/RECIPES.md", HEADING, index).replace("\\\n", "").splitlines()
    (line,) = (line for line in lines if f"{way} " in line)
    return line


def with_timeout(way: str) -> str:
    """Returns a call of `once` on this host, with the work under `timeout`."""
    (once,) = re.findall("ticketing once .*cron/report", remedy(0, way))
    return f"{once} {remedy(1, way)}"


def key(way: str) -> str:
    """Returns the name of both the job and its file."""
    return f"job-{way.split()[-1]}"


class RemoteWork(ServerTest):
    def setUp(self) -> None:
        require("ssh", shutil.which("ssh"))
        avoid_tick(block("guide/RECIPES.md", HEADING))
        super().setUp()
        self.name = f"ticketing-remote-{secrets.token_hex(4)}"
        self.environment |= self.cluster.client_settings | {
            "TICKETING_CA": f"{self.folder}/client/ca.pem",
            "TICKETING_AUTH_TOKEN_FILE": f"{self.folder}/client/auth-token",
        }
        shutil.copytree(self.cluster.clients, self.folder / "client")
        for name, text in [("make-report", HANGING_JOB), ("ssh", f'#!/bin/sh\nexec /usr/bin/ssh -F {self.folder}/ssh_config "$@"\n')]:
            (self.folder / name).write_text(text)
            (self.folder / name).chmod(0o755)
        (self.folder / "docker").symlink_to(shutil.which("docker"))
        # Stands for an image that has the job and the binary.
        self.image = [
            "--network=host",
            f"--label={self.name}",
            f"--volume={self.folder}:/mnt",
            f"--volume={self.folder}/make-report:/usr/local/bin/make-report:ro",
            f"--volume={BINARY}:/usr/local/bin/ticketing:ro",
            image_with("openssh-server"),
        ]
        self.addCleanup(self.remove_containers)
        self.start_app()

    def start_app(self) -> None:
        """Starts the container that is both the reader's `app` and their remote host."""
        port = free_port()
        said("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.folder / "key")
        (self.folder / "known_hosts").write_text(f"[127.0.0.1]:{port} {(self.folder / 'key.pub').read_text()}")
        (self.folder / "ssh_config").write_text(SSH_CONFIG.format(port=port, folder=self.folder))
        sshd = f"""mkdir -p /run/sshd && exec /usr/sbin/sshd -D -f /dev/null -h /mnt/key \
            -o ListenAddress=127.0.0.1:{port} -o AuthorizedKeysFile=/mnt/key.pub"""
        settings = [f"--env={name}={value}" for name, value in self.environment.items() if name.startswith("TICKETING_")]
        folders = [f"--volume={self.folder}/client:{path}:ro" for path in ("/etc/ticketing-client", f"{self.folder}/client")]
        docker("run", "--detach", "--init", "--name", self.name, *settings, *folders, *self.image, "sh", "-c", sshd)
        await_that("sshd listens", lambda: listens(port))

    def remove_containers(self) -> None:
        def none_is_left() -> bool:
            left = docker("ps", "--all", "--quiet", f"--filter=label={self.name}").decode().split()
            # It fails for a container that is removing itself.
            run("docker", "rm", "--force", *left)
            return not left

        await_that("the containers are removed", none_is_left)

    def localised(self, way: str, line: str) -> str:
        """Gives a line its own key and file, and the test's containers."""
        line = line.replace("cron/report", key(way)).replace("make-report", f"make-report {key(way)}")
        line = line.replace("/etc/ticketing-client:/etc/ticketing-client", f"{self.folder}/client:{self.folder}/client")
        return line.replace("exec app", f"exec {self.name}").replace("report-image", " ".join(self.image))

    def for_each_way(self, check: Callable[[str], None]) -> None:
        """Runs the checks side by side, because they mostly wait."""
        with ThreadPoolExecutor(len(WAYS)) as pool:
            for way, result in [(way, pool.submit(check, way)) for way in WAYS]:
                with self.subTest(way):
                    result.result()

    def check_exits(self, way: str, line: str, code: int) -> None:
        ended = run("sh", "-c", self.localised(way, line), cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL)
        self.assertEqual(ended.returncode, code, ended)

    def start_and_kill(self, way: str, line: str) -> None:
        """Kills a call as soon as its work has started."""
        starts = self.starts(way)
        options = {"cwd": self.folder, "env": self.environment, "stdin": subprocess.DEVNULL, "stderr": None}
        with running("sh", "-c", f"exec {self.localised(way, line)}", **options) as host:
            await_that("the work starts", lambda: self.starts(way) > starts or host.poll() is not None)
            self.assertIsNone(host.poll())
            host.kill()

    def starts(self, way: str) -> int:
        (self.folder / key(way)).touch()
        return (self.folder / key(way)).read_text().count("started")

    def is_working(self, way: str) -> bool:
        return run("flock", "--nonblock", self.folder / key(way), "true").returncode != 0

    def test_without_a_remedy_the_work_outlives_the_maximum_hold(self) -> None:
        def check(way: str) -> None:
            line = re.sub("--at-most-once |timeout -k 10 25m ", "", with_timeout(way))
            self.check_exits(way, line.replace("--max-hold 30m", "--max-hold 25s"), 76)
            self.assertEqual((self.starts(way), self.is_working(way)), (1, True))
            self.start_and_kill(way, line)
            self.assertEqual(self.starts(way), 2)

        self.for_each_way(check)

    def test_once_beside_the_work_stops_it(self) -> None:
        def check(way: str) -> None:
            self.check_exits(way, remedy(0, way).replace("--max-hold 30m", "--max-hold 15s"), 76)
            self.assertEqual((self.starts(way), self.is_working(way)), (1, False))

        self.for_each_way(check)

    def test_timeout_beside_the_work_stops_it(self) -> None:
        def check(way: str) -> None:
            self.check_exits(way, with_timeout(way).replace("-k 10 25m", "-k 1 5"), 255 if way == "ssh" else 137)
            await_that("the work has ended", lambda: not self.is_working(way))
            self.assertEqual(self.starts(way), 1)

        self.for_each_way(check)

    def test_no_host_repeats_work_that_has_outlived_its_caller(self) -> None:
        def check(way: str) -> None:
            self.start_and_kill(way, with_timeout(way))
            self.check_exits(way, with_timeout(way), 1)
            self.assertEqual((self.starts(way), self.is_working(way)), (1, True))

        self.for_each_way(check)
