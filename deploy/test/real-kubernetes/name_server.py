"""Runs CoreDNS for the pods."""

import subprocess

from shell import spawn, write

DOMAIN = "cluster.local"
# What kubeadm configures.
CACHE_SECONDS = 30

running: list[subprocess.Popen[bytes]] = []


def start(cache_seconds: int = CACHE_SECONDS) -> None:
    """Starts it, or restarts it with another cache."""
    for previous in running:
        previous.terminate()
        previous.wait()
    running[:] = [spawn("coredns", conf=write("Corefile", f"""{DOMAIN} {{
        errors
        kubernetes {{
            kubeconfig kubeconfig
            ttl {cache_seconds}
        }}
        cache {cache_seconds}
    }}
    . {{
        template ANY ANY {{
            rcode NXDOMAIN
        }}
    }}
    """))]
