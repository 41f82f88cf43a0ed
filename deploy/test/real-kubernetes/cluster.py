"""Installs, reads and changes the pods of Ticketing."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any

from page import NAMESPACE
from shell import attempt, get, run, until

MANIFESTS = Path(__file__).resolve().parents[2] / "kubernetes"
SECRETS = "/etc/ticketing/secrets"
ADMIN = ["--admin=127.0.0.1:7225", f"--admin-token-file={SECRETS}/admin-token"]


def shared_overlay(resource: str = "base") -> Path:
    """Writes an overlay with which the pods fit on the one kubelet, and an update does not wait for DNS caches."""
    folder = Path("overlay").absolute()
    folder.mkdir(exist_ok=True)
    manifests = os.path.relpath(MANIFESTS, folder)
    no_wait = json.dumps([{"op": "remove", "path": "/spec/minReadySeconds"}])
    overlay = {"resources": [f"{manifests}/{resource}"], "components": [f"{manifests}/components/share-machines"],
               "namespace": NAMESPACE, "patches": [{"target": {"kind": "StatefulSet"}, "patch": no_wait}]}
    (folder / "kustomization.yaml").write_text(json.dumps(overlay))
    return folder


def helm_upgrade(*values: str) -> list[object]:
    return ["helm", "upgrade", "--install", "ticketing", MANIFESTS / "chart", "--reuse-values", "--set=minReadySeconds=0",
            *(f"--set={value}" for value in values)]


def take_lock(lease_seconds: int = 10) -> int:
    """Returns the token of a grant. The client has TLS, and knows only the service's name."""
    granted = ticketing("ticketing-0", "acquire", "--wait=120", f"--lease={lease_seconds}",
                        f"--addrs=ticketing.{NAMESPACE}.svc:5225", "--ca=/etc/ticketing/tls/ca.crt",
                        f"--auth-token-file={SECRETS}/auth-token", "--output=token", "demo")
    assert granted.returncode == 0, granted
    return int(granted.stdout)


def address(pod: int) -> str:
    return f"ticketing-{pod}.ticketing-peers.{NAMESPACE}.svc:5225"


def pods() -> dict[str, Any]:
    found = get("pods", "--selector=app.kubernetes.io/name=ticketing")["items"]
    return {pod["metadata"]["name"]: pod for pod in found}


def is_ready(pod: Any) -> bool:
    if pod is None:
        return False
    conditions = {condition["type"]: condition["status"] for condition in pod["status"].get("conditions", [])}
    return conditions.get("Ready") == "True" and "deletionTimestamp" not in pod["metadata"]


def await_ready(count: int) -> None:
    until(f"{count} pods are ready", lambda: sum(map(is_ready, pods().values())) == count)


def uids() -> set[str]:
    return {pod["metadata"]["uid"] for pod in pods().values() if "deletionTimestamp" not in pod["metadata"]}


def delete_pods(*arguments: str) -> None:
    """Deletes pods, and waits until they are gone. The wait of kubectl 1.34 can take a successor for the old pod."""
    run("kubectl", "delete", "pods", *arguments, "--wait=false")
    until("the pods are gone", lambda: all("deletionTimestamp" not in pod["metadata"] for pod in pods().values()))


def ticketing(pod: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return attempt("kubectl", "exec", pod, "--", "/usr/local/bin/ticketing", *arguments)


def status(pod: int) -> Any:
    return json.loads(ticketing(f"ticketing-{pod}", "status", "--json", *ADMIN).stdout)["nodes"][0]["status"]


def leader() -> int:
    return [address(pod) for pod in range(5)].index(status(0)["leader"])


def container_id(pod: Any) -> str:
    return str(pod["status"]["containerStatuses"][0]["containerID"]).removeprefix("containerd://")


def in_network_of(pod: Any, *command: str) -> str:
    """Runs a program of this machine in a pod's network namespace."""
    processes = dict(line.split()[:2] for line in run("ctr", "--namespace=k8s.io", "tasks", "list").splitlines())
    return run("nsenter", "--net", f"--target={processes[container_id(pod)]}", *command)


def try_to_evict(pod: int) -> subprocess.CompletedProcess[str]:
    eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": f"ticketing-{pod}"}}
    return attempt("kubectl", "create", f"--raw=/api/v1/namespaces/{NAMESPACE}/pods/ticketing-{pod}/eviction",
                   "--filename=-", stdin=json.dumps(eviction))


def evict(*numbers: int) -> None:
    """Evicts each pod as soon as the disruption budget allows it, and waits until all are back."""
    def await_eviction(pod: int) -> None:
        until(f"pod {pod} is evicted", lambda: try_to_evict(pod).returncode == 0)

    before = uids()
    for number in numbers:
        await_eviction(number)
    await_ready(len(before))
    assert len(before - uids()) == len(numbers)


def drain() -> None:
    """Evicts three pods. The leader goes last, so its successor is a pod that has just changed its address."""
    last = leader()
    evict((last + 1) % 3, (last + 2) % 3, last)


def freeze(pod: int) -> None:
    """Stops a server, so that it cannot shut down in order when its pod is deleted."""
    run("ctr", "--namespace=k8s.io", "tasks", "kill", "--signal=SIGSTOP", container_id(pods()[f"ticketing-{pod}"]))


def give_vote(pod: int) -> None:
    other, add = f"ticketing-{(pod + 1) % 3}", ["members", "add", address(pod), "--yes", *ADMIN]

    def has_vote() -> bool:
        # Until an empty node has joined, the address means the voter that it replaces, and nothing changes.
        return ticketing(other, *add).returncode == 0 and is_ready(pods().get(f"ticketing-{pod}"))

    until(f"pod {pod} has its vote", has_vote)


def lose_volume(pod: int, *deletion: str) -> None:
    run("kubectl", "delete", "persistentvolumeclaim", f"data-ticketing-{pod}", "--wait=false")
    delete_pods(f"ticketing-{pod}", *deletion)
    await_ready(2)
