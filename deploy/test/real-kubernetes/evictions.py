"""Kubernetes replaces the pods without update.sh, as in an upgrade of its machines, while holders renew their locks."""

import time

import first_month
import holders
import page
from cluster import address, await_ready, drain, in_network_of, leader, pods, status

DRAINS = 5
# The page promises about two minutes.
RESTART_SECONDS_MAX = 142
# Two leases, but too short for the liveness probe to restart the node.
SILENCE_SECONDS = 20


def drop_the_leaders_packets() -> None:
    silent = leader()
    pod = pods()[f"ticketing-{silent}"]
    for chain in ("INPUT", "OUTPUT"):
        in_network_of(pod, "iptables", "--append", chain, "--jump", "DROP")
    time.sleep(SILENCE_SECONDS)
    assert status((silent + 1) % 3)["leader"] not in (None, address(silent))
    in_network_of(pod, "iptables", "--flush")
    await_ready(3)


def freeze_the_holders_caches() -> None:
    """Restarts them with the pods' current addresses in /etc/hosts. Whether a real cache is out of date is a matter of luck."""
    holders.start(hostAliases=[{"ip": pod["status"]["podIP"], "hostnames": [f"{name}.ticketing-peers.{page.NAMESPACE}.svc"]}
                               for name, pod in pods().items()])


def restart_in_time() -> None:
    began = time.monotonic()
    first_month.restart()
    seconds = time.monotonic() - began
    assert seconds <= RESTART_SECONDS_MAX, seconds


def check() -> None:
    first_month.install(first_month.HELM_INSTALL)
    first_month.connect()
    holders.start()
    holders.survive(*[drop_the_leaders_packets] * 3, *[drain] * DRAINS, restart_in_time)
    freeze_the_holders_caches()
    holders.survive(drain)
