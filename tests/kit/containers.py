"""Machines for tests: containers with the Debian package, real systemd and real cron, on a network that leads nowhere.

It needs root, Docker, binutils and the image of `deploy/bases.sh runtime`. If this machine's glibc is newer than the
image's, SERVER_BINARY must name a binary from `tests/platforms/relink`.
"""

import contextlib
import functools
import secrets
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Self

from servers import BINARY, LAST_LINES, PATIENCE, ROOT, await_that

BASE_IMAGE = "ticketing-runtime-base:local"
IMAGE = "ticketing-machine:local"
HOSTS = [f"lock{number}.example.net" for number in (1, 2, 3)]

# The masked units would change the kernel that the containers share, or look for a terminal or a mirror.
DOCKERFILE = f"""
FROM {BASE_IMAGE}
RUN mkdir -p /var/cache/apt/archives/partial && apt-get update -qq \\
    && apt-get install -y -qq --no-install-recommends systemd procps sudo cron dbus tzdata faketime curl \\
    && rm -f /usr/sbin/policy-rc.d /var/lib/dbus/machine-id \\
    && systemctl mask systemd-sysctl systemd-binfmt getty.target fstrim.timer apt-daily.timer apt-daily-upgrade.timer
WORKDIR /root
"""

# Restoring the folder of units disables those that the packages have enabled.
MORE_PACKAGES = f"""
FROM {IMAGE}
RUN cp -a /etc/systemd/system /tmp/units && apt-get update -qq \\
    && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends {{packages}} \\
    && rm -r /etc/systemd/system && mv /tmp/units /etc/systemd/system
"""

# systemd makes mounts, and control groups below the container's own. It gets no device.
OPTIONS = """--cgroupns private --cap-add SYS_ADMIN --cap-add SYS_PTRACE --security-opt apparmor=unconfined
    --tmpfs /run --env container=docker"""
BOOT = """echo "$0" >/etc/machine-id
    findmnt -nl -o TARGET -t cgroup,cgroup2 | xargs -n 1 mount -o remount,bind,rw
    mount --make-rshared / && exec /lib/systemd/systemd"""


def docker(*arguments: str | Path, stdin: bytes = b"", timeout: float = 5 * PATIENCE) -> bytes:
    """Returns the output of a call that must succeed."""
    ended = subprocess.run(["docker", *arguments], input=stdin, capture_output=True, timeout=timeout, check=False)
    output = (ended.stdout + ended.stderr).decode(errors="replace")
    assert ended.returncode == 0, f"{arguments} ended with {ended.returncode}:\n{output}"
    return ended.stdout


@functools.cache
def image_with(*packages: str) -> str:
    """Builds the image of a machine that also has these packages, and returns its name. It starts none of their services."""
    docker("build", "--quiet", "--network=host", "--tag", IMAGE, "-", stdin=DOCKERFILE.encode())
    if not packages:
        return IMAGE
    name = f"{IMAGE}-{'-'.join(packages)}"
    steps = MORE_PACKAGES.format(packages=" ".join(packages))
    docker("build", "--quiet", "--network=host", "--tag", name, "-", stdin=steps.encode())
    return name


@functools.cache
def package() -> bytes:
    """Builds the Debian package of the binary under test."""
    with tempfile.TemporaryDirectory() as folder:
        path = subprocess.check_output(["deploy/debian/build.sh", BINARY, folder], cwd=ROOT, text=True)
        return Path(path.strip()).read_bytes()


class Machine:
    """One container. Commands run as root, in /root."""

    def __init__(self, host: str, container: str) -> None:
        self.host, self.container = host, container

    def run(self, script: str) -> str:
        """Returns the output of a script, all of whose commands must succeed."""
        return docker("exec", self.container, "bash", "-euc", script).decode().strip()

    def succeeds(self, script: str) -> bool:
        with contextlib.suppress(AssertionError):
            self.run(script)
            return True
        return False

    def write(self, path: str, content: str | bytes, mode: str = "644") -> None:
        data = content.encode() if isinstance(content, str) else content
        docker("exec", "--interactive", self.container, "install", "-D", "-m", mode, "/dev/stdin", path, stdin=data)

    def copy(self, path: str, to: "Machine") -> None:
        """Copies a file or folder into the other machine's home, like `scp -rp PATH HOST:`."""
        archive = docker("exec", self.container, "tar", "-c", "-C", Path(path).parent, Path(path).name)
        docker("exec", "--interactive", to.container, "tar", "-x", stdin=archive)

    def start(self) -> None:
        """Boots it, and waits for the basic system. Other units may still be starting."""
        docker("start", self.container)
        await_that(f"{self.host} boots", lambda: self.succeeds("systemctl is-active basic.target"), pause=0.5)

    def await_shutdown(self) -> None:
        """Waits for the end of `systemctl reboot` or `poweroff`. Both leave the container stopped."""
        docker("wait", self.container)


class Network(contextlib.ExitStack):
    """Machines that find each other by name during a `with` block."""

    def __enter__(self) -> Self:
        self.name = f"ticketing-machines-{secrets.token_hex(4)}"
        docker("network", "create", "--internal", self.name)
        self.callback(docker, "network", "rm", self.name)
        docker("volume", "create", self.name)
        self.callback(docker, "volume", "rm", self.name)
        return self

    def machine(self, host: str, *packages: str) -> Machine:
        """Boots a new machine with a machine id of its own, and installs Ticketing's package. All machines share /mnt."""
        machine = Machine(host, f"{self.name}-{host}")
        names = ["--name", machine.container, "--hostname", host, "--network", self.name, "--network-alias", host]
        options = [*names, f"--volume={self.name}:/mnt", *OPTIONS.split()]
        docker("create", *options, image_with(*packages), "sh", "-c", BOOT, secrets.token_hex(16))

        @self.push
        def remove(error: object, *_: object) -> None:
            if error:
                with contextlib.suppress(AssertionError):
                    log = machine.run(f"journalctl --output cat | grep -v ^pam_ | tail -n {LAST_LINES}")
                    print(f"--- {host}", log, sep="\n", file=sys.stderr)
            docker("rm", "--force", machine.container)

        machine.start()
        machine.write("ticketing.deb", package())
        machine.run("dpkg --install ticketing.deb")
        return machine

    def rename(self, machine: Machine, host: str) -> None:
        """Lets the others find a machine under a new name."""
        docker("network", "disconnect", self.name, machine.container)
        docker("network", "connect", "--alias", host, self.name, machine.container)
        machine.host = host

    def cluster(self, operator: Machine) -> list[Machine]:
        """Runs `init` on `operator`, which keeps ticketing-cluster/, and returns the three nodes once they are ready."""
        operator.run(f"ticketing init {' '.join(HOSTS)}")
        nodes = [self.machine(host) for host in HOSTS]
        for node in nodes:
            operator.copy(f"ticketing-cluster/nodes/{node.host}", node)
            node.run(f"install -D -m 0600 -t /etc/ticketing/node {node.host}/* && systemctl enable --now ticketing")
        nodes[0].run("ticketing bootstrap")
        await_that("the nodes are ready", lambda: all(node.succeeds("ticketing health") for node in nodes), pause=0.5)
        return nodes
