"""The memory of three nodes with all limits reached: the growth of resident memory, divided by the count."""

import contextlib
import ssl
import subprocess

from servers import await_that

from . import report
from .processes import memory
from .ticketing import HIGH_LIMITS, KEYS_MAX, Cluster, Session

CONNECTIONS, WAITERS = 8190, 16_384

MIB = 2**20


def fill(cluster, key_bytes, tls):
    leader = cluster.settle()
    follower = (leader + 1) % 3
    column = {"an idle node, MiB": memory(cluster, leader, "VmRSS") / MIB}

    @contextlib.contextmanager
    def growth(what, count, node=leader):
        before = memory(cluster, node, "RssAnon")
        yield
        column[f"{what}, bytes"] = (memory(cluster, node, "RssAnon") - before) / count

    with growth("an idle connection", CONNECTIONS):
        sessions = [Session(cluster.ports[leader], key_bytes, tls).probe() for _ in range(CONNECTIONS)]
    with growth("a held lock on a follower", KEYS_MAX, follower), growth("a held lock on the leader", KEYS_MAX):
        sessions[0].hold(range(KEYS_MAX))
        cluster.await_all("active_keys", KEYS_MAX)
    with growth("a waiter", WAITERS):
        sessions[0].ask(range(WAITERS))
        await_that("all wait", lambda: cluster.metric(leader, "waiters") == WAITERS)
    # The peak comes with a snapshot.
    while not cluster.metric(leader, "snapshot_index"):
        cluster.bench("--seconds=1", *([f"--ca={cluster.folder}/cert"] if tls else []))
    column["peak of the leader, with load and a snapshot, MiB"] = memory(cluster, leader, "VmHWM") / MIB
    column["peak of a follower, which has only the locks, MiB"] = memory(cluster, follower, "VmHWM") / MIB
    return column


def run():
    with Cluster(*HIGH_LIMITS) as cluster:
        plain = fill(cluster, 16, None)
    cluster = Cluster(*HIGH_LIMITS, "--tls-cert=cert", "--tls-key=key")
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=localhost -keyout key -out cert"
    extensions = " -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    subprocess.run((request + extensions).split(), cwd=cluster.folder, check=True, capture_output=True)
    with cluster:
        secured = fill(cluster, 128, ssl.create_default_context(cafile=cluster.folder / "cert"))
    rows = [[what, plain[what], secured[what]] for what in plain]
    report.table("memory", ["", "keys of 16 bytes, no TLS", "keys of 128 bytes, TLS"], rows)
