{{- /* Stops an upgrade whose image would harm the waiting runs: see docs/guides/changing-code.md. */}}
{{- if (.Values.check).enabled }}
{{- $check := .Values.check }}
{{- $labels := dict "app.kubernetes.io/name" "agentmatic-check" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: agentmatic-check
  labels: {{ toJson $labels }}
  annotations:
    helm.sh/hook: pre-upgrade
    # The Job stays until the next upgrade, because its log is the report.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "agentmatic.stringMap" (list .Values.podLabels $labels) }}
      annotations: {{ include "agentmatic.stringMap" (list .Values.podAnnotations) }}
    spec:
      restartPolicy: Never
      {{- include "agentmatic.podSettings" (dict "Values" .Values "labels" $labels) | nindent 6 }}
      containers:
        - name: check
          image: {{ include "agentmatic.image" . | quote }}
          command: {{ $check.command | default (list "agentmatic" "check") | toJson }}
          {{- $args := $check.extraArgs | default list }}
          {{- range $check.allow }}
          {{- $args = append $args (printf "--allow=%s" .) }}
          {{- end }}
          {{- if $check.allowNewStore }}
          {{- $args = append $args "--allow=new store" }}
          {{- end }}
          args: {{ toJson $args }}
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          env:
            {{- include "agentmatic.env" . | nindent 12 }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "agentmatic.volumeMounts" . | nindent 12 }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "agentmatic.volumes" (dict "Values" .Values "sendsToken" false) | nindent 8 }}
{{- end }}
