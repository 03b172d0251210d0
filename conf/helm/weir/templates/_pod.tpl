{{/* The secrets in use, by the name of their volume. */}}
{{- define "weir.secrets" }}
{{- $secrets := dict }}
{{- range $name, $secret := set (deepCopy .Values.secrets) "tls" .Values.tls }}
  {{- if $secret.secretName }}{{ $_ := set $secrets (kebabcase $name) $secret }}{{ end }}
{{- end }}
{{- toYaml $secrets }}
{{- end }}

{{/* What the pods of the deployment and the job have in common. */}}
{{- define "weir.pod" }}
automountServiceAccountToken: false
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range list "serviceAccountName" "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
{{- if get $.Values . }}{{ pick $.Values . | toYaml | nindent 0 }}{{ end }}
{{- end }}
volumes:
  - name: config
    configMap: { name: {{ include "weir.name" . }} }
  - name: data
    emptyDir: {}
  - name: tmp
    emptyDir: {}
  {{- range $name, $secret := include "weir.secrets" . | fromYaml }}
  - name: {{ $name }}
    secret:
      secretName: {{ quote $secret.secretName }}
      items:
        {{- range ternary (list "tls.crt" "tls.key") (list $secret.key) (eq $name "tls") }}
        - { key: {{ quote . }}, path: {{ quote . }} }
        {{- end }}
  {{- end }}
  {{- with .Values.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}

{{- define "weir.container" }}
image: "{{ required "image.repository is required" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- range list "securityContext" "resources" "env" "envFrom" }}
{{- if get $.Values . }}{{ pick $.Values . | toYaml | nindent 0 }}{{ end }}
{{- end }}
volumeMounts:
  - { name: config, mountPath: /etc/weir, readOnly: true }
  - { name: data, mountPath: /var/lib/weir }
  - { name: tmp, mountPath: /tmp }
  {{- range $name, $_ := include "weir.secrets" . | fromYaml }}
  - { name: {{ $name }}, mountPath: /run/weir/{{ $name }}, readOnly: true }
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
