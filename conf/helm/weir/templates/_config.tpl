{{/* One TOML value. Helm reads every number as a float, so toToml would write 100 as 100.0. */}}
{{- define "weir.tomlValue" }}
  {{- $items := list }}
  {{- if kindIs "map" . }}
    {{- range $key, $value := . }}
      {{- if not (kindIs "invalid" $value) }}
        {{- $items = append $items (printf "%s = %s" (toJson $key) (include "weir.tomlValue" $value)) }}
      {{- end }}
    {{- end }}
    {{- printf "{ %s }" (join ", " $items) }}
  {{- else if kindIs "slice" . }}
    {{- range . }}{{ $items = append $items (include "weir.tomlValue" .) }}{{ end }}
    {{- printf "[%s]" (join ", " $items) }}
  {{- else }}
    {{- toRawJson . }}
  {{- end }}
{{- end }}

{{/* A TOML document whose top level has tables and arrays of tables. TOML has no null, so such keys are omitted. */}}
{{- define "weir.toml" }}
  {{- range $name, $section := . }}
    {{- $isArray := kindIs "slice" $section }}
    {{- range ternary $section (list $section) $isArray }}
      {{- printf (ternary "[[%s]]\n" "[%s]\n" $isArray) $name }}
      {{- range $key, $value := . }}
        {{- if not (kindIs "invalid" $value) }}
          {{- printf "%s = %s\n" (toJson $key) (include "weir.tomlValue" $value) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}

{{/* weir's configuration file: the user's keys, and those that follow from the pod. */}}
{{- define "weir.config" }}
  {{- $config := deepCopy .Values.config }}
  {{- range list "listen" "tls" "auth" "storage" "gateway" "plugins" }}
    {{- $_ := set $config . (get $config . | default dict) }}
  {{- end }}
  {{- range list "pulsar-service-url" "pulsar-allowed-brokers" "state" }}
    {{- $_ := required (printf "config.gateway.%s is required" .) (get $config.gateway . | default "") }}
  {{- end }}
  {{- $_ := set $config.storage "data" "/var/lib/weir" }}

  {{- /* The services and probes depend on the ports, so only an IPv6 host is kept. */}}
  {{- $listenHosts := dict }}
  {{- range list "pulsar" "admin" }}
    {{- $plain := get $config.listen . | toString | regexFind `^\[.+\]` }}
    {{- $tls := get $config.listen (print . "-tls") | toString | regexFind `^\[.+\]` }}
    {{- $_ := set $listenHosts . (coalesce $tls $plain "0.0.0.0") }}
  {{- end }}
  {{- range list "pulsar" "admin" "rocketmq-name-server" "rocketmq-broker" "rocketmq-filter-server" }}
    {{- $_ := set $config.listen . "" }}
  {{- end }}
  {{- $suffix := "" }}
  {{- if .Values.tls.secretName }}
    {{- $suffix = "-tls" }}
    {{- $_ := set $config.tls "cert-file" "/run/weir/tls/tls.crt" }}
    {{- $_ := set $config.tls "key-file" "/run/weir/tls/tls.key" }}
  {{- end }}
  {{- $_ := set $config.listen (print "pulsar" $suffix) (print $listenHosts.pulsar ":" (include "weir.pulsarPort" .)) }}
  {{- $_ := set $config.listen (print "admin" $suffix) (print $listenHosts.admin ":" (include "weir.adminPort" .)) }}
  {{- if (.Values.ingress).enabled }}
    {{- /* Otherwise the console's requests count as cross-site if the controller changes the Host header. */}}
    {{- $hosts := append (get $config.listen "allowed-hosts" | default list) .Values.ingress.host }}
    {{- $_ := set $config.listen "allowed-hosts" (uniq $hosts) }}
  {{- end }}

  {{- $keys := dict
      "adminToken" "listen.token-file"
      "tokenPublicKey" "auth.token-public-key"
      "tokenSecretKey" "auth.token-secret-key"
      "clientCa" "tls.client-ca-file"
      "pulsarToken" "gateway.pulsar-token-file"
      "pulsarCa" "gateway.tls-ca-file"
      "hashKey" "plugins.hash-key-file"
      "stateCredentials" "gateway.state-credentials-file" }}
  {{- range $name, $secret := .Values.secrets }}
    {{- if $secret.secretName }}
      {{- $key := splitList "." (get $keys $name) }}
      {{- $_ := set (get $config (first $key)) (last $key) (printf "/run/weir/%s/%s" (kebabcase $name) (required (printf "secrets.%s.key is required" $name) $secret.key)) }}
    {{- end }}
  {{- end }}
  {{- $credentials := or (get $config.listen "token-file") (include "weir.authenticates" .) }}
  {{- $_ := required "set secrets.adminToken.secretName or turn on authentication; otherwise each replica generates its own admin token" $credentials }}

  {{- include "weir.toml" $config }}
{{- end }}
