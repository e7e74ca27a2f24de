{{- if .Values.prometheus.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  selector:
    matchLabels: {app: {{ .Release.Name }}}
  podMetricsEndpoints:
    - port: http
      # The rules need one job for each cluster, with "makoredis" in its name.
      relabelings:
        - {targetLabel: job, replacement: makoredis/{{ .Release.Namespace }}/{{ .Release.Name }}}
{{- end }}
{{- if .Values.prometheus.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name }}
  labels: {{ toJson .Values.prometheus.labels }}
spec:
  {{- .Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
