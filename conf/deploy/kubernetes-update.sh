#!/bin/sh
# Restarts the outdated pods of kubernetes.yml or of a Helm release: kubernetes-update.sh [-f MANIFEST | -r RELEASE] [NAMESPACE]
# RELEASE is the StatefulSet's name, which for a chart's dependency is longer than the release's.
#
# With -f it applies the manifest first, unless that would take more than one pod away, or leave fewer than three.
# A lower `replicas` takes effect last, when all pods are up to date and ready.
#
# A pod is outdated if its template has changed, or a Secret or ConfigMap that it uses. The script notes a checksum of
# those in the template, so its first run restarts all pods.
#
# It evicts the pods. The PodDisruptionBudget refuses to evict a ready pod while another is not ready, so the script never
# takes a second node, and waits for as long as one stays down. Pods that are not ready get the new template at once.
# It can be interrupted and run again. It ends with status 1 when kubectl fails.
set -eu

fail() {
    echo "$1" >&2
    exit 1
}

sha256=sha256sum
command -v sha256sum > /dev/null || sha256="shasum -a 256"
$sha256 < /dev/null > /dev/null || fail "this script needs sha256sum or shasum. Nothing was changed."

manifest= release=makoredis
case ${1:-} in
-f) manifest=${2:?-f needs a manifest} && shift 2 ;;
-r) release=${2:?-r needs the name of a release} && shift 2 ;;
esac
[ $# -le 1 ] || fail "usage: kubernetes-update.sh [-f MANIFEST | -r RELEASE] [NAMESPACE]"
namespace=${1:-$(kubectl get statefulset "$release" -o 'jsonpath={.metadata.namespace}')}

of_statefulset() {
    kubectl -n "$namespace" get statefulset "$release" -o "jsonpath=$1"
}

running=$(of_statefulset '{.spec.replicas}')
selector=$(of_statefulset '{.spec.selector.matchLabels}' | tr -d '{}"' | tr : =)
wanted=$running
if [ -n "$manifest" ]; then
    wanted=$(kubectl -n "$namespace" apply -f "$manifest" --dry-run=server \
        -o 'jsonpath={.items[?(@.kind=="StatefulSet")].spec.replicas}')
    [ "$wanted" -ge "$((running - 1))" ] && [ "$wanted" -ge 3 ] ||
        fail "$manifest would scale from $running pods to $wanted; set \`replicas: $running\` in it. Nothing was changed."
    if [ "$wanted" -lt "$running" ]; then
        objects=$(kubectl -n "$namespace" create -f "$manifest" --dry-run=client -o yaml)
        printf '%s\n' "$objects" | sed "s/^  replicas: $wanted\$/  replicas: $running/" | kubectl -n "$namespace" apply -f -
    else
        kubectl -n "$namespace" apply -f "$manifest"
    fi
fi

# The checksum is a SHA-256 hash that includes the objects' random uids, so it does not help to guess a password.
secrets=$(of_statefulset '{.spec.template..secretName} {.spec.template..secretKeyRef.name} {.spec.template..secretRef.name} {.spec.template..secret.name}')
maps=$(of_statefulset '{.spec.template..configMap.name} {.spec.template..configMapKeyRef.name} {.spec.template..configMapRef.name}')
contents=
for object in $(for name in $secrets; do echo "secret/$name"; done; for name in $maps; do echo "configmap/$name"; done); do
    contents=$contents$(kubectl -n "$namespace" get "$object" --ignore-not-found -o 'jsonpath={.metadata.uid}{.data}{.binaryData}')
done
checksum=$(printf %s "$contents" | $sha256)
checksum=${checksum%% *}
if [ "$(of_statefulset '{.spec.template.metadata.annotations.makoredis/configuration}')" != "$checksum" ]; then
    kubectl -n "$namespace" patch statefulset "$release" \
        -p "{\"spec\":{\"template\":{\"metadata\":{\"annotations\":{\"makoredis/configuration\":\"$checksum\"}}}}}"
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

# Returns when exactly the wanted pods exist, up to date and ready.
restart_outdated() {
    reported=
    while true; do
        state=$(of_statefulset '{.metadata.generation},{.status.observedGeneration},{.status.updateRevision},{.spec.replicas}')
        IFS=, read -r generation observed revision replicas <<END
$state
END
        if [ "$observed" = "$generation" ]; then
            pods=$(kubectl -n "$namespace" get pods -l "$selector" -o 'jsonpath={range .items[*]}{.metadata.name},{.metadata.uid},{.metadata.labels.controller-revision-hash},{.status.conditions[?(@.type=="Ready")].status},{.metadata.deletionTimestamp}{"\n"}{end}')
            # The budget does not count a pod that a lower `replicas` takes away.
            surplus=$(($(echo "$pods" | wc -w) > replicas))
            done=0 unready=
            for pod in $pods; do
                IFS=, read -r name uid own ready deleted <<END
$pod
END
                [ "$ready" = True ] && [ -z "$deleted" ] || unready="$unready $name"
                if [ -n "$deleted" ] || [ "$surplus" = 1 ]; then
                    continue
                elif [ "$own" != "$revision" ]; then
                    evict "$name" "$uid"
                elif [ "$ready" = True ]; then
                    done=$((done + 1))
                fi
            done
            [ "$done" = "$replicas" ] && return
            [ -z "$unready" ] || [ "$unready" = "$reported" ] || echo "waiting until these are ready:$unready"
            reported=$unready
        fi
        sleep 2
    done
}

kubectl -n "$namespace" get poddisruptionbudget "$release" > /dev/null
restart_outdated
if [ "$wanted" -lt "$running" ]; then
    kubectl -n "$namespace" apply -f "$manifest"
    restart_outdated
    echo "$release-$wanted is gone; change nothing else until \`makoctl health\` says that its replicas are rebuilt"
fi
echo "all pods are up to date and ready"
