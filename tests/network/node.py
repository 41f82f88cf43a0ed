"""The server of a row, and its certificates."""

import json
import ssl
import subprocess
import urllib.request
from pathlib import Path

from network import ADMIN_PORT, CLIENT_PORT, run
from servers import BINARY, PATIENCE, await_that

TOKENS = {"TICKETING_AUTH_TOKEN": "the-token-of-the-clients", "TICKETING_ADMIN_TOKEN": "the-token-of-the-operator"}

# Rows run jobs on a single server, and dial an HTTP port without TLS.
ALLOWANCES = {"ALLOW_VOLATILE_STATE": "true", "ALLOW_PLAIN_HTTP": "true"}

AUTHORITY = "basicConstraints=critical,CA:TRUE"
SIGNS = "keyUsage=critical,keyCertSign"


def issue(name, issuer, *extensions):
    command = ["openssl", "req", "-x509", "-config", "/dev/null", "-days", "730", "-subj", f"/CN={name}", "-nodes"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-keyout", f"{name}.key", "-out", f"{name}.pem"]
    command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key"] if issuer else []
    run(*command, *(f"-addext={extension}" for extension in extensions))


def certify(names, root=(AUTHORITY, SIGNS)):
    """Makes the chain of `root`, `intermediate` and the node's certificate, and two CAs that are not part of it."""
    issue("root", None, *root)
    issue("intermediate", "root", AUTHORITY, SIGNS)
    issue("sibling", "root", AUTHORITY, SIGNS)
    issue("stranger", None, AUTHORITY, SIGNS)
    issue("lock.test", "intermediate", "basicConstraints=CA:FALSE", *([f"subjectAltName={names}"] if names else []))
    Path("chain.pem").write_text(Path("lock.test.pem").read_text() + Path("intermediate.pem").read_text())


def with_port(host, port):
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


class Node:
    """Clients know the server as `host`, and trust the CA `trust`; None turns TLS off.

    A durable one is a cluster of one node, which keeps its locks through a restart.
    """

    def __init__(self, host, ip, trust, is_durable=False, flags=()):
        address = with_port(host, CLIENT_PORT)
        self.client_settings = {
            **TOKENS,
            "TICKETING_ADDRS": address,
            "TICKETING_ADMIN_ADDRS": ("https://" if trust else "http://") + with_port(host, ADMIN_PORT),
            "TICKETING_CA": f"{trust}.pem" if trust else "",
        }
        self.flags = ["--tls-cert=chain.pem", "--tls-key=lock.test.key", "--admin-tls"] if trust else []
        self.flags += flags
        if is_durable:
            self.flags += [f"--cluster-peers={address}=127.0.0.1:6225", f"--cluster-self={address}", "--cluster-bootstrap=auto"]
            self.flags += ["--peer-bind=127.0.0.1", "--data-dir=data", "--cluster-secret=the-secret-of-the-cluster"]
        self.start(ip)

    def start(self, ip):
        admin = with_port(ip, ADMIN_PORT)
        command = [BINARY, "serve", f"--bind={ip}", f"--admin-bind={admin}", *self.flags]
        with open("node.log", "a") as log:
            self.process = subprocess.Popen(command, env=TOKENS | ALLOWANCES, stdout=log, stderr=log)

        def is_ready():
            assert self.process.poll() is None, Path("node.log").read_text()
            with urllib.request.urlopen(f"http://{admin}/readyz", timeout=PATIENCE):
                return True

        await_that("the node is ready", is_ready, pause=0.1)

    def stop(self):
        self.process.terminate()
        self.process.wait(PATIENCE)

    def held_keys(self):
        """Leaves out the records of runs."""
        headers = {"Authorization": f"Bearer {TOKENS['TICKETING_ADMIN_TOKEN']}"}
        request = urllib.request.Request(self.client_settings["TICKETING_ADMIN_ADDRS"] + "/v1/locks", headers=headers)
        tls = ssl.create_default_context(cafile="root.pem")

        def ask():
            with urllib.request.urlopen(request, timeout=PATIENCE, context=tls) as page:
                return json.load(page)

        # On a busy machine, the admin endpoint may close a connection for being slow.
        locks = await_that("the node lists its locks", ask)["locks"]
        return [lock["key"] for lock in locks if not lock["sticky"]]
