"""What update.sh does with good changes, bad changes and broken pods."""

import json
import os
import subprocess
from collections.abc import Sequence

import control_plane
import page
from cluster import (
    MANIFESTS,
    address,
    await_ready,
    give_vote,
    helm_upgrade,
    is_ready,
    lose_volume,
    pods,
    shared_overlay,
    try_to_evict,
    uids,
)
from page import NAMESPACE
from shell import PATIENCE_SECONDS, attempt, create, get, run, until, write

SCRIPT = MANIFESTS / "update.sh"
SET = "statefulset/ticketing"


class Update:
    """A run of the script in the background."""

    def __init__(self, *command: object, script: Sequence[object] = (SCRIPT, NAMESPACE)) -> None:
        words = [str(word) for word in ("timeout", PATIENCE_SECONDS, *script, *command)]
        self.process = subprocess.Popen(words, stdout=subprocess.PIPE, text=True)
        self.output = ""

    def await_line(self, text: str) -> None:
        for line in self.process.stdout or []:
            self.output += line
            if text in line:
                return
        raise AssertionError(f"the script has ended without printing {text!r}:\n{self.output}")

    def interrupt(self) -> None:
        self.process.terminate()
        self.process.wait()

    def finish(self) -> list[str]:
        """Waits for success, checks that it is true, and returns the replaced pods in order."""
        self.await_line("all pods are updated")
        assert self.process.wait() == 0, self.output
        revision = get(SET)["status"]["updateRevision"]
        for name, pod in pods().items():
            assert pod["metadata"]["labels"]["controller-revision-hash"] == revision, name
            assert is_ready(pod), name
        return [line.split()[1].rstrip(",") for line in self.output.splitlines() if line.startswith("replacing")]


def names(*numbers: int) -> list[str]:
    return [f"ticketing-{number}" for number in numbers]


def uids_of(*numbers: int) -> set[str]:
    found = pods()
    return {found[name]["metadata"]["uid"] for name in names(*numbers)}


def patch(what: str, **spec: object) -> None:
    run("kubectl", "patch", what, "--type=merge", "--patch", json.dumps({"spec": spec}))


def mistyped_command() -> None:
    """The command's exit code is passed on."""
    before = uids()
    assert attempt(SCRIPT, NAMESPACE, "kubeclt", "apply").returncode == 127
    assert attempt(SCRIPT, NAMESPACE).returncode == 64
    assert attempt(SCRIPT, "tikceting", "true").returncode == 1
    assert uids() == before


def mistyped_image() -> None:
    """The typo costs one pod, Kubernetes does not report success, and the correction brings the pod back."""
    others = uids_of(0, 1)
    update = Update("kubectl", "set", "image", SET, "ticketing=ticketing:lcoal")
    update.await_line("these pods are ready: ticketing-2")
    until("pod 2 has the wrong image", lambda: "lcoal" in json.dumps(pods().get("ticketing-2")))
    update.interrupt()
    assert attempt("kubectl", "rollout", "status", SET, "--watch=false").returncode != 0
    assert Update("kubectl", "set", "image", SET, "ticketing=ticketing:local").finish() == names(2)
    assert others <= uids()


def refused_by_a_limit_range() -> None:
    """The script names the cause, also without the right to read events, and a CPU limit repairs it."""
    create("LimitRange", {"name": "small"}, spec={"limits": [{"type": "Container", "default": {"cpu": "200m"}}]})
    update = Update("kubectl", "rollout", "restart", SET)
    update.await_line("must be less than or equal to cpu limit")
    update.interrupt()
    print(update.output)
    update = Update("true", script=with_least_rights())
    update.await_line("LimitRange")
    run("kubectl", "set", "resources", SET, "--limits=cpu=2")
    assert update.finish() == names(1, 0)
    assert update.output.count("has not created") == 1, update.output
    run("kubectl", "delete", "limitrange", "small")


def broken_first_pod() -> None:
    """Pod 0 gets the change first, although it is the last in order."""
    run("kubectl", "set", "image", "pod/ticketing-0", "ticketing=ticketing:missing")
    await_ready(2)
    assert Update("kubectl", "set", "env", SET, "RUST_LOG=info").finish() == names(0, 2, 1)


def used_up_budget() -> None:
    """A change is delivered only when the disruption budget allows it."""
    before = uids()
    budget = "poddisruptionbudget/ticketing"
    patch(budget, maxUnavailable=0)
    until("the budget is used up", lambda: get(budget)["status"]["disruptionsAllowed"] == 0)
    update = Update("kubectl", "set", "env", SET, "RUST_LOG-")
    update.await_line("ticketing-2 can be evicted")
    assert uids() == before
    run("kubectl", "apply", "--kustomize", shared_overlay())
    assert update.finish() == names(2, 1, 0)


