{{- /* Not a hook: before the installation it would lack the ConfigMap, and after it, `helm install --wait` would hang. */}}
{{- if and .Release.IsInstall .Values.initState (include "weir.requiresState" .) -}}
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* A job cannot be changed, and `helm template` renders it every time. */}}
  name: {{ include "weir.name" . | trunc 49 }}-init-{{ list .Values .Chart | toJson | sha256sum | trunc 8 }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  template:
    metadata:
      {{- /* Another name keeps the pod out of the services. */}}
      labels:
        {{- merge (dict "app.kubernetes.io/name" (print (include "weir.app" .) "-init")) (include "weir.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      {{- with merge (dict) (.Values.initPodAnnotations | default dict) (.Values.podAnnotations | default dict) }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "weir.pod" . | trim | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: init
          {{- include "weir.container" . | trim | nindent 10 }}
          args: [gateway, init, --config, /etc/weir/weir.toml]
{{- end }}
