{{- $own := dict "labels" (dict "app.kubernetes.io/component" "admin") -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-admin
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . (merge $own (.Values.adminService | default dict))) | nindent 2 }}
spec:
  # Counters, traces and logs belong to one replica, so a console should stay with it.
  sessionAffinity: ClientIP
  # All replicas can be unready at once, and the admin API is then needed to find and repair the cause.
  publishNotReadyAddresses: true
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - name: admin
      port: {{ include "weir.adminPort" . }}
      targetPort: admin
      {{- if (.Values.ingress).enabled }}
      appProtocol: {{ include "weir.adminScheme" . }}
      {{- end }}
