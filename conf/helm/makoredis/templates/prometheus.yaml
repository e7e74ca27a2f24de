{{- $name := include "makoredis.name" . -}}
{{- if .Values.prometheus.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge dict .Values.prometheus.labels (.Values.commonLabels | default dict) | toJson }}
spec:
  selector:
    matchLabels: {{ include "makoredis.selector" . }}
  podMetricsEndpoints:
    - port: http
      # The rules need one job for each cluster, with "makoredis" in its name.
      relabelings:
        - {targetLabel: job, replacement: makoredis/{{ .Release.Namespace }}/{{ $name }}}
{{- end }}
{{- if .Values.prometheus.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{ merge dict .Values.prometheus.labels (.Values.commonLabels | default dict) | toJson }}
spec:
  {{- .Files.Get "files/alerts.yml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
