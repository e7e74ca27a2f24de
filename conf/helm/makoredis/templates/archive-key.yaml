{{- if and .Values.archive.place (not .Values.archive.existingSecret) }}
{{- $name := include "makoredis.archiveSecret" . }}
{{- $state := include "makoredis.stateOf" (dict "root" . "secret" $name "key" "key") }}
{{- if eq $state "unknown" }}
{{ include "makoredis.notGenerated" (dict "secret" $name "keys" "`key`" "value" "archive") }}
{{- else if eq $state "missing" }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
  {{ include "makoredis.generatedOnce" . }}
stringData:
  # Keep a copy of the key outside this cluster: a restore needs it.
  key: {{ randBytes 32 | sha256sum | quote }}
{{- end }}
{{- end }}
