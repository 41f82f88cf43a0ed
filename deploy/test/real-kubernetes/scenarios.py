"""Operates a cluster on a real Kubernetes as deploy/README.md describes, while a client pod takes locks."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import control_plane
from shell import PATIENCE_SECONDS, attempt, create, get, run, until

MANIFESTS = Path(__file__).resolve().parents[2] / "kubernetes"
SECRETS = "/etc/ticketing/secrets"
HELD_EXIT_CODE = 75

# Prints the token of each grant, and ends at the first failure.
LOAD = "while ticketing lock --wait 30 --lease 5 load -- sh -c 'echo $TICKETING_TOKEN'; do sleep 0.5; done"

# Prints its token, and holds the lock until SIGTERM. `lock` exits with 0 only if it could still release that token.
LEASE_SECONDS = 20
HOLD = (f"exec ticketing lock --renew --wait 30 --lease {LEASE_SECONDS} renewed -- "
        "sh -c 'trap \"exit 0\" TERM; echo $TICKETING_TOKEN; while :; do sleep 1; done'")


def address(pod: int) -> str:
    return f"ticketing-{pod}.ticketing-peers.ticketing.svc:5225"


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


def ticketing(pod: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    return attempt("kubectl", "exec", pod, "--", "/usr/local/bin/ticketing", *arguments)


def give_vote(pod: int) -> None:
    add = ["members", "add", address(pod), "--yes", "--admin=127.0.0.1:7225", f"--admin-token-file={SECRETS}/admin-token"]

    def has_vote() -> bool:
        # Until an empty node has joined, the address means the voter that it replaces, and nothing changes.
        return ticketing("ticketing-1", *add).returncode == 0 and is_ready(pods().get(f"ticketing-{pod}"))

    until(f"pod {pod} has its vote", has_vote)


def start_update(*command: object) -> subprocess.Popen[str]:
    words = [str(word) for word in (MANIFESTS / "update.sh", "ticketing", *command)]
    return subprocess.Popen(words, stdout=subprocess.PIPE, text=True)


def finish_update(update: subprocess.Popen[str]) -> None:
    said = update.communicate(timeout=2 * PATIENCE_SECONDS)[0]
    assert update.returncode == 0, said


def prepare_namespace() -> None:
    run("kubectl", "apply", "--filename", MANIFESTS / "base/namespace.yaml")
    run("kubectl", "config", "set-context", "--current", "--namespace=ticketing")
    tokens = {name: os.urandom(24).hex() for name in ("auth-token", "cluster-secret", "admin-token")}
    create("Secret", {"name": "ticketing"}, stringData=tokens)


def start_client(name: str, script: str) -> None:
    """Starts a script in a pod that meets the same security standard as the servers."""
    server = get("statefulset/ticketing")["spec"]["template"]["spec"]
    variables = {"TICKETING_ADDRS": ",".join(map(address, range(3))), "TICKETING_AUTH_TOKEN_FILE": f"{SECRETS}/auth-token"}
    # After scaling, a pod that is not in this list may become the leader.
    variables["TICKETING_FOLLOW"] = "true"
    container = {key: server["containers"][0][key] for key in ("name", "image", "securityContext")} | {
        "command": ["sh", "-c", script],
        "env": [{"name": variable, "value": value} for variable, value in variables.items()],
        "volumeMounts": [{"name": "secrets", "mountPath": SECRETS}],
    }
    spec = {key: server[key] for key in ("securityContext", "volumes", "serviceAccountName")}
    spec |= {"containers": [container], "restartPolicy": "Never", "terminationGracePeriodSeconds": 1}
    create("Pod", {"name": name}, spec=spec)
    until(f"{name} has started", lambda: get(f"pod/{name}")["status"]["phase"] != "Pending")


def tokens_of(pod: str) -> list[int]:
    """Returns the tokens that a client has printed. It must still be running."""
    log = run("kubectl", "logs", pod)
    assert get(f"pod/{pod}")["status"]["phase"] == "Running", log
    return [int(line) for line in log.splitlines() if line.isdigit()]


def check_load() -> None:
    """No acquire of the client has failed, each had a greater token, and another one follows."""
    before = len(tokens_of("client"))
    until("the client gets another lock", lambda: len(tokens_of("client")) > before)
    tokens = tokens_of("client")
    assert tokens == sorted(set(tokens)), tokens


def check_holder() -> None:
    """The holder's command still runs, under the token that the cluster knows."""
    again = ticketing("client", "lock", "--wait=0", "renewed", "--", "sleep", "0")
    assert again.returncode == HELD_EXIT_CODE, again
    inspected = ticketing("ticketing-1", "inspect", "--json", "renewed", "--admin=127.0.0.1:7225",
                          f"--admin-token-file={SECRETS}/admin-token")
    assert inspected.returncode == 0, inspected
    lock = json.loads(inspected.stdout)
    assert [lock.get("token")] == tokens_of("holder"), lock


