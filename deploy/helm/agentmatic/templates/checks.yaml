{{- /* Checks that involve several values, or need a clearer message than the schema gives. */}}
{{- with .Values.autoscaling }}
{{- if and (ne .by "none") (int $.Values.peers.count) }}
{{- fail "autoscaling cannot be used with peers, because Raft membership is fixed; set autoscaling.by=none" }}
{{- end }}
{{- if gt (int .min) (int .max) }}
{{- fail (printf "autoscaling.min is %d, which is above autoscaling.max, %d" (int .min) (int .max)) }}
{{- end }}
{{- end }}
{{- $own := dict "store" "storeSecret" "region" "region" "peers" "peers.count" "id" "peers.count" "data-dir" "peers.storage" "tokens" "tokensSecret" }}
{{- range .Values.extraArgs }}
{{- $flag := regexFind "^--[^=]+" . | trimPrefix "--" }}
{{- if has $flag (list "listen" "metrics" "migrate") }}
{{- fail (printf "extraArgs: --%s cannot be set, because ports and probes depend on it" $flag) }}
{{- end }}
{{- with get $own $flag }}
{{- fail (printf "extraArgs: --%s is controlled by the chart value %s" $flag .) }}
{{- end }}
{{- if eq $flag "drain-ms" }}
{{- /* preStop takes 5 s, and shutdown after the drain another 5 s. */}}
{{- $least := add 11 (div (trimPrefix "--drain-ms=" . | int) 1000) }}
{{- if lt (int $.Values.terminationGracePeriodSeconds) (int $least) }}
{{- fail (printf "terminationGracePeriodSeconds must be at least %d for %s" $least .) }}
{{- end }}
{{- end }}
{{- end }}
{{- range .Values.env }}
{{- with get (dict "AGENTMATIC_STORE" "storeSecret" "OTEL_EXPORTER_OTLP_ENDPOINT" "otlpEndpoint") .name }}
{{- fail (printf "env: this variable is controlled by the chart value %s" .) }}
{{- end }}
{{- end }}
{{- if hasKey (.Values.podLabels | default dict) "app.kubernetes.io/name" }}
{{- fail "podLabels: app.kubernetes.io/name cannot be set, because the chart's selectors depend on it" }}
{{- end }}
{{- if (.Values.server).enabled }}
{{- range .Values.server.extraArgs }}
{{- if regexMatch "^--(listen|metrics|dns|workers|store|region)(=|$)" . }}
{{- fail (printf "server.extraArgs: %s is set by the chart" (regexFind "^[^=]+" .)) }}
{{- end }}
{{- end }}
{{- end }}
{{- range $name := list "ingress" "httpRoute" }}
{{- if and (index $.Values $name | default dict).enabled (not ($.Values.server).enabled) }}
{{- fail (printf "%s.enabled needs server.enabled, because it publishes the server" $name) }}
{{- end }}
{{- end }}
{{- with .Values.server }}
{{- with .oidc }}
{{- if and (or .issuer .clientId .scopes .claims .roles) (not (and .issuer .clientId)) }}
{{- fail "server.oidc needs both issuer and clientId" }}
{{- end }}
{{- if and .issuer (not $.Values.server.enabled) }}
{{- fail "server.oidc needs server.enabled, because the server serves the console" }}
{{- end }}
{{- end }}
{{- if and .selfCallUrl (not .selfCallSecret) }}
{{- fail "server.selfCallUrl needs server.selfCallSecret, which signs the calls" }}
{{- end }}
{{- if and .selfCallSecret (not .selfCallUrl) (or $.Values.tlsSecret (not .enabled)) }}
{{- fail "server.selfCallSecret needs server.selfCallUrl if tlsSecret is set or the server is not enabled" }}
{{- end }}
{{- end }}
