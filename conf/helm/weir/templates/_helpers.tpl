{{/*
`helm upgrade --reuse-values` supplies the defaults of the installed chart, so templates read later values as
`(.Values.section).key`, which tolerates a missing section.
*/}}

{{/* Not .Chart.Name, which an alias changes: that would rename the services of an existing release. */}}
{{- define "weir.app" }}{{ .Values.nameOverride | default "weir" }}{{ end }}

{{/* Short enough for the suffix of the admin service. */}}
{{- define "weir.name" -}}
{{- $app := include "weir.app" . -}}
{{ .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $app) (contains $app .Release.Name)) | trunc 57 | trimSuffix "-" }}
{{- end }}

{{- define "weir.selector" -}}
app.kubernetes.io/name: {{ include "weir.app" . | quote }}
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "weir.labels" -}}
{{- $labels := include "weir.selector" . | fromYaml -}}
{{- $_ := set $labels "app.kubernetes.io/version" .Chart.AppVersion -}}
{{- $_ := set $labels "app.kubernetes.io/managed-by" .Release.Service -}}
{{ merge $labels (.Values.commonLabels | default dict) | toYaml }}
{{- end }}

{{/* The labels and annotations of an object. Takes the root context and the values that have `labels` and `annotations`. */}}
{{- define "weir.metadata" -}}
{{- $own := last . | default dict -}}
labels:
  {{- merge (include "weir.labels" (first .) | fromYaml) ($own.labels | default dict) | toYaml | nindent 2 }}
{{- with $own.annotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The named values that are not empty, under the same names. Takes a map and the names. */}}
{{- define "weir.copy" }}
{{- $values := first . }}
{{- range rest . }}
{{- if get $values . }}{{ pick $values . | toYaml | nindent 0 }}{{ end }}
{{- end }}
{{- end }}

{{- define "weir.serviceAccount" -}}
{{ .Values.serviceAccountName | default (ternary (include "weir.name" .) "" ((.Values.serviceAccount).create | default false)) }}
{{- end }}

{{- define "weir.pulsarPort" }}{{ if .Values.tls.secretName }}6651{{ else }}6650{{ end }}{{ end }}
{{- define "weir.adminPort" }}{{ if .Values.tls.secretName }}8443{{ else }}8080{{ end }}{{ end }}
{{- define "weir.adminScheme" }}{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}{{ end }}