def one_lock_survives(changes: list[Callable[[], None]]) -> None:
    """One lock is renewed under one token through all changes, and released at the end."""
    start_client("holder", HOLD)
    until("the holder has its lock", lambda: tokens_of("holder"))
    granted = time.monotonic()
    for change in changes:
        began = time.monotonic()
        change()
        check_load()
        check_holder()
        print(f"{change.__name__}: {time.monotonic() - began:.0f} s, lock held for {time.monotonic() - granted:.0f} s")
    until("the first lease has expired", lambda: time.monotonic() - granted > LEASE_SECONDS)
    check_holder()
    # The container may end before `exec` has reported.
    attempt("kubectl", "exec", "holder", "--", "sh", "-c", "kill 1")
    until("the holder has ended", lambda: get("pod/holder")["status"]["phase"] != "Running")
    assert get("pod/holder")["status"]["phase"] == "Succeeded", run("kubectl", "logs", "holder")


def deleted_leader() -> None:
    status = ticketing("ticketing-0", "status", "--json", "--admin=127.0.0.1:7225",
                       f"--admin-token-file={SECRETS}/admin-token")
    leader = json.loads(status.stdout)["nodes"][0]["status"]["leader"]
    run("kubectl", "delete", "pod", leader.split(".")[0])
    await_ready(3)


def lose_volume(pod: int) -> None:
    run("kubectl", "delete", "persistentvolumeclaim", f"data-ticketing-{pod}", "--wait=false")
    run("kubectl", "delete", "pod", f"ticketing-{pod}")
    await_ready(2)


def lost_volume() -> None:
    lose_volume(2)
    control_plane.add_volume()
    give_vote(2)
    await_ready(3)


def update_while_a_pod_is_down() -> None:
    lose_volume(0)
    running = {pods()[f"ticketing-{pod}"]["metadata"]["uid"] for pod in (1, 2)}
    update = start_update("kubectl", "set", "env", "statefulset/ticketing", "CLUSTER_BOOTSTRAP=never")
    assert update.stdout and any("all pods but ticketing-2" in line for line in update.stdout)
    check_load()
    assert running <= uids(), "the update has stopped a second pod"
    control_plane.add_volume()
    give_vote(0)
    finish_update(update)
    assert not running & uids()


def helm_upgrade(*values: str) -> list[object]:
    return ["helm", "upgrade", "--install", "ticketing", MANIFESTS / "chart", "--reuse-values", *values]


def update_by_helm() -> None:
    before = uids()
    finish_update(start_update(*helm_upgrade("--set=settings.CLUSTER_BOOTSTRAP=never")))
    assert not before & uids()


def scale_to_five() -> None:
    update = start_update(*helm_upgrade("--set=replicas=5"))
    for pod in (3, 4):
        control_plane.add_volume()
    for pod in (3, 4):
        give_vote(pod)
    finish_update(update)
    await_ready(5)


def check_scheduling() -> None:
    """Three pods find room on two workers beside a tainted control plane. These nodes have no kubelet."""
    label = {"pool": "without-kubelet"}
    for name in ("control-plane", "worker-1", "worker-2"):
        create("Node", {"name": name, "labels": label | {"kubernetes.io/hostname": name}},
               status={"allocatable": {"pods": "9", "cpu": "4", "memory": "4Gi", "ephemeral-storage": "4Gi"}})
        run("kubectl", "taint", "node", name, "node.kubernetes.io/not-ready-")
    run("kubectl", "taint", "node", "control-plane", "node-role.kubernetes.io/control-plane:NoSchedule")
    template = get("statefulset/ticketing")["spec"]["template"]
    spec = template["spec"] | {"nodeSelector": label}
    spec["volumes"].append({"name": "data", "emptyDir": {}})
    names = [f"scheduled-{number}" for number in range(3)]
    for name in names:
        create("Pod", {"name": name, "labels": template["metadata"]["labels"]}, spec=spec)
    until("all three are scheduled", lambda: all("nodeName" in get(f"pod/{name}")["spec"] for name in names))
    run("kubectl", "delete", "pods", *names, "--force")
    run("kubectl", "delete", "nodes", "--selector=pool=without-kubelet")


def operate(install: list[object], changes: list[Callable[[], None]]) -> None:
    prepare_namespace()
    for _ in range(3):
        control_plane.add_volume()
    run(*install)
    await_ready(3)
    start_client("client", LOAD)
    check_load()
    one_lock_survives(changes)


def main() -> None:
    server, tools, work = map(Path, sys.argv[1:])
    os.chdir(work)
    try:
        control_plane.start(server, tools)
        operate(["kubectl", "apply", "--kustomize", MANIFESTS / "base"],
                [deleted_leader, lost_volume, update_while_a_pod_is_down])
        check_scheduling()
        run("kubectl", "delete", "namespace", "ticketing")
        operate(helm_upgrade(), [update_by_helm, scale_to_five])
    except BaseException:
        for what in (["get", "pods,persistentvolumeclaims"], ["events"],
                     ["logs", "client", "--timestamps", "--tail=10"], ["logs", "holder", "--timestamps"],
                     ["logs", "--selector=app.kubernetes.io/name=ticketing", "--prefix"]):
            print(attempt("kubectl", *what).stdout[-6000:])
        print(attempt("tail", "--lines=5", *work.glob("*.log")).stdout)
        raise
    print("the base and the chart work on a real Kubernetes")


main()
