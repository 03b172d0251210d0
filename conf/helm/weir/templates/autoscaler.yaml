{{- if (.Values.autoscaling).enabled -}}
{{- $scaling := .Values.autoscaling -}}
{{- include "weir.checkSharedState" . -}}
{{- if gt (int $scaling.minReplicas) (int $scaling.maxReplicas) -}}
  {{- fail "autoscaling.minReplicas must not exceed autoscaling.maxReplicas" -}}
{{- end -}}
{{- $metrics := $scaling.metrics | default list -}}
{{- range $resource, $target := dict "cpu" $scaling.targetCPUUtilizationPercentage "memory" $scaling.targetMemoryUtilizationPercentage -}}
  {{- if $target -}}
    {{- /* Kubernetes uses the limit as the request if there is none. */ -}}
    {{- if not (or (get (($.Values.resources).requests | default dict) $resource) (get (($.Values.resources).limits | default dict) $resource)) -}}
      {{- fail (printf "autoscaling on %s needs resources.requests.%s" $resource $resource) -}}
    {{- end -}}
    {{- /* Only weir's container: a sidecar without a request would stop the autoscaler. */ -}}
    {{- $source := dict "name" $resource "container" "weir" "target" (dict "type" "Utilization" "averageUtilization" $target) -}}
    {{- $metric := dict "type" "ContainerResource" "containerResource" $source -}}
    {{- if semverCompare "<1.27-0" $.Capabilities.KubeVersion.Version -}}
      {{- $metric = dict "type" "Resource" "resource" (omit $source "container") -}}
    {{- end -}}
    {{- $metrics = append $metrics $metric -}}
  {{- end -}}
{{- end -}}
{{- if not $metrics }}{{ fail "autoscaling needs a target utilisation or autoscaling.metrics" }}{{ end -}}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: {{ include "weir.name" . }} }
  {{- include "weir.copy" (list $scaling "minReplicas" "maxReplicas" "behavior") | trim | nindent 2 }}
  metrics:
    {{- toYaml $metrics | nindent 4 }}
{{- end }}
