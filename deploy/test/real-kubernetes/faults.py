"""Crashes, lost volumes and updates that go wrong, while a client pod takes locks."""

import json
import time
from collections.abc import Callable

import control_plane
import name_server
import outages
import page
import scheduling
import updates
from cluster import (
    ADMIN,
    SECRETS,
    address,
    await_ready,
    delete_pods,
    freeze,
    give_vote,
    leader,
    lose_volume,
    shared_overlay,
    status,
    ticketing,
)
from shell import attempt, create, get, run, until

HELD_EXIT_CODE = 75

# Prints the token of each grant, and ends at the first failure.
LOAD = "while ticketing lock --wait 30 --lease 5 load -- sh -c 'echo $TICKETING_TOKEN'; do sleep 0.5; done"

# The same for outages, during which calls may fail.
PERSISTENT_LOAD = "while :; do ticketing lock --wait 30 --lease 5 load -- sh -c 'echo $TICKETING_TOKEN'; sleep 0.5; done"

# Prints its token, and holds the lock until SIGTERM. `lock` exits with 0 only if it could still release that token.
LEASE_SECONDS = 20
HOLD = (f"exec ticketing lock --wait 30 --lease {LEASE_SECONDS} renewed -- "
        "sh -c 'trap \"exit 0\" TERM; echo $TICKETING_TOKEN; while :; do sleep 1; done'")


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
    """The client still runs, each of its grants had a greater token, and another one follows."""
    before = len(tokens_of("client"))
    until("the client gets another lock", lambda: len(tokens_of("client")) > before)
    tokens = tokens_of("client")
    assert tokens == sorted(set(tokens)), tokens


def check_holder() -> None:
    """The holder's command still runs, under the token that the cluster knows."""
    again = ticketing("client", "lock", "--wait=0", "renewed", "--", "sleep", "0")
    assert again.returncode == HELD_EXIT_CODE, again
    inspected = ticketing("ticketing-1", "inspect", "--json", "renewed", *ADMIN)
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


def a_lease_outlasts(*faults: Callable[[], None]) -> None:
    """No one can renew during an outage, so a lock with a long lease is held through each."""
    run("kubectl", "delete", "pod", "client")
    start_client("client", PERSISTENT_LOAD)
    for fault in faults:
        began = time.monotonic()
        check_load()
        granted = ticketing("client", "acquire", "--lease=250", "--output=token", "held")
        assert granted.returncode == 0, granted
        fault()
        check_load()
        again = ticketing("client", "lock", "--wait=0", "held", "--", "sleep", "0")
        assert again.returncode == HELD_EXIT_CODE, again
        released = ticketing("client", "release", "held", granted.stdout.strip())
        assert released.returncode == 0, released
        print(f"{fault.__name__}: {time.monotonic() - began:.0f} s")


def check_liveness() -> None:
    """No server has answered a liveness probe with an error, whatever happened to the others."""
    events = run("kubectl", "events")
    assert "Liveness probe failed: HTTP probe failed" not in events, events


def deleted_leader() -> None:
    delete_pods(f"ticketing-{leader()}")
    await_ready(3)


def lost_volume() -> None:
    """The leader crashes and loses its volume. Its successor is a voter when it is ready."""
    pod = leader()
    freeze(pod)
    lose_volume(pod, "--grace-period=1")
    control_plane.add_volume()
    give_vote(pod)
    kinds = {member["node_id"]: member["kind"] for member in status(leader())["members"]}
    assert kinds[status(pod)["node_id"]] == "voter", kinds
    await_ready(3)


def install_base() -> None:
    run("kubectl", "apply", "--kustomize", shared_overlay())


def operate(install: Callable[[], None], changes: list[Callable[[], None]]) -> None:
    page.create_namespace()
    for _ in range(3):
        control_plane.add_volume()
    install()
    page.follow("admin status")
    await_ready(3)
    start_client("client", LOAD)
    check_load()
    one_lock_survives(changes)


def check() -> None:
    scheduling.check()
    # These many updates do not wait for caches, so they get a short one.
    name_server.start(cache_seconds=1)
    operate(updates.repair_a_chart_that_never_started,
            [updates.rolling_updates_are_refused, updates.helm_alone, updates.scale_to_five, updates.shrink_as_the_script_advises,
             updates.scale_to_five, updates.shrink_without_the_right_to_exec])
    run("kubectl", "delete", "namespace", page.NAMESPACE)
    operate(install_base, [deleted_leader, lost_volume, updates.mistyped_command, updates.mistyped_image,
                           updates.refused_by_a_limit_range, updates.broken_first_pod, updates.used_up_budget,
                           updates.while_a_pod_is_down])
    name_server.start()
    a_lease_outlasts(outages.lost_quorum, outages.swapped_addresses)
    check_liveness()
