{{- $peers := int .Values.peers.count }}
{{- $image := include "agentmatic.image" . }}
{{- $labels := dict "app.kubernetes.io/name" "agentmatic-worker" }}
apiVersion: apps/v1
kind: {{ gt $peers 0 | ternary "StatefulSet" "Deployment" }}
metadata:
  name: agentmatic-worker
  labels: { app.kubernetes.io/name: agentmatic-worker }
spec:
  {{- if $peers }}
  replicas: {{ $peers }}
  serviceName: agentmatic-worker
  # Peers must reach each other before they can become ready.
  podManagementPolicy: Parallel
  {{- else }}
  {{- if eq .Values.autoscaling.by "none" }}
  replicas: {{ int .Values.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: { maxSurge: 25%, maxUnavailable: 0 }
  {{- end }}
  selector:
    matchLabels: {{ toJson $labels }}
  template:
    metadata:
      labels: {{ include "agentmatic.stringMap" (list .Values.podLabels $labels) }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "9091" }}
      annotations: {{ include "agentmatic.stringMap" (list $scrape .Values.podAnnotations) }}
    spec:
      {{- include "agentmatic.podSettings" (dict "Values" .Values "labels" $labels) | nindent 6 }}
      initContainers:
        - name: migrate
          image: {{ quote $image }}
          {{- with .Values.command }}
          command: {{ toJson . }}
          {{- end }}
          args: ["--migrate"]
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          env:
            - name: AGENTMATIC_STORE
              valueFrom: { secretKeyRef: { name: {{ quote .Values.storeSecret }}, key: url } }
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: { requests: { cpu: 100m, memory: 256Mi }, limits: { memory: 256Mi } }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      containers:
        - name: worker
          image: {{ quote $image }}
          {{- with .Values.command }}
          command: {{ toJson . }}
          {{- end }}
          args:
            {{- if $peers }}
            - --listen=0.0.0.0:9090
            - --metrics=0.0.0.0:9091
            {{- $names := list }}
            {{- range until $peers }}
            {{- $names = append $names (printf "agentmatic-worker-%d.agentmatic-worker:9090" .) }}
            {{- end }}
            - --peers={{ join "," $names }}
            - --id=$(POD_NAME)
            - --data-dir=/data
            {{- range include "agentmatic.queueArgs" . | fromJsonArray }}
            - {{ . }}
            {{- end }}
            {{- else }}
            - --listen
            - 0.0.0.0:9090
            - --metrics
            - 0.0.0.0:9091
            {{- end }}
            {{- with .Values.region }}
            - --region={{ . }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: grpc, containerPort: 9090 }
            - { name: metrics, containerPort: 9091 }
          {{- with .Values.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          env:
            {{- include "agentmatic.env" . | nindent 12 }}
            {{- if $peers }}
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- include "agentmatic.outgoingTokenEnv" . | nindent 12 }}
            {{- end }}
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          startupProbe: { httpGet: { path: /healthz, port: 9091 }, periodSeconds: 2, failureThreshold: 60 }
          readinessProbe: { httpGet: { path: /readyz, port: 9091 }, periodSeconds: 5, timeoutSeconds: 3 }
          livenessProbe: { httpGet: { path: /healthz, port: 9091 }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 8 }
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          securityContext: *locked
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            {{- include "agentmatic.volumeMounts" . | nindent 12 }}
            {{- if $peers }}
            - { name: data, mountPath: /data }
            {{- end }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- include "agentmatic.volumes" (dict "Values" .Values "sendsToken" $peers) | nindent 8 }}
  {{- if $peers }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: {{ .Values.peers.storage }} } } }
  {{- end }}
