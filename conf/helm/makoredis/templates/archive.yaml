{{- if .Values.archive.place }}
{{- $name := printf "%s-archive" .Release.Name }}
{{- $credentials := .Values.archive.existingSecret | default (printf "%s-s3" $name) }}
{{- if not .Values.archive.existingSecret -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $credentials }}
stringData:
  AWS_ACCESS_KEY_ID: {{ quote .Values.archive.accessKeyId }}
  AWS_SECRET_ACCESS_KEY: {{ quote .Values.archive.secretAccessKey }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
spec:
  # A second archiver would be refused.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {app: {{ $name }}}
      # The archiver reads its credentials when it starts, so each upgrade and rollback restarts it.
      annotations: {makoredis/revision: {{ quote .Release.Revision }}}
    spec:
      {{- include "makoredis.placement" . }}
      enableServiceLinks: false
      securityContext: {runAsUser: 999, runAsGroup: 999, fsGroup: 999}
      containers:
        - name: archive
          image: {{ .Values.image }}
          command: [makoctl]
          args:
            - --host={{ include "makoredis.service" . }}
            - --port=6379
            {{- if .Values.tls.enabled }}
            - --tls
            - --cacert=/tls/ca.crt
            {{- end }}
            - archive
            - {{ printf "--keep=%s" .Values.archive.keep | quote }}
            - --key-file=/secret/key
            - {{ quote .Values.archive.place }}
          env:
            - name: MAKOREDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "makoredis.authSecret" . }}, key: password}
            {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef: {name: {{ $credentials }}, key: {{ . }}}
            {{- end }}
            - {name: AWS_DEFAULT_REGION, value: {{ quote .Values.archive.region }}}
            {{- with .Values.archive.endpoint }}
            - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
            {{- end }}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
      volumes:
        - name: secret
          secret:
            secretName: {{ include "makoredis.archiveSecret" . }}
            defaultMode: 0440
            items: [{key: key, path: key}]
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "makoredis.tlsSecret" . }}
            items: [{key: ca.crt, path: ca.crt}]
        {{- end }}
{{- end }}
