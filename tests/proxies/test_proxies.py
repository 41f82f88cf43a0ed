"""Runs the recipes of docs/reference/HTTP.md with the real nginx and HAProxy, in front of three nodes from `init`.

PROXIES names the folder that `unpack` has filled, or a conda environment. Without it, the proxies must be in PATH.
"""

import contextlib
import http.client
import itertools
import json
import os
import re
import secrets
import shutil
import socket
import socketserver
import ssl
import sys
import threading
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "documents"))
from harness import (
    PATIENCE,
    InitCluster,
    await_that,
    block,
    free_port,
    listens,
    running,
    said,
)

UNPACKED = Path(os.environ.get("PROXIES", "/")).resolve()
LIBRARIES = [*UNPACKED.glob("usr/lib/*-linux-gnu"), UNPACKED / "usr/lib"]

# The proxies' timeouts for a wait are divided by this, so that a wait of seconds stands for one of minutes.
SPEEDUP = 20

# The leader stays although the machine stalls, and a frozen one is still replaced within the recipes' 3 s.
STEADY = {"CLUSTER_ELECTION_TIMEOUT_MS": "3000"}

NGINX_DEFAULTS = """
events {}
http {
    upstream ticketing { server 10.0.0.1:8225; server 10.0.0.2:8225; server 10.0.0.3:8225; }
    server {
        listen 8225 ssl;
        ssl_certificate /etc/nginx/proxy.pem;
        ssl_certificate_key /etc/nginx/proxy.pem;
        location / { proxy_pass https://ticketing; proxy_ssl_protocols TLSv1.3; proxy_read_timeout 60s; }
    }
}
"""

HAPROXY_DEFAULTS = """
listen ticketing
    mode http
    bind :8225 ssl crt /etc/haproxy/proxy.pem
    default-server ssl verify none
    server node1 10.0.0.1:8225
    server node2 10.0.0.2:8225
    server node3 10.0.0.3:8225
"""


def receive(connection):
    try:
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


