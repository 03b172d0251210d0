apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-admin
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  # Counters, traces and logs belong to one replica, so a console should stay with it.
  sessionAffinity: ClientIP
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - name: admin
      port: {{ include "weir.adminPort" . }}
      targetPort: admin
