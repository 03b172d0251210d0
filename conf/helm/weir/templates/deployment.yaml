{{- include "weir.checkAliases" . -}}
{{- $scheme := include "weir.adminScheme" . | upper -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  {{- include "weir.metadata" (list . (dict "annotations" .Values.deploymentAnnotations)) | nindent 2 }}
spec:
  {{- if not (.Values.autoscaling).enabled }}
  replicas: {{ .Values.replicaCount }}
  {{- end }}
  {{- range list "minReadySeconds" "revisionHistoryLimit" }}
  {{- if not (kindIs "invalid" (index $.Values .)) }}{{ pick $.Values . | toYaml | nindent 2 }}{{ end }}
  {{- end }}
  strategy:
    {{- with .Values.strategy }}
    {{- toYaml . | nindent 4 }}
    {{- else }}
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
    {{- end }}
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- merge (include "weir.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/config: {{ include "weir.config" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "weir.pod" . | trim | nindent 6 }}
      {{- $spread := dict "topologyKey" "kubernetes.io/hostname" "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" }}
      {{- $ownPods := dict "labelSelector" (dict "matchLabels" (include "weir.selector" . | fromYaml)) }}
      topologySpreadConstraints:
        {{- range .Values.topologySpreadConstraints | default (list $spread) }}
        {{- list (ternary . (merge (dict) . $ownPods) (hasKey . "labelSelector")) | toYaml | nindent 8 }}
        {{- end }}
      containers:
        - name: weir
          {{- include "weir.container" . | trim | nindent 10 }}
          args: [serve, --config, /etc/weir/weir.toml]
          ports:
            - { name: pulsar, containerPort: {{ include "weir.pulsarPort" . }} }
            - { name: admin, containerPort: {{ include "weir.adminPort" . }} }
          # Readiness fails while Pulsar is unreachable. A restart would not help, so the other probes fetch the console.
          {{- $probes := dict
              "readinessProbe" (dict "periodSeconds" 5 "timeoutSeconds" 5)
              "startupProbe" (dict "periodSeconds" 2 "failureThreshold" 300)
              "livenessProbe" (dict "timeoutSeconds" 5 "failureThreshold" 6) }}
          {{- range $name, $timing := $probes }}
          {{ $name }}:
            httpGet: { path: {{ ternary "/weir/v1/ready" "/" (eq $name "readinessProbe") }}, port: admin, scheme: {{ $scheme }} }
            {{- mergeOverwrite $timing (get $.Values $name | default dict) | toYaml | nindent 12 }}
          {{- end }}
          {{- if .Values.lifecycle }}
          lifecycle:
            {{- toYaml .Values.lifecycle | nindent 12 }}
          {{- else if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
          # Services need a moment to stop sending new connections here.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          {{- end }}
        {{- with .Values.extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
