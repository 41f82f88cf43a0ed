"""A new user forms a cluster by Helm's notes. After a loss of all volumes, nothing forms another."""

import re

import control_plane
import page
from cluster import ADMIN, SECRETS, await_ready, delete_pods, helm_upgrade, ticketing
from shell import attempt, run, until
from updates import SCRIPT

CAUSE = "no cluster exists"


def acquire(wait_seconds: int) -> str:
    """Returns the token of a grant, or nothing."""
    return ticketing("ticketing-0", "acquire", "--lease=30", f"--wait={wait_seconds}", f"--auth-token-file={SECRETS}/auth-token", "--output=token",
                     f"--addrs={','.join(f'ticketing-{pod}.{page.NAMESPACE}.svc:5225' for pod in range(3))}", "--follow", "demo").stdout


def await_refusal() -> None:
    def names_the_cause() -> bool:
        checked = ticketing("ticketing-0", "status", "--check", *ADMIN)
        return checked.returncode == 1 and CAUSE in checked.stdout

    until("the check fails with the cause", names_the_cause)
    assert acquire(wait_seconds=3) == ""


def check() -> None:
    page.create_namespace()
    for _ in range(3):
        control_plane.add_volume()
    notes = run(*helm_upgrade("shareMachines=true"), "--wait")
    *waits, bootstrap = re.findall(r"(?m)^    (kubectl .*)", notes)
    run("sh", "-ec", "\n".join(waits))
    await_refusal()
    assert "have formed a cluster" in run("sh", "-c", bootstrap)
    # The page has the same steps, which now change nothing.
    assert "nothing was changed" in page.follow("admin status")
    assert acquire(wait_seconds=60) == "1\n"

    run("kubectl", "delete", "persistentvolumeclaims", "--all", "--wait=false")
    delete_pods("--selector=app.kubernetes.io/name=ticketing")
    for _ in range(3):
        control_plane.add_volume()
    await_refusal()
    updated = attempt(SCRIPT, page.NAMESPACE, *helm_upgrade())
    assert updated.returncode == 1 and CAUSE in updated.stderr and bootstrap in updated.stderr, updated
    await_ready(0)
