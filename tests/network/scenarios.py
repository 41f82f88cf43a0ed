"""The kinds of row in the table. Each sets up its servers and faults, and takes all clients through them at once."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import drivers
from network import MOVED_NODES, NODES, Network, await_delivery, end_cuts
from nodes import AUTHORITY, SIGNS, Nodes, certify
from servers import await_that

NAMES = ["a.lock.test", "b.lock.test", "c.lock.test"]

# Seconds in which a node handles a request that it has received.
SETTLING_S = 2


class Trial:
    """One row's network, nodes and clients, and the verdict for each client."""

    def __init__(self):
        self.network = Network()
        self.clients, self.failures = [], {}

    def start(self, columns, hosts, ips, trust):
        self.nodes = Nodes(hosts, ips, trust)
        self.clients = [drivers.client(name, self.nodes.client_settings) for name in columns]

    def start_by_name(self, count, tls=True):
        for name, ip in zip(NAMES, NODES):
            self.network.publish(name, [ip])
        certify(",".join(f"DNS:{name}" for name in NAMES))
        self.start(drivers.LOCKERS, NAMES[:count], NODES[:count], "root" if tls else None)

    def each(self, step):
        """Runs a step for all clients that have not failed yet."""
        with ThreadPoolExecutor(len(self.clients)) as pool:
            running = {client: pool.submit(step, client) for client in self.clients if client.name not in self.failures}
        for client, result in running.items():
            if error := result.exception():
                self.failures[client.name] = f"{error!r}\n{client.log.read_text()}"

    def require_free_keys(self):
        """Lets the kernel deliver what closed sockets still have. No key may be held after that."""
        end_cuts()
        await_delivery("connected")
        time.sleep(SETTLING_S)
        held = self.nodes.held_keys()

        def check(client):
            assert not any(key.startswith(client.key) for key in held), "the key is held, but no caller has it"

        self.each(check)


def connect(
    trial,
    host="lock.test",
    name="lock.test",
    addresses=None,
    node=NODES[0],
    certified="DNS:lock.test",
    trust="root",
    root=(AUTHORITY, SIGNS),
    first_name_server_down=False,
    refused=None,
):
    """Clients dial `host`, and `name` resolves to `addresses`. The server listens at `node`.

    Every client must be served, unless `refused` has a pattern that its error must match.
    """
    trial.network.publish(name, addresses or [node])
    certify(certified, root)
    trial.start(drivers.COLUMNS, [host], [node], trust)
    if first_name_server_down:
        trial.network.lose_first_name_server()

    def check(client):
        cause = (refused or {}).get(client.name)
        assert client.is_served() == (cause is None), "it was served" if cause else "it was not served"
        assert not cause or re.search(cause, client.log.read_text()), f"its error does not match {cause}"

    trial.each(check)


def retried_acquire(trial, tls=True, outage_s=None):
    """An acquire is dropped. The call succeeds on a new connection and releases, and then the old one works again.

    With `outage_s`, all of the client's connections to a cluster are dropped instead, for that long.
    """
    trial.start_by_name(3 if outage_s else 1, tls)

    def work(client):
        if outage_s:
            client.link.mark_all()
        client.link.cut_at_acquire(outage_s)
        assert client.is_served(), "it was not served"
        client.link.await_cut()

    trial.each(work)
    trial.require_free_keys()


def withdrawn_acquire(trial, closes):
    """An acquire is dropped, and its call is cancelled. The client then closes, or finds the connection dead."""
    trial.start_by_name(1)

    def withdraw(client):
        client.link.mark_all()
        client.link.cut_at_acquire()
        client.acquire()
        client.link.await_cut()
        client.cancel()
        if closes:
            client.close()

    trial.each(withdraw)
    await_delivery("established")
    trial.require_free_keys()


def late_release(trial):
    """A release is dropped, and the client exits. A reset would keep the kernel from delivering it."""
    trial.start_by_name(1)

    def release(client):
        client.link.mark_all()
        client.acquire(retry=False)
        assert client.is_granted(), "it got no lock"
        client.link.cut()
        client.release()
        client.close()

    # `once` keeps trying to record its run for the whole lease.
    trial.clients = [client for client in trial.clients if client.name != "once"]
    trial.each(release)
    trial.require_free_keys()


def moving_nodes(trial, java_security, java_warning=None):
    """The nodes restart in turn at new addresses, and have no name meanwhile, like pods. Holders keep their locks.

    With `java_warning`, Java must lose its lock instead, and log that.
    """
    lease_s = 15
    trial.start_by_name(3)
    Path("java.security").write_text(java_security)
    trial.nodes.client_settings["JAVA_TOOL_OPTIONS"] = "-Djava.security.properties=java.security"

    def hold(client):
        client.acquire(lease_s=lease_s)
        assert client.is_granted(), "it got no lock"

    def check(client):
        if client.name == "java" and java_warning:
            assert client.outcome() == "lost", "it kept its lock"
            await_that("Java names the setting", lambda: re.search(java_warning, client.log.read_text()))
        else:
            assert client.release(), "it lost its lock"

    trial.each(hold)
    for index, (name, ip) in enumerate(zip(NAMES, MOVED_NODES)):
        trial.network.publish(name, [])
        trial.nodes.stop(index)
        trial.nodes.start(index, ip)
        trial.network.publish(name, [ip])
        trial.nodes.await_ready()
    # Only a renewal at a new address keeps a lock for this long.
    time.sleep(lease_s)
    trial.each(check)
