{{- $name := include "makoredis.name" . -}}
{{- if not .Values.auth.existingSecret }}
{{- $state := include "makoredis.stateOf" (dict "root" . "secret" $name "key" "masterauth") }}
{{- if eq $state "unknown" }}
{{ include "makoredis.notGenerated" (dict "secret" $name "keys" "`password` and `masterauth`" "value" "auth") }}
{{- else if eq $state "missing" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
  {{ include "makoredis.generatedOnce" . }}
stringData:
  # The clients' password. `makoctl` in a pod logs in with it.
  password: {{ randBytes 32 | sha256sum | quote }}
  # The secret that nodes prove to each other.
  masterauth: {{ randBytes 32 | sha256sum | quote }}
{{- end }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $secret := include "makoredis.tlsSecret" . }}
{{- $state := include "makoredis.stateOf" (dict "root" . "secret" $secret "key" "ca.crt") }}
{{- if eq $state "unknown" }}
{{ include "makoredis.notGenerated" (dict "secret" $secret "keys" "`tls.crt`, `tls.key` and `ca.crt`" "value" "tls") }}
{{- else if eq $state "missing" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  {{- include "makoredis.labels" . }}
  {{ include "makoredis.generatedOnce" . }}
type: kubernetes.io/tls
data:
  {{- $hosts := list "localhost" }}
  {{- range list (printf "*.%s" $name) $name (include "makoredis.service" .) }}
  {{- $full := printf "%s.%s" . $.Release.Namespace }}
  {{- $hosts = concat $hosts (list . $full (printf "%s.svc" $full) (printf "%s.svc.%s" $full ($.Values.clusterDomain | default "cluster.local"))) }}
  {{- end }}
  {{- $authority := genCA (printf "%s authority" $name) 3650 }}
  {{- $certificate := genSignedCert $name (list "127.0.0.1" "::1") $hosts 3650 $authority }}
  ca.crt: {{ b64enc $authority.Cert }}
  tls.crt: {{ b64enc $certificate.Cert }}
  tls.key: {{ b64enc $certificate.Key }}
{{- end }}
{{- end }}
