{{- define "makoredis.service" -}}
{{ .Values.serviceName | default (printf "%s-clients" .Release.Name) }}
{{- end }}

{{- define "makoredis.authSecret" -}}
{{ .Values.auth.existingSecret | default .Release.Name }}
{{- end }}

{{- define "makoredis.tlsSecret" -}}
{{ .Values.tls.existingSecret | default (printf "%s-tls" .Release.Name) }}
{{- end }}

{{- define "makoredis.archiveSecret" -}}
{{ .Values.archive.existingSecret | default (printf "%s-archive" .Release.Name) }}
{{- end }}

{{/*
A generated Secret is a hook, which is rendered only while the Secret is missing. So it belongs to no revision, and no
upgrade, rollback or uninstall changes it.
*/}}
{{- define "makoredis.generatedOnce" -}}
annotations: {helm.sh/hook: "pre-install,pre-upgrade"}
{{- end }}

{{/* Returns some text if a Secret is missing. Fails if another Secret has its name, as a missing key shows. */}}
{{- define "makoredis.isMissing" -}}
{{- $present := lookup "v1" "Secret" .root.Release.Namespace .secret -}}
{{- if not $present -}}
missing
{{- else if not (dig "data" .key "" $present) -}}
{{- fail (printf "the Secret %s exists, and has no key %s; give the release another name" .secret .key) -}}
{{- end -}}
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

{{/* Returns the fields that the pods of the nodes and of the archiver take from the values as they are. */}}
{{- define "makoredis.placement" -}}
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- if $value }}{{ dict $key $value | toYaml | nindent 6 }}{{ end }}
{{- end }}
{{- end }}
