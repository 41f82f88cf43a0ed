"""A private network on loopback, with dnsmasq as its name server and nftables for its faults.

Packets are dropped on arrival. So, as on a real network, the sender gets no error and retransmits.
"""

import json
import os
import signal
import socket
import subprocess
from pathlib import Path

from servers import await_that

CLIENT_PORT, ADMIN_PORT, HTTP_PORT = 5225, 7225, 8225

NAME_SERVER, SPARE_NAME_SERVER = "192.0.2.53", "192.0.2.54"
NODE, OTHER_NODE = "192.0.2.1", "192.0.2.2"
NODE_V6 = "2001:db8::1"
MEMBERS = ["192.0.2.11", "192.0.2.12", "192.0.2.13"]
# Each connection reaches a random member.
BALANCER = "192.0.2.10"
# Nothing listens here.
REFUSING = "192.0.2.20"
# Connections are accepted, and never read.
FROZEN = "192.0.2.21"
# Each connection loses its first SYN, which delays it by a second.
SLOW = "192.0.2.22"
# All packets are dropped.
DEAD = ["192.0.2.31", "192.0.2.32", "192.0.2.33", "192.0.2.34"]
DEAD_V6 = "2001:db8::31"

RULES = f"""
table inet faults {{
    set cut {{ type mark; flags dynamic, timeout; }}
    set tried {{ type inet_service; flags dynamic; }}
    chain output {{ type filter hook output priority 0; }}
    chain input {{
        type filter hook input priority 0;
        ct mark @cut drop
        ip daddr {{ {", ".join(DEAD)} }} drop
        ip6 daddr {DEAD_V6} drop
        ip daddr {SLOW} tcp flags == syn tcp sport != @tried add @tried {{ tcp sport }} drop
    }}
}}
"""

# Requests are told apart by their size, which works under TLS too. The records of its handshake begin with 0x14 or 0x16.
WITH_KEY = "meta length > 170 @ih,0,8 != { 0x14, 0x16 }"
WITH_KEY_AND_LABEL = "meta length > 240 @ih,0,8 != { 0x14, 0x16 }"


def run(*command, **options):
    result = subprocess.run(command, check=False, text=True, capture_output=True, **options)
    assert result.returncode == 0, f"{command} failed: {result.stdout}{result.stderr}"
    return result.stdout


def nft(script):
    run("nft", "--file", "-", input=script)


def overlay(path, text):
    """Replaces a file of the system in this mount namespace."""
    target, own = Path(path).resolve(), Path(Path(path).name)
    if target.is_relative_to("/run"):
        # A link to a file of systemd-resolved, which the empty /run has hidden.
        target.parent.mkdir(parents=True, exist_ok=True)
        target.touch()
    own.write_text(text)
    run("mount", "--bind", own, target)


class Network:
    """Needs new namespaces for network, mounts and processes. Its files and processes end with them."""

    def __init__(self):
        assert os.getpid() == 1, "this must not change the machine's own network"
        # This also hides the sockets of the machine's own DNS caches.
        run("mount", "--types", "tmpfs", "tmpfs", "/run")
        os.chdir("/run")
        addresses = [NAME_SERVER, NODE, OTHER_NODE, NODE_V6, REFUSING, FROZEN, SLOW, *DEAD, DEAD_V6]
        addresses += [SPARE_NAME_SERVER, BALANCER, *MEMBERS]
        run("ip", "-batch", "-", input="link set lo up\n" + "".join(f"addr add {ip} dev lo\n" for ip in addresses))
        nft(RULES)
        self.frozen = [socket.create_server((FROZEN, port)) for port in (CLIENT_PORT, ADMIN_PORT)]
        overlay("/etc/nsswitch.conf", "hosts: files dns\n")
        overlay("/etc/resolv.conf", f"nameserver {NAME_SERVER}\nsearch test\n")
        self.zone = {"ns.test": [NAME_SERVER]}
        self.write_zone()
        options = ["--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts", "--no-round-robin"]
        options += ["--addn-hosts=/run/zone", "--local=/#/", "--bind-interfaces", f"--listen-address={NAME_SERVER}"]
        options.append(f"--listen-address={SPARE_NAME_SERVER}")
        self.dnsmasq = subprocess.Popen(["dnsmasq", *options], stderr=subprocess.DEVNULL)
        await_that("dnsmasq replies", lambda: resolve("ns.test"))

    def write_zone(self):
        Path("zone").write_text("".join(f"{ip} {name}\n" for name, ips in self.zone.items() for ip in ips))

    def publish(self, name, addresses):
        self.zone[name] = addresses
        self.write_zone()
        self.dnsmasq.send_signal(signal.SIGHUP)
        await_that(f"{name} resolves to {addresses}, in that order", lambda: resolve(name) == addresses)

    def drop_request_timeouts(self):
        """Drops the HTTP port's responses that begin with `HTTP/1.1 408`."""
        nft(f"add rule inet faults input tcp sport {HTTP_PORT} @ih,72,24 0x{b'408'.hex()} drop")

    def prefer_name_server(self, ip):
        Path("resolv.conf").write_text(f"nameserver {ip}\nnameserver {NAME_SERVER}\n")


def resolve(name):
    try:
        return [found[4][0] for found in socket.getaddrinfo(name, None, type=socket.SOCK_STREAM)]
    except socket.gaierror:
        return []


class Link:
    """The connections of one client, which runs with a group id of its own. A cut drops the marked ones."""

    def __init__(self, group):
        self.group = group
        self.rule = f"add rule inet faults output meta skgid {group} tcp dport {CLIENT_PORT}"

    def mark_all(self):
        nft(f"{self.rule} ct mark set {self.group}")

    def cut_at(self, packet, seconds=None):
        """Marks the connection of the next such packet, and starts a cut with that very packet."""
        timeout = f"timeout {round(seconds * 1000)}ms" if seconds else ""
        cut = f"ct mark set {self.group} add @cut {{ ct mark {timeout} }}"
        nft(f"""
            add set inet faults port{self.group} {{ type inet_service; flags dynamic; }}
            {self.rule} {packet} limit rate 1/day burst 1 packets {cut} add @port{self.group} {{ tcp sport }}
        """)

    def delay_fin(self):
        """Drops that connection's first FIN after the cut. On a real network it comes a round trip after the request."""
        fin = f"tcp sport @port{self.group} tcp flags & fin == fin"
        nft(f"add rule inet faults input {fin} limit rate 1/day burst 1 packets drop")

    def await_cut(self):
        def ports():
            listing = json.loads(run("nft", "--json", f"list set inet faults port{self.group}"))
            return listing["nftables"][-1]["set"].get("elem")

        [self.port] = await_that("a request is dropped", ports, pause=1)

    def end_cut(self):
        nft(f"delete element inet faults cut {{ {self.group} }}")

    def is_sending(self, state="connected"):
        """Returns whether the socket that started the cut has unacknowledged bytes. By default it may be closed."""
        return "unacked" in run("ss", "--tcp", "--numeric", "--info", "state", state, f"sport = {self.port}")
