"""Starts an empty Kubernetes, and runs one scenario on it. Without arguments, lists the scenarios."""

import os
import sys
from pathlib import Path

import control_plane
import evictions
import faults
import first_month
import first_start
import page
import pinned
import upgrades
from shell import attempt

SCENARIOS = {
    # Forms a cluster by Helm's notes, deletes all volumes, and checks that nothing forms another.
    "first-start": first_start.check,
    # Holds a lock through a lost volume, updates that go wrong, a lost quorum, and pods that swap addresses.
    "faults": faults.check,
    # Installs with TLS and monitoring, connects the application, restarts, grows and shrinks.
    "helm": first_month.with_helm,
    # Installs likewise, follows the runbooks, and grows.
    "kustomize": first_month.with_kustomize,
    # Drops the leader's packets, drains five times, times a restart, and drains with frozen DNS answers.
    "evictions": evictions.check,
    # These two upgrade a cluster of the last release. The second also rolls back.
    "old-manifests": upgrades.from_the_manifests,
    "old-chart": upgrades.from_the_chart,
}


def main(scenario: str, server: Path, released: Path, tools: Path, work: Path) -> None:
    check = SCENARIOS[scenario]
    os.chdir(work)
    pinned.put_first(tools)
    page.copy_sources()
    try:
        control_plane.start(server, released, tools)
        check()
    except BaseException:
        for what in (["get", "pods,persistentvolumeclaims", "--all-namespaces"], ["events"],
                     ["logs", "client", "--timestamps", "--tail=10"], ["logs", "holder", "--timestamps"],
                     ["logs", "--selector=app.kubernetes.io/name=ticketing", "--prefix"]):
            print(attempt("kubectl", *what).stdout[-6000:])
        print(attempt("tail", "--lines=5", *work.glob("*.log")).stdout)
        raise
    print(f"the scenario {scenario} has passed on a real Kubernetes")


if sys.argv[1:]:
    main(sys.argv[1], *map(Path, sys.argv[2:]))
else:
    print(*SCENARIOS)
