{{- $name := include "makoredis.name" . -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-configuration
  {{- include "makoredis.labels" . }}
stringData:
  makoredis.yml: |
    cluster: {{ $name }}
    # One shard is the fastest on three pods. With more pods, add shards: `makoctl add-shard`, then `makoctl rebalance`.
    # A cluster that exists keeps the shards that it has.
    shards: {{ .Values.shards }}
    replication_factor: 3
    parameters:
      requirepass: {file: /conf/password}
      masterauth: {file: /conf/masterauth}
      # The container needs 1.3 x maxmemory + maxmemory-clients + 0.5 GB.
      {{- include "makoredis.parameters" . | trim | nindent 6 }}
