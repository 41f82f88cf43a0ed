"""A cluster from `init`, a failover and `once`, with the binary that `run` has bound to an old glibc."""

import os
import subprocess
import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "kit"))
from init_cluster import InitCluster
from servers import BINARY, PATIENCE, await_that, running


class Binary(unittest.TestCase):
    def setUp(self):
        self.cluster = self.enterContext(InitCluster())
        self.options = {"env": self.cluster.client_settings | {"PATH": "/usr/bin:/bin"}, "cwd": self.cluster.folder}

    def ticketing(self, *arguments):
        return subprocess.check_output([BINARY, *arguments], text=True, timeout=PATIENCE, **self.options)

    def once(self, run):
        return self.ticketing("once", "--id", run, "--remember=1d", "--wait=60s", "job", "-c", "echo $TICKETING_TOKEN")

    def test_the_nodes_use_the_old_library(self):
        for process in self.cluster.processes.values():
            self.assertIn("/libc-2.28.so", Path(f"/proc/{process.pid}/maps").read_text())

    def test_curl_gets_a_post_quantum_key_exchange(self):
        url = f"https://127.0.0.1:{self.cluster.http_ports[0]}/"
        curl = [os.environ["CURL"], "--verbose", "--cacert", self.cluster.client_settings["TICKETING_CA"], url]
        log = subprocess.check_output(curl, stderr=subprocess.STDOUT, env={}, text=True, timeout=PATIENCE)
        self.assertRegex(log, "SSL connection using TLSv1.3 .* X25519MLKEM768")
        self.assertEqual(log.count("Client hello"), 1, log)

    def test_a_job_runs_once_across_failovers_and_a_restart(self):
        tokens = [int(self.once("first"))]
        crashed = self.cluster.leader()
        self.cluster.kill(crashed)
        self.assertEqual(self.once("first"), "")
        tokens.append(int(self.once("second")))

        self.cluster.start(crashed)
        self.cluster.pause(self.cluster.leader())
        self.assertEqual(self.once("second"), "")
        tokens.append(int(self.once("third")))

        self.cluster.resume(*self.cluster.paused)
        self.cluster.kill(*self.cluster.indexes)
        self.cluster.start(*self.cluster.indexes)
        self.assertEqual([self.once(run) for run in ("first", "second", "third")], ["", "", ""])
        tokens.append(int(self.once("fourth")))
        self.assertEqual(tokens, sorted(set(tokens)))

    def test_a_holder_keeps_its_lock_through_a_failover(self):
        work = "touch began; until [ -e end ]; do sleep 0.1; done"
        with running(BINARY, "lock", "--renew", "--lease=30s", "key", "-c", work, stderr=None, **self.options) as holder:
            await_that("the work begins", lambda: holder.poll() is not None or (self.cluster.folder / "began").exists())
            self.assertIsNone(holder.poll())
            self.cluster.kill(self.cluster.leader())
            self.cluster.leader()
            with self.assertRaises(subprocess.CalledProcessError) as refused:
                self.ticketing("lock", "--wait=2s", "key", "--", "true")
            self.assertEqual(refused.exception.returncode, 75)
            (self.cluster.folder / "end").touch()
            self.assertEqual(holder.wait(PATIENCE), 0)

    def test_no_lock_is_shared_under_load(self):
        self.assertIn("every counter is exact", self.ticketing("bench", "--seconds=2"))

    def test_many_locks_outlast_their_lease_by_renewal(self):
        report = self.ticketing("bench", "--renew", "--keys=2000", "--lease=15", "--seconds=18")
        self.assertRegex(report, r"^2000 locks, .* 0 locks lost")
