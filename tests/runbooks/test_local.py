"""The runbooks on loopback, with TLS and identities. A machine is a folder, and `systemctl` a script."""

import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import pages
from containers import HOSTS, Machine
from init_cluster import OFFSETS
from runbooks import CLIENT, Runbooks, repeat
from servers import BINARY, LAST_LINES, PATIENCE, TARGET, free_port

PRELUDE = 'sudo() { "$@"; }; journalctl() { cat log; }\n'


class Folder(Machine):
    def __init__(self, host: str, network: "Loopback") -> None:
        self.host, self.network, self.home = host, network, network.folder / host
        self.admin = f"127.0.0.1:{network.port(host) + 2000}"
        self.home.mkdir()

    def translate(self, text: str) -> str:
        """Replaces the hosts and paths of the pages."""
        for before, after, name in [("nodes/", "", "nodes/127.0.0.1_{}"), ("", "/", "127.0.0.1_{}/"), ("", "(:5225)?", "127.0.0.1:{}")]:
            for found in list(re.finditer(rf"{before}(lock\d\.example\.net){after}", text)):
                text = text.replace(found[0], name.format(self.network.port(found[1])))
        text = text.replace("localhost:7225", self.admin)
        return text.replace("/etc/ticketing", "./etc").replace("/var/lib/private", ".")

    def run(self, script: str) -> str:
        path = f"{self.network.folder}:/usr/bin:/bin"
        settings = {"HOME": str(self.home), "PATH": path, "ADMIN_BIND": self.admin, "TICKETING_ADMIN_ADDRS": self.admin}
        command = ["bash", "-euc", PRELUDE + self.translate(script)]
        ended = subprocess.run(
            command, cwd=self.home, env=settings, input="", capture_output=True, text=True, timeout=PATIENCE, check=False
        )
        assert ended.returncode == 0, ended
        return ended.stdout.strip()

    def copy(self, path: str, to: "Folder") -> None:
        subprocess.check_call(["cp", "-rp", self.home / self.translate(path), to.home])


class Loopback(contextlib.ExitStack):
    def __init__(self) -> None:
        super().__init__()
        TARGET.mkdir(exist_ok=True)
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir=TARGET)))
        (self.folder / "ticketing").symlink_to(BINARY)
        shutil.copy(Path(__file__).with_name("systemctl"), self.folder)
        assert shutil.which("systemctl", path=self.folder), "the commands would reach this machine's systemd"
        # As on the pages, the first host has the smallest address.
        self.ports = dict(zip(HOSTS, sorted((free_port(OFFSETS) for _ in HOSTS), key=str)))

    def port(self, host: str) -> int:
        if host not in self.ports:
            self.ports[host] = free_port(OFFSETS)
        return self.ports[host]

    def machine(self, host: str) -> Folder:
        machine = Folder(host, self)

        @self.push
        def stop(error: object, *_: object) -> None:
            if error:
                print(f"--- {host}", machine.run(f"tail -n {LAST_LINES} log || true"), sep="\n", file=sys.stderr)
            machine.run("systemctl stop")

        return machine

    def rename(self, machine: Folder, host: str) -> None:
        machine.host, machine.admin = host, f"127.0.0.1:{self.port(host) + 2000}"


class Local(Runbooks, unittest.TestCase):
    new_network = Loopback

    def test_a_node_without_tls_for_clients_is_found(self) -> None:
        settings = "/etc/ticketing/node/ticketing.env"
        with self.cluster() as nodes:
            self.operator.run("cp ticketing-cluster/clients/ca.pem .")
            checks = [CLIENT + pages.CHECK_CLIENT_TLS.replace(HOSTS[0], node.host).strip() for node in nodes]
            nodes[-1].run(f"sed -i 's/^TLS_/#&/' {settings}\n{pages.RESTART}")
            repeat(self.operator, f"{checks[-1]} 2>&1 | grep 'does not use TLS'")
            nodes[-1].run(f"sed -i 's/^#TLS_/TLS_/' {settings}\n{pages.RESTART}")
            for check in checks:
                repeat(self.operator, check)

    def test_a_node_accepts_the_certificates_from_openssl(self) -> None:
        with Loopback() as network:
            network.machine("operator").run(
                pages.OPENSSL.replace("lock1.example.net lock2.example.net lock3.example.net", "localhost")
                + "ticketing config check --data-dir data --cluster-self localhost:5225 --cluster-peers localhost:5225"
                " --peer-tls require --peer-tls-cert localhost.pem --peer-tls-key localhost.key --peer-tls-ca ca.pem"
            )
