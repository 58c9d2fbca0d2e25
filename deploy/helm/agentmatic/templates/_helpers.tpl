{{- /* Merges maps, later ones winning. Values become strings: Kubernetes requires that, and --set parses true and 1. */}}
{{- define "agentmatic.stringMap" }}
{{- $merged := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- $_ := set $merged $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- toJson $merged }}
{{- end }}

{{- /* A numeric tag from a values file is a float, which only JSON writes without an exponent. */}}
{{- define "agentmatic.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}
{{- end }}

{{- /* Repeats values.yaml, which `helm upgrade --reuse-values` replaces with that of the installed chart. */}}
{{- define "agentmatic.serverDefaults" -}}
replicas: 2
maxConnections: 4000
clusterDomain: cluster.local
resources:
  requests: { cpu: 500m, memory: 1Gi }
  limits: { memory: 1Gi }
{{- end }}

{{- /* Scheduling and security settings. Takes the chart's Values and the pods' labels. */}}
{{- define "agentmatic.podSettings" -}}
automountServiceAccountToken: false
{{- range $name := list "serviceAccountName" "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $.Values $name }}
{{ $name }}: {{ toJson . }}
{{- end }}
{{- end }}
terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
securityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  seccompProfile: { type: RuntimeDefault }
{{- with .Values.region }}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        - matchExpressions: [{ key: topology.kubernetes.io/region, operator: In, values: [{{ quote . }}] }]
{{- end }}
topologySpreadConstraints:
  {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
  - maxSkew: 1
    topologyKey: {{ . }}
    whenUnsatisfiable: ScheduleAnyway
    labelSelector: { matchLabels: {{ toJson $.labels }} }
  {{- end }}
{{- end }}

{{- /* The variables that workers and servers share. */}}
{{- define "agentmatic.env" -}}
- name: AGENTMATIC_STORE
  valueFrom: { secretKeyRef: { name: {{ quote .Values.storeSecret }}, key: url } }
- name: OTEL_EXPORTER_OTLP_ENDPOINT
  value: {{ quote .Values.otlpEndpoint }}
{{- $named := list }}
{{- range .Values.env }}
{{- $named = append $named .name }}
{{- end }}
{{- if not (has "AGENTMATIC_REGION" $named) }}
- name: AGENTMATIC_REGION
  {{- with .Values.region }}
  value: {{ quote . }}
  {{- else }}
  valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/region']" } }
  {{- end }}
{{- end }}
{{- if (.Values.egress).enabled }}
{{- $egress := .Values.egress }}
{{- range $name, $value := dict "AGENTMATIC_OUTBOUND_GUARD" "pinned" "AGENTMATIC_RESIDENCY" $egress.residency "AGENTMATIC_HOST_REGIONS" $egress.hostRegions }}
{{- if and $value (has $name $named) }}
{{- fail (printf "env: %s is controlled by the chart value egress" $name) }}
{{- else if $value }}
- { name: {{ $name }}, value: {{ quote $value }} }
{{- end }}
{{- end }}
{{- end }}
{{- if .Values.tlsSecret }}
- { name: AGENTMATIC_TLS_CERT, value: /tls/tls.crt }
- { name: AGENTMATIC_TLS_KEY, value: /tls/tls.key }
- { name: AGENTMATIC_TLS_CA, value: /tls/ca.crt }
{{- end }}
{{- if .Values.tokensSecret }}
- { name: AGENTMATIC_TOKENS, value: /access/tokens }
{{- end }}
{{- with (.Values.server).selfCallSecret }}
- name: AGENTMATIC_SELF_KEY
  valueFrom: { secretKeyRef: { name: {{ quote . }}, key: key } }
- name: AGENTMATIC_SELF_URL
  value: {{ $.Values.server.selfCallUrl | default "http://agentmatic-server:9095/langgraph" | quote }}
{{- end }}
{{- end }}

{{- /*
The token that servers and peers send. The kubelet updates the file when the Secret changes. A token in the env value
replaces it.
*/}}
{{- define "agentmatic.outgoingTokenEnv" -}}
{{- $isReplaced := false }}
{{- range .Values.env }}
{{- $isReplaced = or $isReplaced (eq .name "AGENTMATIC_TOKEN") }}
{{- end }}
{{- if and .Values.tokensSecret (not $isReplaced) -}}
- { name: AGENTMATIC_TOKEN_FILE, value: /access/token }
{{- end }}
{{- end }}

{{- /* Mounts the chart's own volumes. */}}
{{- define "agentmatic.volumeMounts" -}}
- { name: tmp, mountPath: /tmp }
{{- if .Values.tlsSecret }}
- { name: tls, mountPath: /tls, readOnly: true }
{{- end }}
{{- if .Values.tokensSecret }}
- { name: access, mountPath: /access, readOnly: true }
{{- end }}
{{- end }}

{{- /* The chart's own volumes, and those from the values. Takes the chart's Values and whether the pod sends a token. */}}
{{- define "agentmatic.volumes" -}}
- { name: tmp, emptyDir: {} }
{{- with .Values.tlsSecret }}
- { name: tls, secret: { secretName: {{ quote . }} } }
{{- end }}
{{- with .Values.tokensSecret }}
- name: access
  secret:
    secretName: {{ quote . }}
    items:
      - { key: tokens, path: tokens }
      {{- if and $.sendsToken (include "agentmatic.outgoingTokenEnv" $) }}
      - { key: token, path: token }
      {{- end }}
{{- end }}
{{- with .Values.volumes }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end }}

{{/* The queue flags of a server or peer, as a JSON list. `helm upgrade --reuse-values` may leave `queue` unset. */}}
{{- define "agentmatic.queueArgs" -}}
{{- $args := list }}
{{- if eq ((.Values.queue).scope | default "") "cluster" }}
{{- $args = append $args "--queue-scope=cluster" }}
{{- end }}
{{- $limits := (.Values.queue).perKey | default dict }}
{{- range $flag, $value := dict "concurrency" $limits.concurrency "waiting" $limits.waiting "rate" $limits.ratePerMinute }}
{{- if $value }}
{{- $args = append $args (printf "--key-%s=%d" $flag (int $value)) }}
{{- end }}
{{- end }}
{{- toJson $args }}
{{- end }}
