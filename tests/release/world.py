"""The forge and the registries of the example address, and the settings that lead each tool to them."""

import contextlib
import functools
import json
import os
import re
import socket
import ssl
import sys
import threading
from collections.abc import Iterator
from http.server import ThreadingHTTPServer
from pathlib import Path

from stand_ins import PACKAGES, StandIns
from tree import ROOT, URL, Tree

sys.path.insert(0, str(ROOT / "tests/kit"))
sys.path.insert(0, str(ROOT / "clients"))
from installed import copy_debian_maven, debian_plugin_versions
from servers import BINARY, await_that, running

# The tests import these from here, because only this module knows where they are.
__all__ = ["BINARY", "await_that", "running"]

# The bcrypt hash of `registry-password`.
REGISTRY_USERS = "acme:$2b$04$j2rqQPZ.MT9aV9.59imObeMZNJvbMEB6fro3cYN6EjZfdF6jV5l6G\n"

BASES = Path(os.environ["BASES"])
AARCH64_BINARY = Path(os.environ["AARCH64_BINARY"])


def write(path: Path, text: str) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@contextlib.contextmanager
def serving(tree: Tree, folder: Path) -> Iterator[None]:
    """Runs the stand-ins and a real container registry, and makes the tree's environment trust them."""
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "start these tests with tests/release/run"
    folder.mkdir()
    certificate, key = str(folder / "certificate.pem"), str(folder / "key.pem")
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    names = ["-subj", "/CN=example.com", "-addext", "subjectAltName=DNS:example.com,DNS:*.example.com"]
    tree.run(*request, *names, "-keyout", key, "-out", certificate)
    trusting = ["SSL_CERT_FILE", "CURL_CA_BUNDLE", "TWINE_CERT", "PIP_CERT", "NPM_CONFIG_CAFILE", "CARGO_HTTP_CAINFO"]
    tree.environment |= dict.fromkeys(trusting, certificate)

    registry = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(folder / "registry")}},
        "http": {"addr": "127.0.0.2:443", "tls": {"certificate": certificate, "key": key}},
        "auth": {"htpasswd": {"realm": "test", "path": str(write(folder / "users", REGISTRY_USERS))}},
    }
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    with (
        running(
            "docker-registry",
            "serve",
            write(folder / "registry.yaml", json.dumps(registry)),
            env={"PATH": os.environ["PATH"]},
        ),
        ThreadingHTTPServer(("127.0.0.1", 443), functools.partial(StandIns, directory=folder)) as server,
    ):
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        await_that("the registry listens", lambda: socket.create_connection(("127.0.0.2", 443))).close()
        try:
            yield
        finally:
            server.shutdown()


def configure_tools(tree: Tree, folder: Path) -> None:
    """Makes the folders and the stand-ins the default registries of the tree's environment."""
    home = Path(tree.environment["HOME"])

    tree.run("git", "init", "--quiet", "--bare", "--initial-branch=main", folder / "remote.git")
    tree.run("git", "config", "--global", f"url.file://{folder}/remote.git.insteadOf", f"{URL}.git")
    tree.run("git", "remote", "add", "origin", f"{URL}.git")

    tree.run("cargo", "vendor", "--quiet", "--locked", folder / "crates", **cached_crates())
    write(folder / "cargo/config.json", json.dumps({"dl": f"{PACKAGES}/cargo", "api": f"{PACKAGES}/cargo"}))
    cargo = f"""
        source.crates-io.replace-with = "folder"
        source.folder.directory = "{folder}/crates"
        registries.stand-in.index = "sparse+{PACKAGES}/cargo/"
    """
    write(home / "cargo/config.toml", cargo)

    copy_debian_maven(home / "maven")
    # These tests have no network, so their copy of the POM names the versions that Debian has.
    pom = tree.root / "clients/java/pom.xml"
    for name in ("compiler", "jar", "resources", "surefire"):
        pinned = rf"(maven-{name}-plugin</artifactId>\s*<version>)[^<]*"
        pom.write_text(re.sub(pinned, rf"\g<1>{debian_plugin_versions(name)[0]}", pom.read_text()))
    tree.commit()
    maven = f"""<settings>
        <localRepository>{home}/maven</localRepository>
        <mirrors><mirror><id>folder</id><mirrorOf>*</mirrorOf><url>file://{folder}/maven</url></mirror></mirrors>
    </settings>"""
    write(home / ".m2/settings.xml", maven)

    # Only the libraries, because QEMU looks there first for every path, even /proc.
    (home / "aarch64").mkdir()
    (home / "aarch64/lib").symlink_to(BASES / "arm64/lib")

    storage = f'[storage]\ndriver = "vfs"\ngraphroot = "{home}/images"\nrunroot = "{home}/containers"\n'
    tree.environment |= {
        "BUILDAH_ISOLATION": "chroot",
        "CARGO_HOME": str(home / "cargo"),
        "CGO_ENABLED": "0",
        "CONTAINERS_CONF": str(ROOT / "deploy/test/containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(write(home / "storage.conf", storage)),
        "GH_NO_UPDATE_NOTIFIER": "1",
        "GOFLAGS": "-modcacherw",
        "GONOSUMDB": "example.com",
        "GOPROXY": "direct",
        "MAVEN_OPTS": f"-Duser.home={home} -XX:TieredStopAtLevel=1",
        "NPM_CONFIG_REGISTRY": f"{PACKAGES}/npm/",
        "NPM_CONFIG_AUDIT": "false",
        "NPM_CONFIG_UPDATE_NOTIFIER": "false",
        "PIP_CONFIG_FILE": os.devnull,
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "PIP_INDEX_URL": f"{PACKAGES}/simple",
        "QEMU_LD_PREFIX": str(home / "aarch64"),
        "TWINE_REPOSITORY_URL": f"{PACKAGES}/pypi/",
    }


def cached_crates() -> dict[str, str]:
    """Returns the settings with which cargo reads the crates that this machine has fetched."""
    return {"CARGO_HOME": os.environ.get("CARGO_HOME", str(Path.home() / ".cargo")), "CARGO_NET_OFFLINE": "true"}


def import_base_image(tree: Tree) -> str:
    """Makes one name for an image of each architecture, as a registry has."""
    for root in BASES.iterdir():
        container = tree.run("buildah", "from", "scratch").strip()
        tree.run("buildah", "copy", "--quiet", container, root, "/")
        tree.run("buildah", "config", f"--arch={root.name}", container)
        tree.run("buildah", "commit", "--quiet", "--rm", "--manifest=localhost/base", container)
    return "localhost/base"


def signing_key(tree: Tree, keyring: Path, passphrase: str) -> str:
    """Generates a key in this keyring, and returns its secret part."""
    keyring.mkdir(mode=0o700)
    gpg = [
        "gpg",
        "--batch",
        "--quiet",
        f"--homedir={keyring}",
        "--pinentry-mode=loopback",
        f"--passphrase={passphrase}",
    ]
    tree.run(*gpg, "--quick-generate-key", "locks@example.com", "ed25519", "sign")
    return tree.run(*gpg, "--armor", "--export-secret-keys")