class Proxies(unittest.TestCase):
    def setUp(self):
        self.cluster = InitCluster()
        self.cluster.environment = STEADY
        self.enterContext(self.cluster)
        self.folder, self.ports = self.cluster.folder, self.cluster.http_ports
        self.upstreams = list(self.ports)
        own = said("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "key",
                   "-subj", "/CN=proxy", "-addext", "subjectAltName=IP:127.0.0.1", cwd=self.folder)
        (self.folder / "proxy.pem").write_text(f"{own}\n{(self.folder / 'key').read_text()}")
        self.authority = shutil.copy(self.cluster.clients / "ca.pem", self.folder / "ticketing-ca.pem")
        self.tls = ssl.create_default_context(cafile=self.authority, cadata=own)
        self.token = (self.cluster.clients / "auth-token").read_text().strip()
        self.await_ready()

    def send(self, port: int, path: str, body: dict | None = None) -> http.client.HTTPSConnection:
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=PATIENCE, context=self.tls)
        self.addCleanup(connection.close)
        connection.request("POST" if body else "GET", path, body and json.dumps(body), {"Authorization": f"Bearer {self.token}"})
        return connection

    def call(self, port: int, path: str, body: dict | None = None) -> tuple[int, str]:
        return receive(self.send(port, path, body))

    def await_ready(self):
        await_that("all nodes are ready", lambda: all(self.call(port, "/readyz")[0] == 200 for port in self.ports))

    def start_proxy(self, name, text):
        self.proxy = free_port()
        text = text.replace(f"/etc/{name}", str(self.folder))
        for number, port in enumerate(self.upstreams, 1):
            text = text.replace(f"10.0.0.{number}:8225", f"127.0.0.1:{port}")
        text, count = re.subn(r"(listen |bind ):?8225", rf"\g<1>127.0.0.1:{self.proxy}", text)
        self.assertEqual((count, "10.0.0." in text), (1, False))
        file = self.folder / f"{name}.conf"
        if name == "nginx":
            kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            paths = "".join(f"{kind}_temp_path {self.folder / kind};" for kind in kinds)
            # A build's default user or group may not exist. Without a master process, nginx does not switch to it.
            main = f"daemon off; master_process off; user root; pid {self.folder}/pid; error_log stderr;"
            text = main + text.replace("http {", f"http {{ access_log off; {paths}")
        file.write_text(text)
        program = shutil.which(name, path=f"{UNPACKED}/usr/sbin:{UNPACKED}/sbin:{os.environ['PATH']}")
        self.assertTrue(program, f"{name} is missing")
        flags = ["-e", "stderr", "-c"] if name == "nginx" else ["-db", "-f"]
        environment = {"LD_LIBRARY_PATH": ":".join(map(str, LIBRARIES))}
        process = self.enterContext(running(program, *flags, file, env=environment))
        await_that(f"{name} listens", lambda: process.poll() is not None or listens(self.proxy))
        self.assertIsNone(process.poll(), f"{name} refuses its configuration")

    def waiters(self):
        return sum(self.cluster.metric(node, "waiters") for node in self.cluster.indexes)

    def hold(self, key):
        # With a claim, a retry is not blocked by an attempt whose response the proxy gave up on.
        request, attempts = {"key": key, "lease": 250, "wait": 0, "claim": secrets.token_hex(16)}, itertools.count(1)

        def attempt():
            status, body = self.call(self.proxy, "/v1/acquire", {**request, "attempt": next(attempts)})
            return status == 200 and {"handle": json.loads(body)["handle"]}

        return await_that(f"{key} is granted", attempt)

    def long_waits(self, text):
        """Returns the statuses of three waits of two minutes, in scaled time, and of the holder's next renewal."""
        name = "nginx" if "upstream" in text else "haproxy"
        timeout = re.compile(r"(proxy_read_timeout|timeout server|timeout client) (\d{2,})s")
        text = timeout.sub(lambda found: f"{found[1]} {int(found[2]) * 1000 // SPEEDUP}ms", text)
        self.start_proxy(name, text)
        handle = self.hold("k")
        waits = [self.send(self.proxy, "/v1/acquire", {"key": "k", "lease": 30, "wait": 120 // SPEEDUP}) for _ in range(3)]
        return [receive(wait)[0] for wait in waits], self.call(self.proxy, "/v1/renew", handle)[0]

    def leave_the_queue(self):
        """Returns the handle of a key's holder, after a waiter for that key has closed its connection."""
        handle = self.hold("left")
        waiter = self.send(self.proxy, "/v1/acquire", {"key": "left", "wait": 255, "lease": 250, "label": "gone"})
        await_that("the caller waits", lambda: self.waiters() == 1)
        waiter.sock.shutdown(socket.SHUT_RDWR)
        waiter.close()
        return handle

    def check_recipe(self, name, index):
        self.start_proxy(name, block("reference/HTTP.md", "Proxies", index))
        handle = self.leave_the_queue()
        await_that("the caller has left the queue", lambda: self.waiters() == 0)
        run = self.call(self.proxy, "/v1/once", {"key": "job", "id": "1", "remember": 250, "lease": 250, "wait": 30})[1]
        finish = {"handle": json.loads(run)["handle"], "ok": True}

        # Only the next node can answer for one that is frozen or dead. A proxy takes the nodes in turn.
        for fault in (self.cluster.pause, self.cluster.kill):
            self.await_ready()
            for _ in self.ports:
                await_that("the proxy serves", lambda: self.call(self.proxy, "/v1/renew", handle)[0] == 200)
            leader = self.cluster.leader()
            fault(leader)
            self.assertEqual([self.call(self.proxy, "/v1/renew", handle)[0] for _ in range(4)], [200] * 4, fault)
            self.assertEqual([self.call(self.proxy, "/v1/finish", finish)[0] for _ in range(3)], [200] * 3, fault)
            if leader in self.cluster.paused:
                self.cluster.resume(leader)
        for _ in self.ports:
            status, body = self.call(self.proxy, "/v1/acquire", {"key": "left", "lease": 30})
            self.assertEqual(status, 409, body)
        self.assertEqual(self.call(self.proxy, "/v1/release", handle)[0], 200)

    def freeze_at_a_release(self, node: int) -> None:
        """Puts a relay in front of a node, which freezes it between the TLS handshake and the first release.

        A node that is frozen earlier completes no handshake, so the proxy would send it nothing.
        """
        as_node = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        as_node.load_cert_chain(self.cluster.node(node) / "node.pem", self.cluster.node(node) / "node.key")

        def relay(accepted: socket.socket, *_: object) -> None:
            with (
                contextlib.suppress(OSError),
                self.tls.wrap_socket(socket.create_connection(("127.0.0.1", self.ports[node])), server_hostname="127.0.0.1") as back,
                as_node.wrap_socket(accepted, server_side=True) as front,
            ):
                while request := front.recv(65_536):
                    if request.startswith(b"POST /v1/release"):
                        self.cluster.pause(node)
                    back.sendall(request)
                    if request.startswith(b"GET /readyz"):
                        front.sendall(back.recv(65_536))

        self.upstreams[node] = free_port()
        server = self.enterContext(socketserver.ThreadingTCPServer(("127.0.0.1", self.upstreams[node]), relay))
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        self.addCleanup(server.shutdown)

    def check_late_release(self, name, index):
        """A release by name that a frozen node reads late must not end the name's next grant."""
        named = {"key": "staging", "holder": "run"}
        leader = self.cluster.leader()
        frozen = (leader + 1) % 3
        self.freeze_at_a_release(frozen)
        self.start_proxy(name, block("reference/HTTP.md", "Proxies", index))
        # A follower that has no tunnel to the leader yet sees the close before it can relay the request.
        await_that("the follower relays", lambda: self.call(self.ports[frozen], "/v1/release", named)[0] == 410)

        def release() -> int | None:
            status, _ = self.call(self.proxy, "/v1/release", named)
            return status if self.cluster.paused else None

        # A proxy takes the nodes in turn, so one release goes to the frozen node, and no further.
        self.assertEqual(await_that("a release reaches that node", release), 504)
        status, grant = self.call(self.ports[leader], "/v1/acquire", {**named, "lease": "forever", "wait": 30})
        self.assertEqual(status, 200, grant)
        self.cluster.resume(frozen)
        self.await_ready()
        for _ in range(4):
            self.assertEqual(self.call(self.ports[frozen], "/v1/renew", named), (200, grant))

    def test_nginx_recipe_sends_a_release_once(self):
        self.check_late_release("nginx", 0)

    def test_haproxy_recipe_sends_a_release_once(self):
        self.check_late_release("haproxy", 1)

    def test_the_recipes_refuse_nodes_of_another_authority(self) -> None:
        shutil.copy(self.folder / "proxy.pem", self.authority)
        for index, (name, status) in enumerate([("nginx", 502), ("haproxy", 503)]):
            self.start_proxy(name, block("reference/HTTP.md", "Proxies", index))
            self.assertEqual(self.call(self.proxy, "/v1/acquire", {"key": "k", "lease": 30})[0], status)

    def test_nginx_recipe_serves_a_renewal_beside_400_waiters(self) -> None:
        # No node fails here, so the short timeouts could only catch a busy machine.
        self.start_proxy("nginx", re.sub(r"_timeout \ds", "_timeout 60s", block("reference/HTTP.md", "Proxies", 0)))
        handle = self.hold("k")
        # In groups, because a node limits the handshakes that are in progress.
        for count in range(1, 401):
            self.send(self.proxy, "/v1/acquire", {"key": "k", "lease": 30, "wait": 255})
            if count % 20 == 0:
                await_that(f"{count} callers wait", lambda count=count: self.waiters() == count)
        self.assertEqual(self.call(self.proxy, "/v1/renew", handle)[0], 200)

    def test_nginx_recipe_sends_no_acquire_to_a_frozen_follower(self) -> None:
        self.start_proxy("nginx", block("reference/HTTP.md", "Proxies", 0))
        # A proxy takes the nodes in turn, and from version 1.29.7 on nginx would keep these connections.
        for node in self.cluster.indexes:
            self.hold(f"before-{node}")
        self.cluster.pause((self.cluster.leader() + 1) % 3)
        for node in self.cluster.indexes:
            self.assertEqual(self.call(self.proxy, "/v1/acquire", {"key": f"after-{node}", "lease": 30, "wait": 30})[0], 200)

    def test_nginx_by_default_drops_all_nodes_after_long_waits(self):
        self.assertEqual(self.long_waits(NGINX_DEFAULTS), ([504] * 3, 502))

    def test_nginx_recipe_allows_long_waits(self):
        self.assertEqual(self.long_waits(block("reference/HTTP.md", "Proxies", 0)), ([409] * 3, 200))

    def test_nginx_recipe_survives_lost_callers_and_nodes(self):
        self.check_recipe("nginx", 0)

    def test_haproxy_by_default_gets_the_key_for_a_caller_that_has_left(self):
        self.start_proxy("haproxy", HAPROXY_DEFAULTS)
        handle = self.leave_the_queue()
        # The proxy has seen the close by the time that it has answered a later wait.
        self.assertEqual(self.call(self.proxy, "/v1/acquire", {"key": "left", "lease": 30, "wait": 1})[0], 409)
        self.assertEqual(self.call(self.proxy, "/v1/release", handle)[0], 200)
        await_that("the key is granted", lambda: "gone" in self.call(self.proxy, "/v1/holders?key=left")[1])

    def test_haproxy_recipe_allows_long_waits(self):
        self.assertEqual(self.long_waits(block("reference/HTTP.md", "Proxies", 1)), ([409] * 3, 200))

    def test_haproxy_recipe_survives_lost_callers_and_nodes(self):
        self.check_recipe("haproxy", 1)
