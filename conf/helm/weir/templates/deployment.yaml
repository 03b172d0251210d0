{{- $scheme := include "weir.adminScheme" . | upper -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "weir.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicaCount }}
  strategy:
    rollingUpdate: { maxUnavailable: 0, maxSurge: 1 }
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
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "weir.selector" . | nindent 14 }}
      containers:
        - name: weir
          {{- include "weir.container" . | trim | nindent 10 }}
          args: [serve, --config, /etc/weir/weir.toml]
          ports:
            - { name: pulsar, containerPort: {{ include "weir.pulsarPort" . }} }
            - { name: admin, containerPort: {{ include "weir.adminPort" . }} }
          # Readiness fails while Pulsar is unreachable. A restart would not help, so the other probes fetch the console.
          readinessProbe:
            httpGet: { path: /weir/v1/ready, port: admin, scheme: {{ $scheme }} }
            periodSeconds: 5
            timeoutSeconds: 5
          startupProbe:
            httpGet: { path: /, port: admin, scheme: {{ $scheme }} }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /, port: admin, scheme: {{ $scheme }} }
            timeoutSeconds: 5
            failureThreshold: 6
          {{- if semverCompare ">=1.30-0" .Capabilities.KubeVersion.Version }}
          # Services need a moment to stop sending new connections here.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          {{- end }}
