# Workers for runs restricted to one region. They run only on that region's nodes, with their own namespace and store.
# For another region, copy this folder and replace every occurrence of the region name.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: agentmatic-eu-west-1
resources: [namespace.yaml, ../../base]
components: [../../components/hpa]
images:
  - { name: agentmatic-worker, newName: agentmatic-worker, newTag: 0.9.0 }
patches:
  - target: { kind: Deployment, name: agentmatic-worker }
    path: region.yaml
