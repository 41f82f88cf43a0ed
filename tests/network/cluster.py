"""Three nodes with TLS and the default timers. Each announces `node-N.test`, and is also known as `alias-N.test`."""

import contextlib
import socket
import ssl
import subprocess
import threading
import urllib.request
from pathlib import Path

from network import ADMIN_PORT, BALANCER, CLIENT_PORT, MEMBERS, OTHER_NODE, nft, run
from node import TOKENS, certify
from servers import BINARY, PATIENCE, await_that

PEER_PORT = 6225
INDEXES = range(len(MEMBERS))
NAMES = [f"node-{index}.test" for index in INDEXES]
ALIASES = [f"alias-{index}.test" for index in INDEXES]
BALANCED = "balanced.test"

# On loopback, a connection comes from the address that it goes to. So a node's own dials are known by its group id.
GROUPS = [2000 + index for index in INDEXES]

RULES = f"""
table ip cluster {{
    chain balance {{
        type nat hook output priority -100;
        ip daddr {BALANCER} dnat to numgen random mod 3 map {{ {", ".join(f"{i} : {MEMBERS[i]}" for i in INDEXES)} }}
    }}
    chain output {{
        type filter hook output priority 0;
        {"; ".join(f"meta skgid {group} ct state new ct mark set {group}" for group in GROUPS)}
    }}
    chain input {{ type filter hook input priority 0; }}
}}
"""


class Cluster:
    def __init__(self, network, listed, follows):
        self.client_settings = {
            **TOKENS,
            "TICKETING_ADDRS": ",".join(f"{host}:{CLIENT_PORT}" for host in listed),
            "TICKETING_CA": "root.pem",
            "TICKETING_FOLLOW": str(follows).lower(),
        }
        hosts = dict(zip([*NAMES, *ALIASES, BALANCED], [*MEMBERS, *MEMBERS, BALANCER]))
        for host, ip in hosts.items():
            network.publish(host, [ip])
        certify(",".join(f"DNS:{host}" for host in hosts))
        nft(RULES)
        self.processes = {}
        self.client_ips = list(MEMBERS)
        for index in INDEXES:
            self.start(index)
        self.await_ready()

    def start(self, index):
        ip = MEMBERS[index]
        peers = ",".join(f"{name}:{CLIENT_PORT}={member}:{PEER_PORT}" for name, member in zip(NAMES, MEMBERS))
        command = [BINARY, "serve", f"--bind={self.client_ips[index]}", f"--peer-bind={ip}"]
        command += [f"--admin-bind={ip}:{ADMIN_PORT}", "--cluster-bootstrap=auto"]
        command += [f"--cluster-peers={peers}", f"--cluster-self={NAMES[index]}:{CLIENT_PORT}", f"--data-dir=data-{index}"]
        command += ["--cluster-secret=the-secret-of-the-cluster", "--tls-cert=chain.pem", "--tls-key=lock.test.key"]
        with open("node.log", "a") as log:
            self.processes[index] = subprocess.Popen(command, env=TOKENS, group=GROUPS[index], stdout=log, stderr=log)

    def get(self, index, path):
        headers = {"Authorization": f"Bearer {TOKENS['TICKETING_ADMIN_TOKEN']}"}
        request = urllib.request.Request(f"http://{MEMBERS[index]}:{ADMIN_PORT}{path}", headers=headers)
        with urllib.request.urlopen(request, timeout=PATIENCE) as page:
            return page.read().decode()

    def await_ready(self):
        await_that("all nodes are ready", lambda: [self.get(index, "/readyz") for index in INDEXES])

    def leader(self, among=INDEXES):
        return await_that("a node leads", lambda: [i for i in among if "\nticketing_active 1" in self.get(i, "/metrics")])[0]

    def transfer(self, successor):
        admins = ",".join(f"http://{member}:{ADMIN_PORT}" for member in MEMBERS)
        settings = {**TOKENS, "TICKETING_ADMIN_ADDRS": admins}
        run(BINARY, "leader", "transfer", "--yes", f"--to={NAMES[successor]}:{CLIENT_PORT}", env=settings)

    def reset(self, index):
        with self.powered_off(index):
            pass

    @contextlib.contextmanager
    def powered_off(self, index):
        """Stops a node as in a power cut: no FIN reaches its clients, and its sockets are forgotten."""
        Path("/proc/sys/net/ipv4/tcp_orphan_retries").write_text("1")
        sockets = ["ss", "--tcp", "--no-header", "src", f"{MEMBERS[index]}:{CLIENT_PORT}"]
        with self.silent(index):
            self.processes[index].kill()
            self.processes[index].wait(PATIENCE)
            await_that("its sockets are gone", lambda: not run(*sockets))
            yield
        self.start(index)
        self.await_ready()

    def move(self, index, network):
        """Gives a stopped node another address for clients. Packets for the old one are dropped from now on."""
        nft(f"add rule inet faults input ip daddr {MEMBERS[index]} tcp dport {CLIENT_PORT} drop")
        self.client_ips[index] = OTHER_NODE
        for host in NAMES[index], ALIASES[index]:
            network.publish(host, [OTHER_NODE])

    def leave_behind(self, leader, follower):
        """Commits an entry that the follower does not receive, so that it cannot win the next election."""
        nft(f"add rule ip cluster input ct mark {GROUPS[leader]} ip daddr {MEMBERS[follower]} drop")
        run(BINARY, "acquire", "--lease=30", f"--addrs={NAMES[leader]}:{CLIENT_PORT}", "behind", env=self.client_settings)

    @contextlib.contextmanager
    def silent(self, index, *other_ips):
        """Drops all packets of a node, and those for further addresses of its machine."""
        ips = ", ".join([MEMBERS[index], *other_ips])
        matches = [f"ip daddr {{ {ips} }}", f"ct reply ip saddr {MEMBERS[index]}", f"ct mark {GROUPS[index]}"]
        nft("".join(f"add rule ip cluster input {match} drop\n" for match in matches))
        yield
        nft("flush chain ip cluster input")

    @contextlib.contextmanager
    def stopped(self, index):
        self.processes[index].terminate()
        self.processes[index].wait(PATIENCE)
        yield
        self.start(index)

    @contextlib.contextmanager
    def lagging(self, index, former_leader):
        """Replaces a follower with a stand-in that names a former leader. A real one does that for moments only."""
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("chain.pem", "lock.test.key")
        address = f"{NAMES[former_leader]}:{CLIENT_PORT}\n".encode()

        def greet(connection):
            # The timeout makes clients reconnect, and receive the old news again.
            connection.settimeout(1)
            with contextlib.suppress(OSError), tls.wrap_socket(connection, server_side=True) as client:
                client.sendall(b"SHA-256 AAAAAAAA\n")
                client.recv(4096)
                client.sendall(b"L" + address)
                client.recv(4096)
                client.sendall(b"M" + address)

        def accept(listener):
            with contextlib.suppress(OSError):
                while True:
                    threading.Thread(target=greet, args=listener.accept()[:1], daemon=True).start()

        with self.stopped(index), socket.create_server((MEMBERS[index], CLIENT_PORT)) as listener:
            threading.Thread(target=accept, args=[listener], daemon=True).start()
            yield
            listener.shutdown(socket.SHUT_RDWR)
