{{- if (.Values.ingress).enabled }}
{{- $ingress := .Values.ingress }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: agentmatic-server
  labels: { app.kubernetes.io/name: agentmatic-server }
  annotations: {{ include "agentmatic.stringMap" (list $ingress.annotations) }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with $ingress.tlsSecret }}
  tls: [{ secretName: {{ quote . }}, hosts: [{{ quote $ingress.host }}] }]
  {{- end }}
  rules:
    - host: {{ required "ingress.enabled needs ingress.host" $ingress.host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend: { service: { name: agentmatic-server, port: { name: http } } }
{{- end }}
