#!/bin/sh
# Restarts the pods of kubernetes.yml that have an outdated template: kubernetes-update.sh [NAMESPACE]
#
# It evicts them, and the PodDisruptionBudget refuses an eviction while another pod is not ready. So it never takes a
# second node, and waits for as long as one stays down. It can be interrupted and run again.
set -eu

namespace=${1:-$(kubectl get statefulset makoredis -o 'jsonpath={.metadata.namespace}')}
field() { kubectl -n "$namespace" get statefulset makoredis -o "jsonpath={$1}"; }

kubectl -n "$namespace" get poddisruptionbudget makoredis > /dev/null
while true; do
    generation=$(field .metadata.generation)
    observed=$(field .status.observedGeneration)
    if [ "$observed" = "$generation" ]; then
        revision=$(field .status.updateRevision)
        outdated=$(kubectl -n "$namespace" get pods -l "app=makoredis,controller-revision-hash!=$revision" \
            -o 'jsonpath={.items[*].metadata.name}')
        [ -z "$outdated" ] && [ "$(field .status.readyReplicas)" = "$(field .spec.replicas)" ] && break
        for pod in $outdated; do
            printf '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"%s"}}' "$pod" |
                kubectl create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - > /dev/null &&
                echo "evicted $pod"
        done
    fi
    sleep 10
done
echo "all pods are up to date and ready"
