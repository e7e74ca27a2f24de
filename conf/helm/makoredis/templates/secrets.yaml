apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  # The volumes outlast the release, and so do their secrets.
  annotations: {helm.sh/resource-policy: keep}
stringData:
  {{- if not .Values.auth.existingSecret }}
  # The clients' password. `makoctl` in a pod logs in with it.
  password: {{ include "makoredis.generatedOnce" (dict "root" . "secret" .Release.Name "key" "password") }}
  # The secret that nodes prove to each other.
  masterauth: {{ include "makoredis.generatedOnce" (dict "root" . "secret" .Release.Name "key" "masterauth") }}
  {{- end }}
  makoredis.yml: |
    cluster: {{ .Release.Name }}
    # One shard is the fastest on three pods. With more pods, add shards: `makoctl add-shard`, then `makoctl rebalance`.
    # A cluster that exists keeps the shards that it has.
    shards: {{ .Values.shards }}
    replication_factor: 3
    parameters:
      requirepass: {file: /conf/password}
      masterauth: {file: /conf/masterauth}
      # The container needs 1.3 x maxmemory + maxmemory-clients + 0.5 GB.
      {{- include "makoredis.parameters" . | trim | nindent 6 }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "makoredis.tlsSecret" . }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  annotations: {helm.sh/resource-policy: keep}
type: kubernetes.io/tls
data:
  {{- with (lookup "v1" "Secret" .Release.Namespace $name).data }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $hosts := list "localhost" }}
  {{- range list (printf "*.%s" .Release.Name) .Release.Name (include "makoredis.service" .) }}
  {{- $full := printf "%s.%s" . $.Release.Namespace }}
  {{- $hosts = concat $hosts (list . $full (printf "%s.svc" $full) (printf "%s.svc.cluster.local" $full)) }}
  {{- end }}
  {{- $authority := genCA (printf "%s authority" .Release.Name) 3650 }}
  {{- $certificate := genSignedCert .Release.Name (list "127.0.0.1") $hosts 3650 $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
  {{- end }}
{{- end }}
