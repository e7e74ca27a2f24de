{{- if eq .Values.serviceName .Release.Name }}
{{- fail "serviceName must differ from the release's name, which the nodes' own Service has" }}
{{- end -}}
# For clients: any node takes any command, so it does not matter whom they get.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "makoredis.service" . }}
spec:
  selector: {app: {{ .Release.Name }}}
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
  name: {{ .Release.Name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ .Release.Name }}}
  ports:
    - {name: redis, port: 6380}
    - {name: peers, port: 16380}
    - {name: http, port: 9380}
    {{- if .Values.sentinel.enabled }}
    - {name: sentinel, port: 26379}
    {{- end }}
