{{- $service := .Values.service -}}
{{- if and (eq $service.type "ClusterIP") (or $service.nodePort $service.externalTrafficPolicy) -}}
  {{- fail "service.nodePort and service.externalTrafficPolicy need service.type NodePort or LoadBalancer" -}}
{{- end -}}
{{- if and (ne $service.type "LoadBalancer") (or $service.loadBalancerClass $service.loadBalancerSourceRanges) -}}
  {{- fail "service.loadBalancerClass and service.loadBalancerSourceRanges need service.type LoadBalancer" -}}
{{- end -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . .Values.service) | nindent 2 }}
spec:
  {{- include "weir.copy" (list $service "type" "clusterIP" "loadBalancerClass" "loadBalancerSourceRanges"
      "externalTrafficPolicy" "internalTrafficPolicy" "trafficDistribution") | trim | nindent 2 }}
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - name: pulsar
      port: {{ $service.port | default (include "weir.pulsarPort" .) }}
      targetPort: pulsar
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
