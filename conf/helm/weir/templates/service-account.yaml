{{- if (.Values.serviceAccount).create -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "weir.serviceAccount" . | quote }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . .Values.serviceAccount) | nindent 2 }}
{{- end }}
