{{- $name := include "makoredis.name" . -}}
{{- if eq .Values.serviceName $name }}
{{- fail "serviceName must differ from the StatefulSet's name, which the nodes' own Service has" }}
{{- end -}}
# For clients: any node takes any command, so it does not matter whom they get.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "makoredis.service" . }}
  {{- include "makoredis.labels" . }}
  {{- $service := .Values.service | default dict }}
  {{- include "makoredis.fields" (list (pick $service "annotations") 2) }}
spec:
  {{- include "makoredis.fields" (list (omit $service "annotations") 2) }}
  selector: {{ include "makoredis.selector" . }}
  ports:
    - {name: redis, port: 6379, targetPort: 6380}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: 26379}
    {{- end }}
---
# The nodes' names. They have to be known before a node is ready: it is ready when it has found the others.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "makoredis.selector" . }}
  ports:
    - {name: redis, port: 6380}
    - {name: peers, port: 16380}
    - {name: http, port: 9380}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: 26379}
    {{- end }}
