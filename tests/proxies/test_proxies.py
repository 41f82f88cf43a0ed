"""Runs the recipes of docs/reference/HTTP.md with the real nginx and HAProxy, in front of three nodes.

PROXIES names the folder that `unpack` has filled. Without it, the proxies must be in PATH.
"""

import http.client
import json
import os
import re
import shutil
import socket
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "documents"))
from harness import PATIENCE, Cluster, await_that, block, free_port, listens, running

UNPACKED = Path(os.environ.get("PROXIES", "/")).resolve()
LIBRARIES = [*UNPACKED.glob("usr/lib/*-linux-gnu"), UNPACKED / "usr/lib"]

# The proxies' timeouts for a wait are divided by this, so that a wait of seconds stands for one of minutes.
SPEEDUP = 60

NGINX_DEFAULTS = """
upstream ticketing { server 10.0.0.1:8225; server 10.0.0.2:8225; server 10.0.0.3:8225; }
server { listen 8225; location / { proxy_pass http://ticketing; proxy_set_header Host $host; proxy_read_timeout 60s; } }
"""

HAPROXY_DEFAULTS = """
listen ticketing
    mode http
    bind :8225
    server node1 10.0.0.1:8225
    server node2 10.0.0.2:8225
    server node3 10.0.0.3:8225
"""


def send(port, path, body=None):
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    connection.request("POST" if body else "GET", path, body and json.dumps(body))
    return connection


def receive(connection):
    try:
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def call(port, path, body=None):
    return receive(send(port, path, body))


