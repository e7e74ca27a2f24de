{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $name := include "makoredis.name" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
spec:
  podSelector:
    matchLabels: {{ include "makoredis.selector" . }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{ include "makoredis.selector" . }}
    - from:
        - podSelector:
            matchLabels: {app: {{ $name }}-archive}
        {{- with $policy.clients }}{{ toYaml . | nindent 8 }}{{ end }}
      ports: [{port: 6380}, {port: 26379}]
    {{- with $policy.monitoring }}
    - from: {{ toJson . }}
      ports: [{port: 9380}]
    {{- end }}
{{- end }}
