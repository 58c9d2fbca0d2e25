# Three workers with their own Postgres, for evaluation. They need no Secret, and admit whoever can read that store.
# Do not use this in production.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
components: [../../components/postgres]
images:
  - { name: agentmatic-worker, newName: agentmatic-worker, newTag: 0.9.0 }
replicas:
  - { name: agentmatic-worker, count: 3 }
patches:
  - path: no-tokens.yaml
