"""Starts the cluster that `ticketing init` writes, with its TLS and identities, on loopback."""

import subprocess
from pathlib import Path

from servers import PATIENCE, Single, free_port

# From a node's client port to its peer, admin and HTTP ports.
OFFSETS = (0, 1000, 2000, 3000)


def variables(text: str) -> dict[str, str]:
    """Returns the lines of the form NAME=VALUE."""
    lines = (line.partition("=") for line in text.splitlines())
    return {name: value for name, _, value in lines if name.isidentifier()}


def sourced(script: Path) -> dict[str, str]:
    """Returns the settings that a shell has after it has read a script such as `env.sh`."""
    text = subprocess.check_output(["sh", "-c", '. "$0" && env', script], env={}, text=True, timeout=PATIENCE)
    return {name: value for name, value in variables(text).items() if name.startswith("TICKETING_")}


class InitCluster(Single):
    """Three nodes, each with only its folder and a data directory, which bootstrap by themselves. The flags are those of `init`."""

    def __init__(self, *flags: str) -> None:
        super().__init__(count=3)
        ports = [free_port(OFFSETS) for _ in self.indexes]
        self.ports, self.peer_ports, self.admin_ports, self.http_ports = ([port + by for port in ports] for by in OFFSETS)
        self.addresses = [f"127.0.0.1:{port}" for port in ports]
        init = [str(self.binary()), "init", *flags, *self.addresses]
        subprocess.check_output(init, cwd=self.folder, env={}, timeout=PATIENCE)
        self.directory = self.folder / "ticketing-cluster"
        self.clients = self.directory / "clients"
        self.client_settings = sourced(self.clients / "env.sh")

    def node(self, index: int) -> Path:
        """Returns the folder that belongs in /etc/ticketing/node."""
        return self.directory / f"nodes/127.0.0.1_{self.ports[index]}"

    def data(self, index: int) -> Path:
        return self.folder / str(index)

    def command(self, index: int) -> list[str]:
        # Read at each start, as systemd does, so that a test can edit the file.
        settings = {"DATA_DIR": str(self.data(index)), "CLUSTER_BOOTSTRAP": "auto"}
        settings |= variables((self.node(index) / "ticketing.env").read_text())
        return ["env", f"--chdir={self.node(index)}", *map("=".join, settings.items()), str(self.binary()), "serve"]
