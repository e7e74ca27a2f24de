{{- $name := include "makoredis.name" . -}}
{{- if .Values.disruptionBudget.enabled -}}
# Maintenance takes one machine at a time: two of a shard's three replicas are a majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
spec:
  maxUnavailable: 1
  # Otherwise no pod could be evicted while two are not ready, and a repaired template would never arrive.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{ include "makoredis.selector" . }}
{{- end }}
