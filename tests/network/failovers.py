"""The kinds of row that need a cluster: libraries that know its nodes by other names than the announced ones."""

import json
import threading
import time

import drivers
from cluster import ALIASES, INDEXES, NAMES, Cluster
from network import DEAD, SPARE_NAME_SERVER
from servers import await_that

LEASE_S = 10
PAUSE_S = 0.05

# Seconds in which a client has dialled again after a refusal, and has followed the leader.
SETTLING_S = 1

# The libraries' LEADER_TIMEOUT. A call that outlasts the election by this much has waited for a timer.
LEADER_TIMEOUT_S = 3

# Long enough for a client's longest pause between dials.
FAULT_S = 4


def acquire(client, call, key, **options):
    client.send("acquire", call=call, key=f"{client.name}/{key}", **{"wait_s": 250, "lease_s": 250, **options})


def expect(client, call, outcome):
    reply = json.loads(client.next_line())
    assert (reply["call"], reply["outcome"]) == (call, outcome), f"{call} must be {outcome}, but there is {reply}"


def silent_leader(trial, follows, listed=ALIASES, unreachable=None, loses_name_server=False):
    """The leader's machine goes silent while each client renews a short lease, and takes other locks in a loop.

    `unreachable` is "all" or "followers": the nodes whose announced names lead nowhere.
    """
    cluster = Cluster(trial.network, listed, follows)
    first = cluster.leader()
    for index in INDEXES:
        if unreachable == "all" or (unreachable == "followers" and index != first):
            trial.network.publish(NAMES[index], [DEAD[index]])
    trial.network.prefer_name_server(SPARE_NAME_SERVER)
    # As the manual advises. With its cache, the JVM would not notice the name server.
    cluster.client_settings["JAVA_TOOL_OPTIONS"] = "-Dsun.net.inetaddr.ttl=1"
    trial.start(drivers.ADAPTERS, cluster)
    starting = threading.Lock()

    def hold(client):
        # One at a time, because the figure includes the start of the process.
        with starting:
            began = time.monotonic()
            client.open()
            acquire(client, "held", "held", lease_s=LEASE_S, renew=True)
            expect(client, "held", "granted")
            client.figures["first lock"] = time.monotonic() - began

    def work(client):
        outcomes, calls = [], 0

        def await_reply():
            began = time.monotonic()
            while (reply := json.loads(client.next_line()))["call"] == "held":
                outcomes.append(reply["outcome"])
            client.figures["longest call"] = max(client.figures.get("longest call", 0), time.monotonic() - began)
            return reply["outcome"]

        while fault.is_alive():
            calls += 1
            acquire(client, str(calls), calls, retry=True)
            assert await_reply() == "granted", "it got no lock"
            client.send("release", call=str(calls))
            await_reply()
            time.sleep(PAUSE_S)
        assert not outcomes, "it lost its lease"
        client.send("release", call="held")
        expect(client, "held", "released")
        assert client.figures["longest call"] < elections[0] + LEADER_TIMEOUT_S, "a call waited long after the election"

    def silence():
        time.sleep(SETTLING_S)
        leader = cluster.leader()
        began = time.monotonic()
        with cluster.silent(leader, *([SPARE_NAME_SERVER] if loses_name_server else [])):
            cluster.leader(among=set(INDEXES) - {leader})
            elections.append(time.monotonic() - began)
            # Only a renewal at the successor keeps a lock for this long.
            time.sleep(LEASE_S + 1)

    trial.each(hold)
    elections, fault = [], threading.Thread(target=silence)
    fault.start()
    trial.each(work)


def queued_waiters(trial, follows, listed):
    """Each follower restarts, is cut off, and greets with old news. Waiters without `retry` must keep their order."""
    cluster = Cluster(trial.network, listed, follows)
    trial.start(drivers.ADAPTERS, cluster)
    leader = cluster.leader()
    one, other = set(INDEXES) - {leader}
    waiters = 0

    def hold(client):
        client.open()
        acquire(client, "0", "queue")
        expect(client, "0", "granted")

    def enqueue(client):
        def is_queued():
            [lock] = json.loads(cluster.get(leader, f"/v1/locks?prefix={client.name}/"))["locks"]
            assert client.lines.empty(), "a waiter's call has ended"
            return lock["waiters"] == waiters

        acquire(client, str(waiters), "queue")
        await_that(f"{waiters} calls wait", is_queued, pause=0.2)

    def drain(client):
        for holder in range(waiters):
            client.send("release", call=str(holder))
            replies = [json.loads(client.next_line()) for _ in range(2)]
            outcomes = {int(reply["call"]): reply["outcome"] for reply in replies}
            assert outcomes == {holder: "released", holder + 1: "granted"}, f"the handover from {holder} gave {outcomes}"

    trial.each(hold)
    for follower, former_leader in (one, other), (other, one):
        for fault in cluster.stopped(follower), cluster.silent(follower), cluster.lagging(follower, former_leader):
            waiters += 1
            trial.each(enqueue)
            with fault:
                time.sleep(FAULT_S)
            cluster.await_ready()
    assert cluster.leader() == leader, "the leader has changed"
    trial.each(drain)
