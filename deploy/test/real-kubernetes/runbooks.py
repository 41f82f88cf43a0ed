"""Follows the Kubernetes lines of docs/operations/RECOVERY.md."""

import re

import control_plane
from cluster import MANIFESTS, await_ready, delete_pods, pods, take_lock
from page import NAMESPACE
from shell import run, until

REPLACE, INSPECT, RECOVER, SAVE, RESTORE = range(1, 6)


def follow(step: int, new_volumes: int = 0, flags: str = "") -> str:
    """Runs a block after the first one, which has the functions. The quarantine is shortened."""
    section = (MANIFESTS.parents[1] / "docs/operations/RECOVERY.md").read_text().split("\n## On Kubernetes\n")[1]
    blocks = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    for _ in range(new_volumes):
        control_plane.add_volume()
    script = re.sub(" (recover|restore -) ", rf"\g<0>--quarantine 2 {flags}", blocks[step])
    return run("sh", "-ec", f"namespace={NAMESPACE}\n{blocks[0]}{script}")


def replace_a_node() -> None:
    follow(REPLACE, new_volumes=1)


def recover_from_two_lost_volumes() -> None:
    run("kubectl", "delete", "persistentvolumeclaims", "data-ticketing-1", "data-ticketing-2", "--wait=false")
    delete_pods("ticketing-1", "ticketing-2")
    for _ in range(2):
        control_plane.add_volume()
    until("both pods are back, empty", lambda: [pod["status"]["phase"] for pod in pods().values()] == ["Running"] * 3)
    await_ready(0)
    assert "last token" in follow(INSPECT)
    follow(RECOVER, new_volumes=2)


def restore_the_backup() -> None:
    """The backup is older than the recovery, whose tokens it must skip too."""
    follow(RESTORE, new_volumes=3, flags=f"--tokens-from {take_lock()} ")


def check() -> None:
    """Each runbook ends with three ready pods and a higher token. The backup is older than all of those tokens."""
    follow(SAVE)
    token = take_lock()
    for runbook in (replace_a_node, recover_from_two_lost_volumes, restore_the_backup):
        runbook()
        await_ready(3)
        before, token = token, take_lock()
        assert token > before, (before, token)
        print(f"{runbook.__name__}: token {token}")