def while_a_pod_is_down() -> None:
    """No second pod is stopped while one cannot come back."""
    lose_volume(0)
    running = uids_of(1, 2)
    update = Update("kubectl", "set", "env", SET, "CLUSTER_BOOTSTRAP=never")
    update.await_line("these pods are ready: ticketing-0")
    control_plane.add_volume()
    until("pod 0 runs", lambda: pods().get("ticketing-0", {}).get("status", {}).get("phase") == "Running")
    assert running <= uids(), "the update has stopped a second pod"
    give_vote(0)
    update.finish()
    assert not running & uids()


def repair_a_chart_that_never_started() -> None:
    """All pods are broken, so the budget refuses every eviction. The new ones then wait for their bootstrap."""
    run(*helm_upgrade("shareMachines=true", "settings.CLUSTER_BOOTSTRAP=manaul"))
    until("all pods have crashed", lambda: [pod["status"]["phase"] for pod in pods().values()] == ["Running"] * 3)
    refused = try_to_evict(0)
    assert "disruption budget" in refused.stderr, refused
    repaired = attempt(SCRIPT, NAMESPACE, *helm_upgrade("settings.CLUSTER_BOOTSTRAP=manual"))
    assert repaired.stdout.count("replacing ticketing-") == 3 and "ticketing bootstrap" in repaired.stderr, repaired


def rolling_updates_are_refused() -> None:
    """The script fails after a command that sets that strategy, and runs no command while it is set."""
    before = uids()
    for command, advice in ((helm_upgrade("updateStrategy=RollingUpdate"), "The command has set it"),
                            (["kubectl", "rollout", "restart", SET], "Nothing was changed")):
        refused = attempt(SCRIPT, NAMESPACE, *command)
        assert refused.returncode == 1 and advice in refused.stderr, refused
    run(*helm_upgrade("updateStrategy=OnDelete"))
    assert Update("true").finish() == []
    assert uids() == before


def helm_alone() -> None:
    """Helm replaces nothing, and prints the command that does."""
    before = uids()
    assert f"update.sh {NAMESPACE} true" in run(*helm_upgrade("settings.CLUSTER_BOOTSTRAP=never"))
    until("Kubernetes has seen the change", lambda: not get(SET)["status"].get("updatedReplicas"))
    assert uids() == before
    assert Update("true").finish() == names(2, 1, 0)


def scale_to_five() -> None:
    update = Update(*helm_upgrade("replicas=5"))
    for pod in (3, 4):
        control_plane.add_volume()
    for pod in (3, 4):
        give_vote(pod)
    update.finish()
    await_ready(5)


def refused_shrink(*command: object) -> str:
    """Runs an update that leaves two voters without pods. It must stop no other pod. Returns the commands that it advises."""
    before = uids_of(0, 1, 2)
    ended = attempt(*command)
    assert ended.returncode == 1, ended
    assert f"these voters have no pod:\n    {address(3)}\n    {address(4)}\n" in ended.stderr, ended
    assert before <= uids()
    return ended.stderr.split("these commands:\n")[1]


def with_least_rights() -> list[object]:
    """Returns the script's command line for a user who has only the rights that the page lists."""
    for role, verbs, resource in (("set", "get", "statefulsets"), ("pods", "list,delete", "pods"),
                                  ("evict", "create", "pods/eviction")):
        if attempt("kubectl", "get", "role", role).returncode != 0:
            run("kubectl", "create", "role", role, f"--verb={verbs}", f"--resource={resource}")
            run("kubectl", "create", "rolebinding", role, f"--role={role}", "--user=updater")
    config = json.loads(run("kubectl", "config", "view", "--raw", "--output=json"))
    config["users"][0]["user"]["as"] = "updater"
    # Helm needs more rights than the script.
    return ["env", f"KUBECONFIG={write('updater', config)}", SCRIPT, NAMESPACE, "env", f"KUBECONFIG={os.environ['KUBECONFIG']}"]


def shrink_as_the_script_advises() -> None:
    """Running the script again does not get past its refusal, with or without the right to list the members."""
    refused_shrink(*with_least_rights(), *helm_upgrade("replicas=3"))
    until("two pods are gone", lambda: len(pods()) == 3)
    refused_shrink(*with_least_rights(), "true")
    advice = refused_shrink(SCRIPT, NAMESPACE, "true")
    await_ready(3)
    assert run("sh", "-c", advice).count("replacing ticketing-") == 3


def shrink_without_the_right_to_exec() -> None:
    page.follow("members remove")
    await_ready(3)
    assert run(*with_least_rights(), *helm_upgrade("replicas=3")).count("replacing ticketing-") == 3
