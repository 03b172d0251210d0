{{- if (.Values.ingress).enabled -}}
{{- $ingress := deepCopy .Values.ingress -}}
{{- $host := required "ingress.host is required" $ingress.host -}}
{{- if not $ingress.allowUnauthenticated -}}
  {{- if not (include "weir.authenticates" .) -}}
    {{- fail "the Ingress would expose an open admin API, because the admin token protects only part of it; turn on authentication, or set ingress.allowUnauthenticated if the controller authenticates every request" -}}
  {{- else if get (.Values.config.auth | default dict) "anonymous-role" -}}
    {{- fail "the Ingress would give everyone the rights of config.auth.anonymous-role; remove that, or set ingress.allowUnauthenticated if the controller authenticates every request" -}}
  {{- end -}}
{{- end -}}
{{- if .Values.tls.secretName -}}
  {{- /* ingress-nginx ignores the service's appProtocol. */ -}}
  {{- $_ := merge $ingress (dict "annotations" (dict "nginx.ingress.kubernetes.io/backend-protocol" "HTTPS")) -}}
{{- end -}}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . $ingress) | nindent 2 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with ($ingress.tls).secretName }}
  tls:
    - hosts: [{{ quote $host }}]
      secretName: {{ quote . }}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "weir.name" . }}-admin
                port: { name: admin }
{{- end }}
