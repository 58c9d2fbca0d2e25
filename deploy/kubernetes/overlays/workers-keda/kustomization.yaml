# Workers for a coordinator, autoscaled by KEDA.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
components: [../../components/keda]
images:
  - { name: agentmatic-worker, newName: agentmatic-worker, newTag: 0.9.0 }
