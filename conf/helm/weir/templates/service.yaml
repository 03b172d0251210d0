apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - name: pulsar
      port: {{ include "weir.pulsarPort" . }}
      targetPort: pulsar
