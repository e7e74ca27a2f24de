{{- if .Values.archive.place }}
{{- $name := printf "%s-archive" (include "makoredis.name" .) }}
{{- $credentials := .Values.archive.existingSecret | default (printf "%s-s3" $name) }}
{{- if not .Values.archive.existingSecret -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $credentials }}
  {{- include "makoredis.labels" . }}
stringData:
  AWS_ACCESS_KEY_ID: {{ quote .Values.archive.accessKeyId }}
  AWS_SECRET_ACCESS_KEY: {{ quote .Values.archive.secretAccessKey }}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
spec:
  # A second archiver would be refused.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      labels: {{ include "makoredis.podLabels" (list . (dict "app" $name)) }}
      # The archiver reads its credentials when it starts, so each upgrade and rollback restarts it.
      annotations: {{ merge (dict "makoredis/revision" (toString .Release.Revision)) (.Values.podAnnotations | default dict) | toJson }}
    spec:
      {{- include "makoredis.pod" . }}
      containers:
        - name: archive
          {{- include "makoredis.container" . }}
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
                secretKeyRef: {name: {{ $credentials }}, key: {{ . }}, optional: true}
            {{- end }}
            - {name: AWS_DEFAULT_REGION, value: {{ quote .Values.archive.region }}}
            {{- with .Values.archive.endpoint }}
            - {name: AWS_ENDPOINT_URL, value: {{ quote . }}}
            {{- end }}
            - {name: XDG_STATE_HOME, value: /tmp}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: {{ .Values.archive.memory | default "1Gi" }}}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: secret, mountPath: /secret, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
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
