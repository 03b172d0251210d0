apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
data:
  weir.toml: |
    {{- include "weir.config" . | trim | nindent 4 }}
