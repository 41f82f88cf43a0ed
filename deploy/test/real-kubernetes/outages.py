"""Crashes that take the quorum away."""

import control_plane
from cluster import await_ready, delete_pods, freeze, leader, pods, ticketing, uids
from shell import run, until


def crash(*numbers: int) -> None:
    """Kills pods at once. Their successors wait for a machine until it is uncordoned."""
    before = uids()
    run("kubectl", "cordon", control_plane.NODE)
    for number in numbers:
        freeze(number)
    delete_pods(*(f"ticketing-{number}" for number in numbers), "--grace-period=1")
    until("the pods have successors", lambda: len(uids() - before) == len(numbers))


def lost_quorum() -> None:
    """The last pod is not ready, and that is no reason to restart it."""
    last = leader()
    name = f"ticketing-{last}"
    crash(*{0, 1, 2} - {last})
    await_ready(0)
    live = ticketing(name, "health", "--live")
    assert live.returncode == 0, live
    run("kubectl", "uncordon", control_plane.NODE)
    await_ready(3)
    assert pods()[name]["status"]["containerStatuses"][0]["restartCount"] == 0


def swapped_addresses() -> None:
    """All pods crash, and each returns under the address that another one had."""
    before = [pods()[f"ticketing-{number}"]["status"]["podIP"] for number in range(3)]
    crash(0, 1, 2)
    for number in range(3):
        control_plane.place(f"ticketing-{number}", before[number - 1])
    run("kubectl", "uncordon", control_plane.NODE)
    await_ready(3)
