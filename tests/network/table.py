"""The cases that every client must handle in the same way. Where one cannot, its row says why."""

from functools import partial as row

from cluster import ALIASES, BALANCED, NAMES
from drivers import ADMIN_COMMANDS, COLUMNS, LOCKERS
from failovers import queued_waiters, silent_leader
from network import (
    CLIENT_PORT,
    DEAD,
    DEAD_V6,
    FROZEN,
    HTTP_PORT,
    NODE,
    NODE_V6,
    OTHER_NODE,
    REFUSING,
    SLOW,
    run,
)
from node import AUTHORITY
from outdated import (
    answers_after_a_pause,
    handover,
    is_kept,
    leads_again,
    outdated,
    returning_leader,
    sends_a_byte,
    stays_silent,
    waking_leader,
)
from scenarios import (
    abandoned_acquire,
    connect,
    late_release,
    moving_node,
    mute_port,
    no_hint,
    outage,
    retried_acquire,
)
from successors import keep_alive, quiet_watch, reset_successor


def by(*columns):
    return dict.fromkeys(columns, "(?i)certifica|TLS handshake")


def node_trusts_intermediates():
    version = tuple(map(int, run("node", "--version").lstrip("v").split(".")[:2]))
    return version >= (22, 9) or (20, 18) <= version < (21, 0)


# The slowest rows come first.
TABLE = {
    # Closing.
    "retried-acquire": retried_acquire,
    "retried-acquire-without-tls": row(retried_acquire, tls=False),
    "cancelled-acquire": row(abandoned_acquire, steps=["cancel"]),
    "cancelled-acquire-and-exit": row(abandoned_acquire, steps=["cancel", "close"]),
    # The other libraries ask for the reset only when they close. Node.js has no way to do it in advance.
    "killed-during-acquire": row(abandoned_acquire, steps=["kill"], columns=["rust", "lock", "once"]),
    # `once` does not exit, but keeps trying to record its run.
    "late-release": row(late_release, columns=[name for name in LOCKERS if name != "once"]),
    # Resolving.
    "moving-node": row(moving_node, java_security="networkaddress.cache.ttl=1\nnetworkaddress.cache.negative.ttl=1"),
    # The JVM's cache belongs to the application, so Java can only name the setting.
    "moving-node-with-jvm-cache": row(
        moving_node, java_security="networkaddress.cache.ttl=-1", java_warning="was lost.*-Dsun.net.inetaddr.ttl=1"
    ),
    "first-name-server-down": row(connect, first_name_server_down=True),
    "search-domain": row(connect, host="lock", certified="DNS:lock"),
    # Dialling.
    "ipv6-dropped": row(connect, addresses=[DEAD_V6, NODE]),
    "ipv4-dropped": row(connect, addresses=[NODE_V6, DEAD[0]], node=NODE_V6),
    "four-addresses-dropped": row(connect, addresses=[*DEAD, NODE]),
    "first-address-refuses": row(connect, addresses=[REFUSING, NODE]),
    "first-address-frozen": row(connect, addresses=[FROZEN, NODE]),
    "only-a-slow-address-works": row(connect, addresses=[SLOW, *DEAD], node=SLOW),
    # Checking a connection that may be dead.
    "keep-alive-with-aliases": row(keep_alive, lists_aliases=True),
    "keep-alive-not-with-announced-names": row(keep_alive, lists_aliases=False),
    "outdated-and-silent": row(outdated, then=stays_silent),
    # Explaining why no server was reached.
    "hint-at-tls-port": row(mute_port, port=CLIENT_PORT, trust="root", diagnosis="the server requires TLS"),
    "hint-at-http-port": row(mute_port, port=HTTP_PORT, trust=None, diagnosis="this is an HTTP port"),
    "hint-not-if-refused": row(no_hint, ip=REFUSING),
    "hint-not-if-unanswered": row(no_hint, ip=DEAD[0]),
    "hint-not-with-ca": row(no_hint, ip=FROZEN, trust="root.pem"),
    # Verifying.
    "ipv4-literal": row(connect, host=NODE, certified=f"IP:{NODE}"),
    "ipv6-literal": row(connect, host=NODE_V6, node=NODE_V6, certified=f"IP:{NODE_V6}"),
    "final-dot": row(connect, host="lock.test."),
    "wildcard-and-upper-case": row(connect, host="A.Lock.test", name="a.lock.test", certified="DNS:*.lock.test"),
    "ca-without-key-usage": row(connect, root=[AUTHORITY]),
    # Older versions of Node.js lack the option for partial chains.
    "intermediate-ca": row(connect, trust="intermediate", refused={} if node_trusts_intermediates() else by("typescript")),
    # The JDK refuses such a name before it looks at the certificate's.
    "underscore": row(connect, host="a_b.test", name="a_b.test", certified="DNS:a_b.test", refused={"java": "underscore"}),
    # rustls and Go never read the common name. To refuse it in the others would break programs that work.
    "common-name-only": row(connect, certified=None, refused=by("rust", "go", "lock", "once", *ADMIN_COMMANDS)),
    "other-ca": row(connect, trust="stranger", refused=by(*COLUMNS)),
    "other-intermediate-ca": row(connect, trust="sibling", refused=by(*COLUMNS)),
    # The address that the name resolves to must not stand in for the name.
    "other-host": row(connect, certified=f"DNS:other.test,IP:{NODE}", refused=by(*COLUMNS)),
    "other-host-with-final-dot": row(connect, host="lock.test.", certified="DNS:other.test", refused=by(*COLUMNS)),
    "other-address": row(connect, host=NODE, certified=f"DNS:localhost,IP:{OTHER_NODE}", refused=by(*COLUMNS)),
    "other-ipv6-address": row(connect, host=NODE_V6, node=NODE_V6, certified=f"IP:{DEAD_V6}", refused=by(*COLUMNS)),
}

