{{- /* Limits the pods' connections to each other, DNS and egress.hosts: see docs/eu/outbound-guard.md. */}}
{{- if (.Values.egress).enabled }}
{{- $egress := .Values.egress }}
{{- $apps := list "agentmatic-worker" "agentmatic-server" }}
{{- if (.Values.check).enabled }}
{{- $apps = append $apps "agentmatic-check" }}
{{- end }}
{{- $own := dict "matchExpressions" (list (dict "key" "app.kubernetes.io/name" "operator" "In" "values" $apps)) }}
{{- $rules := list }}
{{- $named := list }}
{{- range $egress.hosts }}
{{- $port := regexFind ":[0-9]+$" . | trimPrefix ":" }}
{{- $host := regexReplaceAll ":[0-9]+$" . "" }}
{{- $service := regexFind "^([^.]+\\.)*svc(\\.cluster\\.local)?$" $host }}
{{- if or (hasPrefix "[" $host) (regexMatch "^[0-9.]+$" $host) }}
{{- $cidr := printf "%s/%d" (trimAll "[]" $host) (hasPrefix "[" $host | ternary 128 32) }}
{{- $rule := dict "to" (list (dict "ipBlock" (dict "cidr" $cidr))) }}
{{- with $port }}
{{- $_ := set $rule "ports" (list (dict "port" (int .))) }}
{{- end }}
{{- $rules = append $rules $rule }}
{{- else if not (contains "." $host) }}
{{- /* A policy selects pods, not Services, and their ports may differ from the Service's. */}}
{{- $rules = append $rules (dict "to" (list (dict "podSelector" dict))) }}
{{- else if $service }}
{{- $namespace := regexReplaceAll "\\.svc(\\.cluster\\.local)?$" $service "" | splitList "." | last }}
{{- $selector := eq $namespace "*" | ternary dict (dict "matchLabels" (dict "kubernetes.io/metadata.name" $namespace)) }}
{{- $rules = append $rules (dict "to" (list (dict "namespaceSelector" $selector))) }}
{{- else }}
{{- $named = append $named (dict "host" $host "port" $port) }}
{{- end }}
{{- end }}
{{- range $egress.cidrs }}
{{- $rules = append $rules (dict "to" (list (dict "ipBlock" (dict "cidr" .)))) }}
{{- end }}
{{- if and $named (not $egress.cilium) (not $egress.cidrs) }}
{{- fail (printf "egress.hosts: a NetworkPolicy cannot match the name %s; set egress.cilium, or list the hosts' address ranges in egress.cidrs" (first $named).host) }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: agentmatic-egress
spec:
  podSelector: {{ toJson $own }}
  policyTypes: [Egress]
  egress:
    - to: [{ podSelector: {{ toJson $own }} }]
    - to: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: kube-system } } }]
      ports: [{ port: 53, protocol: UDP }, { port: 53, protocol: TCP }]
    {{- range uniq $rules }}
    - {{ toJson . }}
    {{- end }}
{{- if and $named $egress.cilium }}
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
  name: agentmatic-egress
spec:
  endpointSelector: {{ toJson $own }}
  egress:
    # Cilium learns the hosts' addresses from the lookups that it proxies.
    - toEndpoints: [{ matchLabels: { "k8s:io.kubernetes.pod.namespace": kube-system, "k8s:k8s-app": kube-dns } }]
      toPorts: [{ ports: [{ port: "53", protocol: ANY }], rules: { dns: [{ matchPattern: "*" }] } }]
    {{- range $named }}
    - toFQDNs: [{ {{ hasPrefix "*" .host | ternary "matchPattern" "matchName" }}: {{ quote .host }} }]
      {{- with .port }}
      toPorts: [{ ports: [{ port: {{ quote . }}, protocol: TCP }] }]
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
