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
{{- $verifiesWithToken := get (.Values.config.auth | default dict) "kubernetes-service-account" }}
automountServiceAccountToken: {{ or .Values.automountServiceAccountToken $verifiesWithToken | empty | not }}
enableServiceLinks: false
terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with include "weir.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- include "weir.copy" (list .Values "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName"
    "runtimeClassName" "schedulerName" "dnsPolicy" "dnsConfig" "hostAliases" "initContainers") }}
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
image: "{{ required "image.repository is required" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- include "weir.copy" (list .Values "securityContext" "resources" "env" "envFrom") }}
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
