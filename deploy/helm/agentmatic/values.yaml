image:
  repository: agentmatic-worker # your image, which contains your graphs
  tag: "" # defaults to the chart's appVersion

# An existing Secret whose "url" key holds the store URL.
storeSecret: agentmatic-store

# The number of workers. Ignored when autoscaling is enabled.
replicas: 12
autoscaling:
  by: none # or hpa, with prometheus-adapter, or keda (KEDA 2.17 or later)
  min: 3
  max: 48
  runsPerWorker: 0 # 0 targets three quarters of the workers' slots; for a fixed number, see docs/deploy/workers.md
  prometheus: http://prometheus.monitoring:9090 # for keda (KEDA 2.17 or later)

# Peer-to-peer mode, without a separate coordinator: 3, 5 or 7 workers, each with a volume.
peers:
  count: 0
  storage: 1Gi

# Runs `agentmatic serve` from the same image in front of the workers, as the Service agentmatic-server:9095.
# It shares their Secrets, region, env, volumes and scheduling settings.
server:
  enabled: false
  replicas: 2
  maxConnections: 4000 # per replica; each open stream over HTTP/1.1 takes one
  clusterDomain: cluster.local
  # An existing Secret whose "key" (32 characters or more) lets nodes call the LangGraph API as their run's user.
  selfCallSecret: ""
  selfCallUrl: "" # where they call it; defaults to http://agentmatic-server:9095/langgraph
  # Single sign-on for the console. Register a public client with the redirect URI https://HOST/console.
  oidc:
    issuer: ""
    clientId: ""
    scopes: [] # defaults to profile, email and offline_access
    claims: {} # for example { roles: groups, tenant: org, residency: region }
    roles: {} # for example { support: [read, run], auditors: [read] }
  serviceAnnotations: {} # for example { cloud.google.com/backend-config: '{"default":"agents"}' }
  command: [agentmatic, serve]
  extraArgs: [] # for example ["--origins=https://app.example"]
  resources:
    requests: { cpu: 500m, memory: 1Gi }
    limits: { memory: 1Gi }

# Runs `agentmatic check` from the new image before each upgrade, and stops the upgrade if it would harm waiting runs.
# Read the report with `kubectl logs job/agentmatic-check`.
check:
  enabled: false
  allow: [] # intended causes, for example ['new task "track"']
  # Argo CD runs the check at the first sync too, before the store is set up. Set this for that sync only: it also passes a mistyped store.
  allowNewStore: false
  command: [agentmatic, check]
  extraArgs: [] # for example ["--strict"]

# Limits for each queue key, such as a tenant, on the server and on peers. 0 means no limit.
queue:
  scope: coordinator # "cluster" applies the limits to all replicas together, instead of to each
  perKey: { concurrency: 0, waiting: 0, ratePerMinute: 0 }

# Publishes the server through an Ingress. Turn off the controller's response buffering, which delays streams.
ingress:
  enabled: false
  host: ""
  className: ""
  tlsSecret: "" # an existing Secret with the host's certificate
  annotations: {}

# Publishes the server through the Gateway API.
httpRoute:
  enabled: false
  parentRefs: [] # for example [{ name: public, namespace: gateways }]
  hostnames: []
  # 0s disables the gateway's default timeout, which would cut off streams. Set "" for a gateway that rejects the field, as GKE does.
  requestTimeout: 0s
  annotations: {}

# Schedules workers only on nodes in this region, and declares it as their region for residency rules.
region: ""

# Pins the pods to their zone, and limits their connections with a network policy.
# "agentmatic residency allow-list --format helm" writes the first four values from your host table.
egress:
  enabled: false
  residency: "" # sets AGENTMATIC_RESIDENCY
  hostRegions: "" # sets AGENTMATIC_HOST_REGIONS
  hosts: [] # the store, and the hosts inside the zone
  cilium: false # matches the names of hosts outside the cluster, which a plain NetworkPolicy cannot
  cidrs: [] # more address ranges, for example those of such hosts, or of a node-local DNS cache

# Creates the scrape configuration, alerts and Grafana dashboard. Requires the Prometheus operator.
monitoring: false
monitoringLabels: {} # labels that the operator selects, for example { release: kube-prometheus-stack }

otlpEndpoint: http://otel-collector:4318
command: [] # starts the worker, if that is not the image's entry point; also used for --migrate
extraArgs: [] # additional worker flags, for example ["--slots=32"]
terminationGracePeriodSeconds: 40 # must exceed the 35 s that a shutdown can take

# Standard Kubernetes pod settings, applied to every worker.
podLabels: {} # for example { azure.workload.identity/use: "true" }
podAnnotations: {} # merged over the prometheus.io annotations
env: []
envFrom: [] # for example [{ secretRef: { name: model-keys } }]
volumes: [] # for example a certificate that the store URL refers to; also available to the --migrate container
volumeMounts: []
imagePullSecrets: []
serviceAccountName: "" # an existing service account
nodeSelector: {}
tolerations: []
priorityClassName: ""
resources:
  requests: { cpu: "1", memory: 1Gi }
  limits: { memory: 1Gi }

# An existing Secret. Its "tokens" key lists one token and its permissions per line. Its "token" key is the one that servers
# and peers send. Both are reloaded without a restart; docs/deploy/containers.md shows how to rotate them. Without this,
# tlsSecret or --jwt-keys, workers admit the processes that share their store, and the server needs server.oidc.
tokensSecret: agentmatic-tokens

# A Secret in cert-manager's format (tls.crt, tls.key, ca.crt). Enables mTLS: clients need a certificate from that CA.
tlsSecret: ""
