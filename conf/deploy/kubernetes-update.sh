#!/bin/sh
# Restarts the pods of kubernetes.yml that have an outdated template: kubernetes-update.sh [-f MANIFEST] [NAMESPACE]
#
# With -f it applies the manifest first, unless that would take more than one pod away, or leave fewer than three.
#
# It evicts the pods. The PodDisruptionBudget refuses to evict a ready pod while another is not ready, so the script never
# takes a second node, and waits for as long as one stays down. Pods that are not ready get the new template at once.
# It can be interrupted and run again. It ends with status 1 when kubectl fails.
set -eu

fail() {
    echo "$1" >&2
    exit 1
}

manifest=
if [ "${1:-}" = -f ]; then
    manifest=${2:?-f needs a manifest}
    shift 2
fi
[ $# -le 1 ] || fail "usage: kubernetes-update.sh [-f MANIFEST] [NAMESPACE]"
namespace=${1:-$(kubectl get statefulset makoredis -o 'jsonpath={.metadata.namespace}')}

if [ -n "$manifest" ]; then
    running=$(kubectl -n "$namespace" get statefulset makoredis -o 'jsonpath={.spec.replicas}')
    wanted=$(kubectl -n "$namespace" apply -f "$manifest" --dry-run=server \
        -o 'jsonpath={.items[?(@.kind=="StatefulSet")].spec.replicas}')
    [ "$wanted" -ge "$((running - 1))" ] && [ "$wanted" -ge 3 ] ||
        fail "$manifest would scale from $running pods to $wanted; set \`replicas: $running\` in it. Nothing was changed."
    kubectl -n "$namespace" apply -f "$manifest"
fi

evict() {
    body='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"%s"},"deleteOptions":{"preconditions":{"uid":"%s"}}}'
    # shellcheck disable=SC2059
    if answer=$(printf "$body" "$1" "$2" | kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - 2>&1); then
        echo "evicted $1"
    else
        case $answer in
        *"(TooManyRequests)"* | *"(NotFound)"* | *"(Conflict)"*) ;; # the budget refuses, or the pod has changed
        *) fail "$answer" ;;
        esac
    fi
}

kubectl -n "$namespace" get poddisruptionbudget makoredis > /dev/null
reported=
while true; do
    state=$(kubectl -n "$namespace" get statefulset makoredis \
        -o 'jsonpath={.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.spec.replicas}')
    IFS=, read -r generation observed revision replicas <<END
$state
END
    if [ "$observed" = "$generation" ]; then
        pods=$(kubectl -n "$namespace" get pods -l app=makoredis -o 'jsonpath={range .items[*]}{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash},{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}{"\n"}{end}')
        done=0 unready=
        for pod in $pods; do
            IFS=, read -r name uid own ready deleted <<END
$pod
END
            [ "$ready" = True ] && [ -z "$deleted" ] || unready="$unready $name"
            if [ -n "$deleted" ]; then
                continue
            elif [ "$own" != "$revision" ]; then
                evict "$name" "$uid"
            elif [ "$ready" = True ]; then
                done=$((done + 1))
            fi
        done
        [ "$done" = "$replicas" ] && break
        [ -z "$unready" ] || [ "$unready" = "$reported" ] || echo "waiting until these are ready:$unready"
        reported=$unready
    fi
    sleep 2
done
echo "all pods are up to date and ready"
