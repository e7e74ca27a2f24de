{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account.name | default (include "makoredis.name" .) }}
  {{- include "makoredis.labels" . }}
  {{- include "makoredis.fields" (list (pick $account "annotations") 2) }}
{{- end }}
