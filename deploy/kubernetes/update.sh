#!/bin/sh
# Runs a command that changes the StatefulSet, and then replaces each pod only while all others are ready.
#
# usage: update.sh NAMESPACE COMMAND...
#        update.sh ticketing kubectl apply --kustomize deploy/kubernetes/overlays/mine
#
# Kubernetes itself replaces the next pod even when another one is down, and ignores the disruption budget. So this
# holds the update back with a partition, and lowers that pod by pod. After an interruption, run it again.
set -eu
if [ $# -lt 2 ]; then
    echo "usage: $0 NAMESPACE COMMAND..." >&2
    exit 64
fi
namespace=$1
shift

# The longest wait for one step. An empty node waits five minutes for its vote.
seconds_max=600

get() {
    kubectl --namespace "$namespace" get "$1" --ignore-not-found --output "jsonpath=$2"
}

hold_below() {
    kubectl --namespace "$namespace" patch statefulset/ticketing --type merge \
        --patch "{\"spec\":{\"updateStrategy\":{\"rollingUpdate\":{\"partition\":$1}}}}" >/dev/null
}

# A pod that is being deleted has a deletion time, and is not ready here.
is_ready() {
    [ "$(get "pod/ticketing-$1" '{.metadata.deletionTimestamp}{.status.conditions[?(@.type=="Ready")].status}')" = True ]
}

others_are_ready() {
    for other in $(seq 0 $((replicas - 1))); do
        [ "$other" = "$1" ] || is_ready "$other" || return 1
    done
}

is_observed() {
    [ "$(get statefulset/ticketing '{.status.observedGeneration}')" = "$(get statefulset/ticketing '{.metadata.generation}')" ]
}

is_updated() {
    [ "$(get "pod/ticketing-$1" '{.metadata.labels.controller-revision-hash}')" = "$revision" ] && is_ready "$1"
}

# await WHAT CONDITION...
await() {
    what=$1
    shift
    deadline=$(($(date +%s) + seconds_max))
    "$@" || echo "waiting until $what"
    until "$@"; do
        if [ "$(date +%s)" -ge "$deadline" ]; then
            echo "$0: gave up waiting until $what. The update stays held back: fix that and run this again" >&2
            exit 1
        fi
        sleep 1
    done
}

replicas=$(get statefulset/ticketing '{.spec.replicas}')
if [ -z "$replicas" ]; then
    echo "$0: there is no statefulset/ticketing in the namespace $namespace" >&2
    exit 1
fi
hold_below "$replicas"
"$@"
await "Kubernetes has seen the change" is_observed
replicas=$(get statefulset/ticketing '{.spec.replicas}')
revision=$(get statefulset/ticketing '{.status.updateRevision}')
for pod in $(seq $((replicas - 1)) -1 0); do
    await "all pods but ticketing-$pod are ready" others_are_ready "$pod"
    hold_below "$pod"
    await "ticketing-$pod is updated and ready" is_updated "$pod"
done
echo "all pods are updated"
