{{- if not .Values.auth.existingSecret }}
{{- if include "makoredis.isMissing" (dict "root" . "secret" .Release.Name "key" "masterauth") -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}
  {{ include "makoredis.generatedOnce" . }}
stringData:
  # The clients' password. `makoctl` in a pod logs in with it.
  password: {{ randBytes 32 | sha256sum | quote }}
  # The secret that nodes prove to each other.
  masterauth: {{ randBytes 32 | sha256sum | quote }}
{{- end }}
{{- end }}
{{- if and .Values.tls.enabled (not .Values.tls.existingSecret) }}
{{- $name := include "makoredis.tlsSecret" . }}
{{- if include "makoredis.isMissing" (dict "root" . "secret" $name "key" "ca.crt") }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{ include "makoredis.generatedOnce" . }}
type: kubernetes.io/tls
data:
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
