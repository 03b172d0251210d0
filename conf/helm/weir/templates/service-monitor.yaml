{{- if (.Values.serviceMonitor).enabled -}}
{{- $monitor := .Values.serviceMonitor -}}
{{- $name := include "weir.name" . -}}
{{- $tls := $monitor.tlsConfig | default dict -}}
{{- $auth := .Values.config.auth | default dict -}}
{{- $readers := concat (get $auth "metrics-roles" | default list) (get $auth "superuser-roles" | default list) -}}
{{- $hasCredentials := or ($monitor.token).secretName (and .Values.tls.secretName $tls.cert) (has (get $auth "anonymous-role") $readers) -}}
{{- if and (include "weir.authenticates" .) (not $hasCredentials) -}}
  {{- fail "with authentication, Prometheus needs a role in config.auth.metrics-roles; set serviceMonitor.token.secretName, or a client certificate in serviceMonitor.tlsConfig" -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . $monitor) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
      app.kubernetes.io/component: admin
  endpoints:
    - port: admin
      path: /metrics
      scheme: {{ include "weir.adminScheme" . }}
      # Keeps Pulsar's namespace label.
      honorLabels: true
      {{- with include "weir.copy" (list $monitor "interval" "scrapeTimeout" "metricRelabelings") }}
      {{- trim . | nindent 6 }}
      {{- end }}
      {{- with ($monitor.token).secretName }}
      authorization:
        type: Bearer
        credentials: { name: {{ quote . }}, key: {{ $monitor.token.key | default "token" | quote }} }
      {{- end }}
      {{- if .Values.tls.secretName }}
      # Prometheus connects to each pod's address, which the certificate lacks.
      tlsConfig:
        {{- merge (dict) $tls (dict "serverName" (printf "%s-admin.%s.svc" $name .Release.Namespace)) | toYaml | nindent 8 }}
      {{- end }}
      # The alert WeirDown needs "weir" in the job's name.
      relabelings:
        - { action: replace, targetLabel: job, replacement: {{ ternary $name (print "weir-" $name) (contains "weir" $name) | quote }} }
        {{- with $monitor.relabelings }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