class Proxies(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(Cluster(http=True))
        self.folder, self.ports = self.cluster.folder, self.cluster.http_ports
        self.await_ready()

    def await_ready(self):
        await_that("all nodes are ready", lambda: all(call(port, "/readyz")[0] == 200 for port in self.ports))

    def start_proxy(self, name, text):
        self.proxy = free_port()
        for number, port in enumerate(self.ports, 1):
            text = text.replace(f"10.0.0.{number}:8225", f"127.0.0.1:{port}")
        text, count = re.subn(r"(listen |bind ):?8225", rf"\g<1>127.0.0.1:{self.proxy}", text)
        self.assertEqual((count, "10.0.0." in text), (1, False))
        file = self.folder / f"{name}.conf"
        if name == "nginx":
            kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            paths = "".join(f"{kind}_temp_path {self.folder / kind};" for kind in kinds)
            main = f"daemon off; master_process off; pid {self.folder}/pid; error_log stderr; events {{}}"
            text = f"{main} http {{ access_log off; {paths} {text} }}"
        file.write_text(text)
        program = shutil.which(name, path=f"{UNPACKED}/usr/sbin:{os.environ['PATH']}")
        self.assertTrue(program, f"{name} is missing")
        flags = ["-e", "stderr", "-c"] if name == "nginx" else ["-db", "-f"]
        environment = {"LD_LIBRARY_PATH": ":".join(map(str, LIBRARIES))}
        process = self.enterContext(running(program, *flags, file, env=environment))
        await_that(f"{name} listens", lambda: process.poll() is not None or listens(self.proxy))
        self.assertIsNone(process.poll(), f"{name} refuses its configuration")

    def waiters(self):
        return sum(self.cluster.metric(node, "waiters") for node in self.cluster.indexes)

    def hold(self, key):
        def attempt():
            status, body = call(self.proxy, "/v1/acquire", {"key": key, "lease": 250, "wait": 0})
            return status == 200 and {"handle": json.loads(body)["handle"]}

        return await_that(f"{key} is granted", attempt)

    def long_waits(self, text):
        """Returns the statuses of three waits of two minutes, in scaled time, and of the holder's next renewal."""
        name = "nginx" if "upstream" in text else "haproxy"
        timeout = re.compile(r"(proxy_read_timeout|timeout server|timeout client) (\d{2,})s")
        text = timeout.sub(lambda found: f"{found[1]} {int(found[2]) * 1000 // SPEEDUP}ms", text)
        self.start_proxy(name, text)
        handle = self.hold("k")
        waits = [send(self.proxy, "/v1/acquire", {"key": "k", "wait": 2}) for _ in range(3)]
        return [receive(wait)[0] for wait in waits], call(self.proxy, "/v1/renew", handle)[0]

    def leave_the_queue(self):
        """Returns the handle of a key's holder, after a waiter for that key has closed its connection."""
        handle = self.hold("left")
        waiter = send(self.proxy, "/v1/acquire", {"key": "left", "wait": 255, "lease": 250, "label": "gone"})
        await_that("the caller waits", lambda: self.waiters() == 1)
        waiter.sock.shutdown(socket.SHUT_RDWR)
        waiter.close()
        return handle

    def check_recipe(self, name, index):
        self.start_proxy(name, block("reference/HTTP.md", "Proxies", index))
        handle = self.leave_the_queue()
        await_that("the caller has left the queue", lambda: self.waiters() == 0)

        # Only the next node can answer for one that is frozen or dead. A proxy takes the nodes in turn.
        for fault in (self.cluster.pause, self.cluster.kill):
            self.await_ready()
            for _ in self.ports:
                await_that("the proxy serves", lambda: call(self.proxy, "/v1/renew", handle)[0] == 200)
            leader = self.cluster.leader()
            fault(leader)
            self.assertEqual([call(self.proxy, "/v1/renew", handle)[0] for _ in range(4)], [200] * 4, fault)
            if leader in self.cluster.paused:
                self.cluster.resume(leader)
        for _ in self.ports:
            status, body = call(self.proxy, "/v1/acquire", {"key": "left"})
            self.assertEqual(status, 409, body)
        self.assertEqual(call(self.proxy, "/v1/release", handle)[0], 200)

    def check_late_release(self, name, index):
        """A release by name that a frozen node reads late must not end the name's next grant."""
        self.start_proxy(name, block("reference/HTTP.md", "Proxies", index))
        named = {"key": "staging", "holder": "run"}
        leader = self.cluster.leader()
        frozen = (leader + 1) % 3
        await_that("the proxy serves", lambda: call(self.proxy, "/v1/release", named)[0] == 410)
        # A follower that has no tunnel to the leader yet sees the close before it can relay the request.
        await_that("the follower relays", lambda: call(self.ports[frozen], "/v1/release", named)[0] == 410)
        self.cluster.pause(frozen)
        # A proxy takes the nodes in turn, so one of these goes to the frozen node, and no further.
        releases = [send(self.proxy, "/v1/release", named) for _ in self.ports]
        self.assertIn(504, [receive(release)[0] for release in releases])
        status, grant = call(self.ports[leader], "/v1/acquire", {**named, "lease": "forever", "wait": 30})
        self.assertEqual(status, 200, grant)
        self.cluster.resume(frozen)
        self.await_ready()
        for _ in range(4):
            self.assertEqual(call(self.ports[frozen], "/v1/renew", named), (200, grant))

    def test_nginx_recipe_sends_a_release_once(self):
        self.check_late_release("nginx", 0)

    def test_haproxy_recipe_sends_a_release_once(self):
        self.check_late_release("haproxy", 1)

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
        self.assertEqual(call(self.proxy, "/v1/acquire", {"key": "left", "wait": 1})[0], 409)
        self.assertEqual(call(self.proxy, "/v1/release", handle)[0], 200)
        await_that("the key is granted", lambda: "gone" in call(self.proxy, "/v1/holders?key=left")[1])

    def test_haproxy_recipe_allows_long_waits(self):
        self.assertEqual(self.long_waits(block("reference/HTTP.md", "Proxies", 1)), ([409] * 3, 200))

    def test_haproxy_recipe_survives_lost_callers_and_nodes(self):
        self.check_recipe("haproxy", 1)
