{{/* The start of the job's name. */}}
{{- define "weir.initName" }}
  {{- include "weir.name" . | trunc 49 }}-init
{{- end }}

{{/* Not empty if this upgrade follows an installation that should have created the state, and nothing shows that it has. */}}
{{- define "weir.retriesInstallation" }}
  {{- $name := include "weir.initName" . }}
  {{- $gate := lookup "v1" "ConfigMap" .Release.Namespace (print (include "weir.name" .) "-init") }}
  {{- if and .Values.initState (not (dig "data" "skip" "" $gate)) }}
    {{- $wasTried := not (empty $gate) }}
    {{- $hasWorked := false }}
    {{- range (lookup "batch/v1" "Job" .Release.Namespace "").items }}
      {{- if regexMatch (printf "^%s-[0-9a-f]{8}$" $name) .metadata.name }}
        {{- $wasTried = true }}
        {{- if (.status).succeeded }}{{ $hasWorked = true }}{{ end }}
      {{- end }}
    {{- end }}
    {{- /* The job may have been deleted, or the state created by hand. This reason outlasts the pods' readiness. */}}
    {{- with (lookup "apps/v1" "Deployment" .Release.Namespace (include "weir.name" .)).status }}
      {{- if .readyReplicas }}{{ $hasWorked = true }}{{ end }}
      {{- range .conditions }}
        {{- if eq (toString .reason) "NewReplicaSetAvailable" }}{{ $hasWorked = true }}{{ end }}
      {{- end }}
    {{- end }}
    {{- if and $wasTried (not $hasWorked) }}true{{ end }}
  {{- end }}
{{- end }}

{{/* Not empty if this revision runs `weir gateway init`. */}}
{{- define "weir.initialises" }}
  {{- if and .Values.initState (or .Release.IsInstall (include "weir.retriesInstallation" .)) }}true{{ end }}
{{- end }}
