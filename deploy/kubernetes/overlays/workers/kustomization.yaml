# Workers for a coordinator, autoscaled by a HorizontalPodAutoscaler.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
components: [../../components/hpa]
images:
  - { name: agentmatic-worker, newName: agentmatic-worker, newTag: 0.9.0 }
