"""The servers of a case, and their certificates."""

import json
import subprocess
import urllib.request
from pathlib import Path

from network import ADMIN_PORT, CLIENT_PORT, run
from servers import BINARY, PATIENCE, await_that

TOKENS = {"TICKETING_AUTH_TOKEN": "the-token-of-the-clients", "TICKETING_ADMIN_TOKEN": "the-token-of-the-operator"}

AUTHORITY = "basicConstraints=critical,CA:TRUE"
SIGNS = "keyUsage=critical,keyCertSign"


def issue(name, issuer, *extensions):
    command = ["openssl", "req", "-x509", "-config", "/dev/null", "-days", "730", "-subj", f"/CN={name}", "-nodes"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
    command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
    run(*command, *(f"-addext={extension}" for extension in extensions))


def certify(names, root=(AUTHORITY, SIGNS)):
    """Makes the chain of `root`, `intermediate` and the nodes' certificate, and two CAs that are not part of it."""
    issue("root", None, *root)
    issue("intermediate", "root", AUTHORITY, SIGNS)
    issue("sibling", "root", AUTHORITY, SIGNS)
    issue("stranger", None, AUTHORITY, SIGNS)
    issue("lock.test", "intermediate", "basicConstraints=CA:FALSE", *([f"subjectAltName={names}"] if names else []))
    Path("chain.pem").write_text(Path("lock.test.pem").read_text() + Path("intermediate.pem").read_text())


def with_port(host, port):
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Nodes:
    """A single server or a cluster. Clients know the nodes as `hosts`, and trust the CA `trust`; None turns TLS off."""

    def __init__(self, hosts, ips, trust):
        self.hosts, self.ips, self.trust, self.processes = hosts, list(ips), trust, {}
        self.addresses = [with_port(host, CLIENT_PORT) for host in hosts]
        scheme = "https://" if trust else ""
        self.client_settings = {
            **TOKENS,
            "TICKETING_ADDRS": ",".join(self.addresses),
            "TICKETING_ADMIN_ADDRS": ",".join(scheme + with_port(host, ADMIN_PORT) for host in hosts),
            "TICKETING_CA": f"{trust}.pem" if trust else "",
        }
        for index, ip in enumerate(ips):
            self.start(index, ip)
        self.await_ready()

    def start(self, index, ip):
        self.ips[index] = ip
        flags = [f"--bind={ip}", f"--admin-bind={with_port(ip, ADMIN_PORT)}"]
        if self.trust:
            flags += ["--tls-cert=chain.pem", "--tls-key=lock.test.key", "--admin-tls"]
        if len(self.hosts) > 1:
            peers = ",".join(f"{address}=127.0.0.1:{6000 + n}" for n, address in enumerate(self.addresses))
            flags += [f"--cluster-peers={peers}", f"--cluster-self={self.addresses[index]}", "--peer-bind=127.0.0.1"]
            flags += [f"--data-dir=data{index}", "--cluster-secret=the-secret-of-the-three-nodes"]
        with open("nodes.log", "a") as log:
            self.processes[index] = subprocess.Popen([BINARY, "serve", *flags], env=TOKENS, stdout=log, stderr=log)

    def stop(self, index):
        self.processes[index].terminate()
        self.processes[index].wait(PATIENCE)

    def await_ready(self):
        def is_ready(index):
            assert self.processes[index].poll() is None, Path("nodes.log").read_text()
            with urllib.request.urlopen(f"http://{with_port(self.ips[index], ADMIN_PORT)}/readyz", timeout=PATIENCE):
                return True

        await_that("the nodes are ready", lambda: all(map(is_ready, self.processes)), pause=0.1)

    def held_keys(self):
        """Leaves out the records of runs."""
        locks = json.loads(run(BINARY, "locks", "--json", env=self.client_settings))["locks"]
        return [lock["key"] for lock in locks if not lock["sticky"]]
