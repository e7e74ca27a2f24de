{{- $name := include "makoredis.name" . }}
{{- if gt (len $name) 52 }}
{{- fail (printf "Kubernetes creates no pods for a name as long as %s; set fullnameOverride to at most 52 characters" $name) }}
{{- end }}
{{- /* As a dependency, 0.10.0 had the release's name. Another name would delete that cluster, and found an empty one. */}}
{{- $old := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $isOld := and $old (eq (first $old.spec.template.spec.containers).name "makoredis") }}
{{- if and $isOld (ne $name .Release.Name) (or .Chart.IsRoot (not .Values.fullnameOverride)) }}
{{- fail (printf "the cluster %s exists; to keep its volumes and secrets, set fullnameOverride to %s (only a further dependency takes another one)" .Release.Name .Release.Name) }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "makoredis.labels" . }}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # All at once: pods that start together, at first or after an outage, wait for each other.
  podManagementPolicy: Parallel
  # With Parallel, a RollingUpdate does not wait for a pod that is already down, and may take a second one.
  updateStrategy: {type: OnDelete}
  minReadySeconds: 10
  selector:
    matchLabels: {{ include "makoredis.selector" . }}
  template:
    metadata:
      labels: {{ include "makoredis.podLabels" (list . (include "makoredis.selector" . | fromJson)) }}
      {{- include "makoredis.fields" (list (dict "annotations" .Values.podAnnotations) 6) }}
    spec:
      {{- include "makoredis.pod" . }}
      {{- include "makoredis.fields" (list (dict "initContainers" .Values.extraInitContainers "terminationGracePeriodSeconds" .Values.terminationGracePeriodSeconds) 6) }}
      {{- if or .Values.spread.machines .Values.affinity }}
      affinity:
        {{- include "makoredis.fields" (list (.Values.affinity | default dict) 8) }}
      {{- end }}
      {{- if .Values.spread.machines }}
        {{- if (.Values.affinity).podAntiAffinity }}{{ fail "affinity.podAntiAffinity needs spread.machines=false" }}{{ end }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "makoredis.selector" . }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          # DoNotSchedule is stricter, but starts no pod on machines without a zone label.
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels: {{ include "makoredis.selector" . }}
      containers:
        - name: makoredis
          {{- include "makoredis.container" . }}
          args:
            - --config=/conf/makoredis.yml
            - --dir=/data
            {{- if .Values.tls.enabled }}
            - --port=0
            - --tls-port
            - "6380"
            - --peer-port=16380
            {{- else }}
            - --port=6380
            {{- end }}
            {{- if .Values.sentinel.enabled }}
            - --sentinel{{ if .Values.tls.enabled }}-tls{{ end }}-port
            - "26379"
            {{- end }}
            {{- if .Values.archive.place }}
            - --archive-expected
            - "yes"
            {{- end }}
            - --http-port=9380
            - --bind=* -::*
            - --announce-host=$(POD_NAME).{{ $name }}.$(POD_NAMESPACE).svc
            - --zone=$(ZONE)
            - --join={{ $name }}-0.{{ $name }}:6380,{{ $name }}-1.{{ $name }}:6380,{{ $name }}-2.{{ $name }}:6380
            - --join={{ $name }}:6380
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The planner puts a shard's replicas into different zones. From 1.35 on, Kubernetes copies this label from
            # the machine to the pod (PodTopologyLabelsAdmission). Where it is empty, zones are not considered.
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
            - name: MAKOREDIS_PASSWORD
              valueFrom:
                secretKeyRef: {name: {{ include "makoredis.authSecret" . }}, key: password}
            {{- if .Values.tls.enabled }}
            - {name: MAKOREDIS_CACERT, value: /tls/ca.crt}
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          # A node serves on one thread, and compacts on another. It has no CPU limit, because throttling delays heartbeats.
          resources:
            requests: {cpu: {{ quote .Values.resources.cpu }}, memory: {{ .Values.resources.memory }}}
            limits: {memory: {{ .Values.resources.memory }}}
          ports:
            - {name: redis, containerPort: 6380}
            - {name: peers, containerPort: 16380}
            - {name: http, containerPort: 9380}
            {{- if .Values.sentinel.enabled }}
            - {name: sentinel, containerPort: 26379}
            {{- end }}
          readinessProbe:
            httpGet: {path: /ready, port: http}
            periodSeconds: 2
          # Reading a large data set takes its time; after that a node answers within seconds.
          startupProbe:
            httpGet: {path: /live, port: http}
            failureThreshold: 600
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /live, port: http}
            timeoutSeconds: 10
            failureThreshold: 6
          volumeMounts:
            - {name: conf, mountPath: /conf, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /tls, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        - name: conf
          projected:
            sources:
              - secret: {name: {{ $name }}-configuration}
              - secret:
                  name: {{ include "makoredis.authSecret" . }}
                  items: [{key: password, path: password}, {key: masterauth, path: masterauth}]
        {{- if .Values.tls.enabled }}
        - name: tls
          secret: {secretName: {{ include "makoredis.tlsSecret" . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
