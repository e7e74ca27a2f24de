{{- if and .Values.archive.place (not .Values.archive.existingSecret) }}
{{- $name := include "makoredis.archiveSecret" . }}
{{- if include "makoredis.isMissing" (dict "root" . "secret" $name "key" "key") -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  {{ include "makoredis.generatedOnce" . }}
stringData:
  # Keep a copy of the key outside this cluster: a restore needs it.
  key: {{ randBytes 32 | sha256sum | quote }}
{{- end }}
{{- end }}
