# Three peer-to-peer workers. Peers need stable names and volumes, so the Deployment becomes a StatefulSet.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
images:
  - { name: agentmatic-worker, newName: agentmatic-worker, newTag: 0.9.0 }
patches:
  - target: { kind: Deployment, name: agentmatic-worker }
    path: stateful.yaml
    options: { allowKindChange: true }
  # Peers must reach each other before they can become ready.
  - target: { kind: Service, name: agentmatic-worker }
    patch: '[{ "op": "add", "path": "/spec/publishNotReadyAddresses", "value": true }]'
  # Keeps a quorum available during evictions.
  - target: { kind: PodDisruptionBudget, name: agentmatic-worker }
    patch: '[{ "op": "replace", "path": "/spec/maxUnavailable", "value": 1 }]'
