{{/*
Two nodes can be the majority of a shard, so no upgrade or rollback may take more than one away.

A rollback runs no template, and so cannot look at the cluster. Instead, a release has an immutable ConfigMap for each
size that is too small, and a rollback first writes the ConfigMap of its own size. The API server refuses that write.
*/}}
{{- $name := include "makoredis.name" . }}
{{- $replicas := int .Values.replicas }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- if lt $replicas (sub $running 1) }}
{{- fail (printf "this would scale from %d pods to %d; set replicas to %d first, and wait for `makoctl health`" $running $replicas (sub $running 1)) }}
{{- end }}
{{- range untilStep 3 (sub $replicas 1 | int) 1 }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-has-too-many-pods-to-roll-back-to-{{ . }}
immutable: true
data: {rollback: refused}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-has-too-many-pods-to-roll-back-to-{{ $replicas }}
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: hook-succeeded
data: {rollback: allowed}
