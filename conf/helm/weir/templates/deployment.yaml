{{- $scheme := include "weir.adminScheme" . | upper }}
{{- $secrets := dict }}
{{- range $name, $secret := set (deepCopy .Values.secrets) "tls" .Values.tls }}
  {{- if $secret.secretName }}{{ $_ := set $secrets (kebabcase $name) $secret }}{{ end }}
{{- end -}}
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
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      securityContext:
        {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range list "serviceAccountName" "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
      {{- if get $.Values . }}{{ pick $.Values . | toYaml | nindent 6 }}{{ end }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "weir.selector" . | nindent 14 }}
      containers:
        - name: weir
          image: "{{ required "image.repository is required" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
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
          {{- range list "securityContext" "resources" "env" "envFrom" }}
          {{- if get $.Values . }}{{ pick $.Values . | toYaml | nindent 10 }}{{ end }}
          {{- end }}
          volumeMounts:
            - { name: config, mountPath: /etc/weir, readOnly: true }
            - { name: data, mountPath: /var/lib/weir }
            - { name: tmp, mountPath: /tmp }
            {{- range $name, $_ := $secrets }}
            - { name: {{ $name }}, mountPath: /run/weir/{{ $name }}, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: { name: {{ include "weir.name" . }} }
        - name: data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        {{- range $name, $secret := $secrets }}
        - name: {{ $name }}
          secret:
            secretName: {{ quote $secret.secretName }}
            items:
              {{- range ternary (list "tls.crt" "tls.key") (list $secret.key) (eq $name "tls") }}
              - { key: {{ quote . }}, path: {{ quote . }} }
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
