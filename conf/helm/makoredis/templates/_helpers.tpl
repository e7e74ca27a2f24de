{{/*
Returns the name of the StatefulSet, with which the other objects' names begin. A dependency adds its name or alias,
because its parent's objects have the release's name.
*/}}
{{- define "makoredis.name" -}}
{{- $own := printf "%s-%s" .Release.Name (.Chart.Name | lower | replace "_" "-") -}}
{{- .Values.fullnameOverride | default (ternary .Release.Name $own .Chart.IsRoot) -}}
{{- end }}

{{/* Returns the labels that select the nodes' pods. A StatefulSet that exists keeps its own, which cannot change. */}}
{{- define "makoredis.selector" -}}
{{- $name := include "makoredis.name" . -}}
{{- $present := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "selector" "matchLabels" dict -}}
{{- $new := dict "app.kubernetes.io/name" "makoredis" "app.kubernetes.io/instance" $name "app.kubernetes.io/component" "node" -}}
{{- .Values.selectorLabels | default $present | default $new | toJson -}}
{{- end }}

{{/* Returns the field `labels` of an object's metadata, if it has any. */}}
{{- define "makoredis.labels" -}}
{{- with .Values.commonLabels }}
  labels: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "makoredis.service" -}}
{{ .Values.serviceName | default (printf "%s-clients" (include "makoredis.name" .)) }}
{{- end }}

{{- define "makoredis.authSecret" -}}
{{ .Values.auth.existingSecret | default (include "makoredis.name" .) }}
{{- end }}

{{- define "makoredis.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" (include "makoredis.name" .)) }}
{{- end }}

{{- define "makoredis.archiveSecret" -}}
{{ .Values.archive.existingSecret | default (printf "%s-archive" (include "makoredis.name" .)) }}
{{- end }}

{{/*
A generated Secret is a hook, which is rendered only while the Secret is missing. So it belongs to no revision, and no
upgrade, rollback or uninstall changes it.
*/}}
{{- define "makoredis.generatedOnce" -}}
annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
{{- end }}

{{/*
Returns "missing" or "present" for a Secret, as the API server says. Fails if another Secret has its name, as a missing
key shows.

`helm template`, as Argo CD runs it, asks no server and finds no object, so the state is "unknown" there. A server's
list of Secrets tells the two apart, because even an empty list has fields.
*/}}
{{- define "makoredis.stateOf" -}}
{{- $present := lookup "v1" "Secret" .root.Release.Namespace .secret -}}
{{- if not $present -}}
{{- lookup "v1" "Secret" .root.Release.Namespace "" | empty | ternary "unknown" "missing" -}}
{{- else if dig "data" .key "" $present -}}
present
{{- else -}}
{{- fail (printf "the Secret %s exists, and has no key %s; give the release another name" .secret .key) -}}
{{- end -}}
{{- end }}

{{/* Returns a comment in place of a Secret that may be in use. */}}
{{- define "makoredis.notGenerated" -}}
# This rendering cannot see whether the Secret {{ .secret }} is in use, so it generates none. Create it once, with
# {{ .keys }}, or name your own in {{ .value }}.existingSecret. Pods wait for it.
{{- end }}

{{/* Returns the node's parameters as lines of YAML. */}}
{{- define "makoredis.parameters" -}}
{{- $memory := .Values.resources.memory -}}
{{- $megabytes := mulf (regexFind "^[0-9.]+" $memory) (ternary 1024 1 (hasSuffix "Gi" $memory)) | int -}}
{{- $clients := div $megabytes 16 -}}
{{- $data := div (mul (sub $megabytes (add 512 $clients)) 2) 3 -}}
{{- $all := dict "maxmemory" (printf "%dmb" $data) "maxmemory-clients" (printf "%dmb" $clients) -}}
{{- if .Values.tls.enabled -}}
{{- $all = merge $all (dict "tls-cert-file" "/tls/tls.crt" "tls-key-file" "/tls/tls.key" "tls-ca-cert-file" "/tls/ca.crt") -}}
{{- $all = merge $all (dict "tls-cluster" "yes" "tls-replication" "yes" "tls-auth-clients" "no") -}}
{{- end -}}
{{- with .Values.sentinel.masterName }}{{ $_ := set $all "sentinel-master-name" . }}{{ end -}}
{{- range $name, $value := .Values.parameters }}{{ $_ := set $all $name $value }}{{ end -}}
{{- range $name, $value := $all }}
{{ $name }}: {{ toJson $value }}
{{- end }}
{{- end }}

{{/* Returns those of a dictionary's fields that are not empty, as lines of YAML with an indentation. */}}
{{- define "makoredis.fields" -}}
{{- range $key, $value := first . }}
{{- if $value }}{{ dict $key $value | toYaml | nindent (last $) }}{{ end }}
{{- end }}
{{- end }}

{{/* Returns the fields that the pods of the nodes and of the archiver share. */}}
{{- define "makoredis.pod" -}}
{{- $fields := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- $account := .Values.serviceAccount | default dict }}
{{- $_ := set $fields "serviceAccountName" ($account.name | default (and $account.create (include "makoredis.name" .))) }}
{{- /* `--reuse-values` of 0.10.0 has none of the newer values. */}}
{{- $_ := set $fields "securityContext" (.Values.podSecurityContext | default (dict "runAsUser" 999 "runAsGroup" 999 "fsGroup" 999)) }}
{{- include "makoredis.fields" (list $fields 6) }}
      automountServiceAccountToken: false
      # Kubernetes would name variables after the services, such as MAKOREDIS_PORT.
      enableServiceLinks: false
{{- end }}

{{/* Returns the fields that their containers share. */}}
{{- define "makoredis.container" -}}
{{- $fields := merge (pick .Values "image" "imagePullPolicy" "securityContext") (dict "envFrom" .Values.extraEnvFrom) }}
{{- include "makoredis.fields" (list $fields 10) }}
{{- end }}

{{/* Returns a pod's labels. Those that select it go first. */}}
{{- define "makoredis.podLabels" -}}
{{- $values := (first .).Values }}
{{- merge dict (last .) ($values.podLabels | default dict) ($values.commonLabels | default dict) | toJson }}
{{- end }}
