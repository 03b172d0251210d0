{{/* Short enough for the suffix of the admin service. */}}
{{- define "weir.name" -}}
{{ ternary .Release.Name (print .Release.Name "-weir") (contains "weir" .Release.Name) | trunc 57 | trimSuffix "-" }}
{{- end }}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{- define "weir.labels" -}}
{{ include "weir.selector" . }}
app.kubernetes.io/version: {{ quote .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "weir.pulsarPort" }}{{ if .Values.tls.secretName }}6651{{ else }}6650{{ end }}{{ end }}
{{- define "weir.adminPort" }}{{ if .Values.tls.secretName }}8443{{ else }}8080{{ end }}{{ end }}
{{- define "weir.adminScheme" }}{{ if .Values.tls.secretName }}https{{ else }}http{{ end }}{{ end }}
