apiVersion: apps/v1
kind: Deployment
metadata:
  name: agentmatic-worker
  labels: { app.kubernetes.io/name: agentmatic-worker }
spec:
  replicas: 12
  selector:
    matchLabels: { app.kubernetes.io/name: agentmatic-worker }
  strategy:
    # New pods start first, so that they can take the runs that old pods hand off.
    rollingUpdate: { maxSurge: 25%, maxUnavailable: 0 }
  template:
    metadata:
      labels: { app.kubernetes.io/name: agentmatic-worker }
      annotations: { prometheus.io/scrape: "true", prometheus.io/port: "9091" }
    spec:
      automountServiceAccountToken: false
      # Must exceed preStop (5 s) + drain (25 s) + shutdown (5 s).
      terminationGracePeriodSeconds: 40
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: agentmatic-worker } }
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app.kubernetes.io/name: agentmatic-worker } }
      initContainers:
        # Creates the tables of a new store. Fails on an earlier release's store, which needs --migrate --stopped.
        - name: migrate
          image: agentmatic-worker:0.9.0
          args: ["--migrate"]
          env:
            - name: AGENTMATIC_STORE
              valueFrom: { secretKeyRef: { name: agentmatic-store, key: url } }
          securityContext: &locked
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: { requests: { cpu: 100m, memory: 256Mi }, limits: { memory: 256Mi } }
          volumeMounts: [{ name: tmp, mountPath: /tmp }]
      containers:
        - name: worker
          image: agentmatic-worker:0.9.0
          args: ["--listen", "0.0.0.0:9090", "--metrics", "0.0.0.0:9091"]
          ports:
            - { name: grpc, containerPort: 9090 }
            - { name: metrics, containerPort: 9091 }
          env:
            - name: AGENTMATIC_STORE
              valueFrom: { secretKeyRef: { name: agentmatic-store, key: url } }
            - name: OTEL_EXPORTER_OTLP_ENDPOINT
              value: "http://otel-collector:4318"
            # Kubernetes 1.35 and later label each pod with its node's region. On earlier versions this is empty (unknown).
            - name: AGENTMATIC_REGION
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['topology.kubernetes.io/region']" } }
            # One token and its permissions per line. Changes apply without a restart.
            - { name: AGENTMATIC_TOKENS, value: /access/tokens }
          # Allows two minutes for loading the graph module.
          startupProbe: { httpGet: { path: /healthz, port: 9091 }, periodSeconds: 2, failureThreshold: 60 }
          readinessProbe: { httpGet: { path: /readyz, port: 9091 }, periodSeconds: 5, timeoutSeconds: 3 }
          # A graph node may block the event loop, and with it the probes, for a minute (--busy-ms).
          livenessProbe: { httpGet: { path: /healthz, port: 9091 }, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 8 }
          # Gives load balancers time to stop sending new connections.
          lifecycle: { preStop: { sleep: { seconds: 5 } } }
          securityContext: *locked
          resources: { requests: { cpu: "1", memory: 1Gi }, limits: { memory: 1Gi } }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
            - { name: access, mountPath: /access, readOnly: true }
      volumes:
        - { name: tmp, emptyDir: {} }
        - { name: access, secret: { secretName: agentmatic-tokens, items: [{ key: tokens, path: tokens }] } }
