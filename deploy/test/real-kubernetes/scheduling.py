"""Where the real scheduler puts the pods. The machines have no kubelet, so this creates the pods and ends them."""

import json
from typing import Any

from cluster import MANIFESTS, shared_overlay
from shell import create, get, run, until

POOL = {"pool": "without-kubelet"}
WORKERS = ["worker-0", "worker-1", "worker-2"]
CORDON = "node.kubernetes.io/unschedulable:NoSchedule"


def add_machine(name: str) -> None:
    create("Node", {"name": name, "labels": POOL | {"kubernetes.io/hostname": name}},
           status={"allocatable": {"pods": "9", "cpu": "4", "memory": "4Gi", "ephemeral-storage": "4Gi"}})
    run("kubectl", "taint", "node", name, "node.kubernetes.io/not-ready-")


def template_of(*render: object) -> Any:
    """Returns the pod template of the manifests that a command prints."""
    (text,) = [text for text in run(*render).split("\n---\n") if "\nkind: StatefulSet\n" in text]
    template = json.loads(run("kubectl", "create", "--dry-run=client", "--validate=false", "--output=json", "--filename=-",
                              stdin=text))["spec"]["template"]
    template["spec"] |= {"nodeSelector": POOL, "serviceAccountName": "default"}
    template["spec"]["volumes"].append({"name": "data", "emptyDir": {}})
    return template


def placement() -> dict[str, str]:
    """Returns the machine of each pod that has one."""
    return {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in get("pods")["items"] if "nodeName" in pod["spec"]}


def add_pod(template: Any, name: str) -> None:
    """Creates a pod, and waits until the scheduler has placed or refused it."""
    create("Pod", {"name": name, "labels": template["metadata"]["labels"]}, spec=template["spec"])
    until(f"the scheduler has seen {name}", lambda: get(f"pod/{name}")["status"].get("conditions"))


def place(template: Any, count: int) -> list[str]:
    """Replaces all pods, and returns the machines of those that got one."""
    run("kubectl", "delete", "pods", "--all", "--force")
    for number in range(count):
        add_pod(template, f"pod-{number}")
    until("three pods are placed", lambda: len(placement()) >= 3)
    return sorted(placement().values())


def drain(template: Any, worker: str) -> None:
    # The controller that turns a cordon into this taint is not running.
    run("kubectl", "taint", "node", worker, CORDON)
    for name in [name for name, machine in placement().items() if machine == worker]:
        run("kubectl", "delete", "pod", name, "--force")
        add_pod(template, name)


def check() -> None:
    for name in ("control-plane", *WORKERS):
        add_machine(name)
    run("kubectl", "taint", "node", "control-plane", "node-role.kubernetes.io/control-plane:NoSchedule")
    until("pods can be created", lambda: get("serviceaccounts")["items"])
    chart = ["helm", "template", "ticketing", MANIFESTS / "chart"]

    base = template_of("kubectl", "kustomize", MANIFESTS / "base")
    assert place(base, 3) == WORKERS
    for worker in WORKERS:
        drain(base, worker)
        run("kubectl", "taint", "node", worker, f"{CORDON}-")
        until("all pods are placed", lambda: len(placement()) == 3)
        assert sorted(placement().values()) == WORKERS, f"after draining {worker}: {placement()}"
    assert place(template_of(*chart, "--set=replicas=5"), 5) == WORKERS

    # A small cluster: two workers beside the control plane.
    run("kubectl", "delete", "node", WORKERS[2])
    for render in (["kubectl", "kustomize", shared_overlay("overlays/tls")], [*chart, "--set=shareMachines=true"]):
        assert set(place(template_of(*render), 3)) == set(WORKERS[:2])
    run("kubectl", "delete", "pods", "--all", "--force")
    run("kubectl", "delete", "nodes", "--selector=pool=without-kubelet")
    print("pods share a machine only where that is allowed")