# Twenty outages of 4 to 17 s, every other one with TLS. They run only if they are named.
OUTAGES = {
    f"outage-{seconds:.1f}s": row(outage, seconds=seconds, tls=index % 2 == 0)
    for index, seconds in enumerate(4 + 13 * step / 19 for step in range(20))
}

# Connections that must not be replaced, which takes a while to show. They run only if they are named.
KEPT = {
    "outdated-but-sending": row(outdated, then=sends_a_byte),
    "outdated-but-named-again": row(outdated, then=leads_again),
    "outdated-in-paused-client": row(outdated, then=answers_after_a_pause),
    "outdated-not-with-announced-names": row(outdated, then=is_kept, lists_aliases=False),
}

# Each has the machine to itself, because a busy one would change leaders.
CLUSTERS = {
    f"{name}-{'following' if follows else 'not-following'}": row(case, follows=follows)
    for name, case in {
        "silent-leader-announced-names": row(silent_leader, listed=NAMES),
        "silent-leader-unreachable-names": row(silent_leader, unreachable="all"),
        "silent-leader-stale-successor": row(silent_leader, unreachable="followers"),
        "silent-leader-and-name-server": row(silent_leader, loses_name_server=True),
        "former-leader-reboots": row(returning_leader, seconds=28),
        "former-leader-moves": row(returning_leader, seconds=55, moves=True),
        "former-leader-wakes": waking_leader,
        "former-leader-hands-over": handover,
        "waiters-with-aliases": row(queued_waiters, listed=ALIASES),
        "waiters-behind-balancer": row(queued_waiters, listed=[BALANCED]),
        "watch-with-announced-names": row(quiet_watch, listed=NAMES),
        "watch-with-aliases": row(quiet_watch, listed=ALIASES),
    }.items()
    for follows in (True, False)
} | {
    "reset-successor-after-transfer": row(reset_successor, is_planned=True),
    "reset-successor-of-silent-leader": row(reset_successor, is_planned=False),
}

ROWS = TABLE | OUTAGES | KEPT | CLUSTERS
DEFAULT_ROWS = [*TABLE, "silent-leader-stale-successor-following", "silent-leader-unreachable-names-not-following"]
DEFAULT_ROWS += ["reset-successor-after-transfer", "watch-with-aliases-not-following"]
