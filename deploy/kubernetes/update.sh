#!/bin/sh
# Runs a command that changes the StatefulSet, and then replaces each pod only while all others are ready.
#
# usage: update.sh NAMESPACE COMMAND...
#        update.sh ticketing kubectl apply --kustomize deploy/kubernetes/overlays/mine
#        update.sh ticketing kubectl --namespace ticketing rollout restart statefulset/ticketing
#        update.sh ticketing true        finishes an update that was interrupted, or applied without this script
#
# Exit code: 0 when all pods are updated and ready, that of the command if it fails, 64 for wrong usage, and otherwise 1.
#
# Kubernetes' rolling update replaces the next pod even when another one is down, and ignores the disruption budget. So
# the strategy is OnDelete, and this evicts the pods. The budget then also keeps an update and a drain from each taking one.
#
# The budget counts pods, but the quorum counts voters. So this stops if scaling down has left a voter without a pod.
# It also waits out the StatefulSet's minReadySeconds after each pod, for clients that have cached the pod's old address.
set -eu
if [ $# -lt 2 ]; then
    echo "usage: $0 NAMESPACE COMMAND..." >&2
    exit 64
fi
namespace=$1
shift

# The longest wait for one step, on top of minReadySeconds. An empty node waits five minutes for its vote.
seconds_max=600
# A pod that is unready for this long is broken, and not just waiting for an election.
broken_seconds=15
# A pod that does not exist in this many polls in a row was probably refused.
uncreated_polls_max=5

program=/usr/local/bin/ticketing
admin_flags="--admin 127.0.0.1:7225 --admin-token-file /etc/ticketing/secrets/admin-token"

fail() {
    echo "$0: $1" >&2
    exit 1
}

get() {
    kubectl --namespace "$namespace" get statefulset/ticketing --ignore-not-found --output "jsonpath=$1"
}

# get_pods FIELDS: prints a line for each pod of a StatefulSet.
get_pods() {
    kubectl --namespace "$namespace" get pods --selector statefulset.kubernetes.io/pod-name \
        --output "jsonpath={range .items[*]}$1{\"\\n\"}{end}"
}

# require_on_delete ADVICE
require_on_delete() {
    strategy=$(get '{.spec.updateStrategy.type}')
    [ -n "$strategy" ] || fail "there is no statefulset/ticketing in the namespace $namespace"
    [ "$strategy" = OnDelete ] || fail "with the strategy $strategy, Kubernetes replaces a pod even while another is down. $1"
}

# Sets `pods` to a line for each replica, the last one first: NAME updated|outdated|absent ready|unready UID SINCE.
# A terminating pod is absent, but still has a line in `found`.
# Fails until Kubernetes has seen the newest change, which may be somebody else's.
read_pods() {
    fields='{.metadata.generation},{.status.observedGeneration},{.spec.replicas},{.status.updateRevision}'
    state=$(get "$fields,{.status.availableReplicas},{.spec.minReadySeconds}") || return 1
    IFS=, read -r generation observed replicas revision available min_ready_seconds <<END
$state
END
    [ -n "$generation" ] && [ "$generation" = "$observed" ] || return 1
    ready='.status.conditions[?(@.type=="Ready")]'
    fields="{.metadata.name},{.metadata.deletionTimestamp},{.metadata.labels.controller-revision-hash}"
    fields="$fields,{$ready.status},{.metadata.uid},{$ready.lastTransitionTime}"
    found=$(get_pods "$fields") || return 1
    pods=$(echo "$found" | awk -F , -v replicas="$replicas" -v revision="$revision" '
        $2 == "" { pod[$1] = ($3 == revision ? "updated" : "outdated") " " ($4 == "True" ? "ready" : "unready") " " $5 " " $6 }
        END {
            for (number = replicas - 1; number >= 0; number--) {
                name = "ticketing-" number
                print name, (name in pod ? pod[name] : "absent unready")
            }
        }')
}

# Prints the lines of `pods` that have these words.
pods_that_are() {
    echo "$pods" | grep " $1" || true
}

# await CONDITION: polls a function, which sets `awaited` to what it lacks.
await() {
    deadline=$(($(date +%s) + seconds_max))
    awaited="Kubernetes has seen the change"
    reported=$awaited
    until "$1"; do
        [ "$awaited" = "$reported" ] || echo "waiting until $awaited"
        reported=$awaited
        if [ "$(date +%s)" -ge $((deadline + ${min_ready_seconds:-0})) ]; then
            kubectl --namespace "$namespace" get pods --selector app.kubernetes.io/name=ticketing >&2 || true
            fail "gave up waiting until $awaited. The update is unfinished: fix that and run this again"
        fi
        sleep 1
    done
}

# Reads addresses, one on each line, and prints those of pods that the StatefulSet no longer has.
beyond_replicas() {
    awk -F '[-.]' -v replicas="$replicas" '/^ticketing-[0-9]+\.ticketing-peers\./ && $2 >= replicas' | sort -u
}

# Exits if a voter has no pod. With five voters and three pods, every eviction would cost the quorum.
check_voters() {
    asked=$({ pods_that_are ready && echo ticketing-0; } | sed -n '1s/ .*//; 1p')
    # shellcheck disable=SC2086 # The flags are separate words.
    if members=$(kubectl --namespace "$namespace" exec "$asked" --container ticketing -- $program members $admin_flags 2>&1); then
        stranded=$(echo "$members" | tr -d '*' | awk '$3 == "voter" { print $1 }' | beyond_replicas)
        problem="these voters have no pod"
    else
        # An update must work without a quorum, and without the right to exec. So assume that the peers with which the pods
        # were started are voters, and likewise the pods that were ready. A removed member is never ready.
        peers=$(get_pods '{.spec.containers[*].env[?(@.name=="CLUSTER_PEERS")].value}') || return 1
        stranded=$(printf '%s\n' "$readiness_before" "$peers" | tr , '\n' | awk -F '[ .]' -v namespace="$namespace" '
            !seen[$1]++ && $2 != "False" { print $1 ".ticketing-peers." namespace ".svc:5225" }' | beyond_replicas)
        problem="cannot list the members: $members
Unless they were removed, which only that list can show, these voters have no pod"
    fi
    [ -z "$stranded" ] || fail "$problem:
$(echo "$stranded" | sed 's/^/    /')
Stopping another pod could cost the quorum, so the update is unfinished. Restore the number of replicas.
Or, if the remaining pods are ready, finish shrinking with these commands:
$(for address in $stranded; do
        echo "    kubectl --namespace $namespace exec $asked -- $program members remove $address --yes $admin_flags &&"
        echo "    kubectl --namespace $namespace delete pvc data-${address%%.*} &&"
    done)
    sh $0 $namespace true"
}

# The change may be the repair for these pods, and the budget refuses to evict them if several are unready, or if there is
# only one replica. This runs once, at the start: an outage in the middle must not spread a bad change to all pods.
delete_broken_pods() {
    suspects=$(pods_that_are "outdated unready")
    [ -n "$suspects" ] || return 0
    echo "waiting $broken_seconds s for unready pods to recover"
    sleep "$broken_seconds"
    await read_pods
    # A line changes whenever the pod's readiness does.
    for pod in $(pods_that_are "outdated unready" | grep -Fx "$suspects" | cut -d ' ' -f 1); do
        echo "replacing $pod, which is not ready"
        kubectl --namespace "$namespace" delete pod "$pod" --wait=false --ignore-not-found >/dev/null
        replaced=true
    done
}

# evict NAME UID
evict() {
    refusal=$(kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - 2>&1 <<END
{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "$1"}, "deleteOptions": {"preconditions": {"uid": "$2"}}}
END
    ) && return
    case $refusal in *Forbidden*) fail "cannot evict $1: $refusal" ;; esac
    awaited="$1 can be evicted: $refusal"
    return 1
}

# Succeeds if all pods have been ready for minReadySeconds, and waits that long if need be.
pods_have_settled() {
    [ "${min_ready_seconds:-0}" -gt 0 ] && [ "${available:-0}" -lt "$replicas" ] || return 0
    # Polling `available` could take twice as long, because Kubernetes rechecks it only once in that time.
    echo "waiting $min_ready_seconds s for clients to learn the pods' addresses"
    earlier=$pods
    sleep "$min_ready_seconds"
    read_pods && [ "$pods" = "$earlier" ]
}

# Reports once why a pod does not exist. Kubernetes normally creates it at once, and records a refusal only as an event.
explain_uncreated_pod() {
    uncreated=$(pods_that_are absent | cut -d ' ' -f 1 | grep -Fxv "$(echo "$found" | cut -d , -f 1)" | tail -n 1)
    if [ -z "$uncreated" ]; then
        uncreated_polls=0
        return
    fi
    uncreated_polls=$((uncreated_polls + 1))
    [ "$uncreated_polls" = "$uncreated_polls_max" ] || return 0
    echo "Kubernetes has not created $uncreated. Look for a ResourceQuota, an admission policy, or a LimitRange" \
        "whose default CPU limit is below the pod's request"
    # The right to list events is optional.
    kubectl --namespace "$namespace" get events --sort-by .lastTimestamp \
        --field-selector involvedObject.kind=StatefulSet,involvedObject.name=ticketing,reason=FailedCreate \
        --output 'jsonpath={range .items[*]}the last refusal, at {.lastTimestamp}: {.message}{"\n"}{end}' 2>/dev/null | tail -n 1
}

# Exits if the pods wait for a bootstrap. Only a person can tell a first start from lost volumes.
check_cluster_exists() {
    [ -z "$(pods_that_are ready)" ] || return 0
    # The right to exec is optional.
    cause=$(kubectl --namespace "$namespace" exec ticketing-0 --container ticketing -- $program health 2>/dev/null |
        sed -n 's/^not ready: granting: \(.*ticketing bootstrap\)/\1/p')
    [ -z "$cause" ] || fail "$cause. The command for a first start is:
    kubectl --namespace $namespace exec ticketing-0 -- ticketing bootstrap"
}

# Evicts an outdated pod if all others are ready, or sets `finished` if none is left.
advance() {
    read_pods || return 1
    explain_uncreated_pod
    # One that has become unready goes first, because no other can.
    read -r next _ readiness uid _ <<END
$(pods_that_are "outdated unready" && pods_that_are "outdated ready")
END
    missing=$(pods_that_are unready | cut -d ' ' -f 1 | grep -Fxv "${next:-none}" | paste -s -d ' ' -)
    if [ -n "$missing" ]; then
        check_cluster_exists
        awaited="these pods are ready: $missing"
        return 1
    elif [ "$readiness" != unready ] && ! pods_have_settled; then
        awaited="all pods stay ready for $min_ready_seconds s"
        return 1
    fi
    check_voters || return 1
    if [ -z "$next" ]; then
        finished=true
    else
        evict "$next" "$uid" || return 1
        echo "replacing $next"
        replaced=true
    fi
}

require_on_delete "Nothing was changed: set OnDelete without this script, and then run it again"
readiness_before=$(get_pods '{.metadata.name} {.status.conditions[?(@.type=="Ready")].status}')
"$@" || {
    code=$?
    echo "$0: the command failed, so no pod was replaced. Correct it and run this again" >&2
    exit "$code"
}
require_on_delete "The command has set it, so Kubernetes may be doing that now. Use OnDelete"

replaced=false
finished=false
uncreated_polls=0
await read_pods
await check_voters
delete_broken_pods
until $finished; do
    await advance
done
$replaced || echo "no pod needed replacing"
echo "all pods are updated"
