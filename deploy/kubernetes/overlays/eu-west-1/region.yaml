# Declares the worker's region and pins its pod to nodes in that region.
- { op: add, path: /spec/template/spec/containers/0/args/-, value: --region=eu-west-1 }
# Graph code reads the variable, for example to declare the region of a local model.
- { op: test, path: /spec/template/spec/containers/0/env/2/name, value: AGENTMATIC_REGION }
- { op: replace, path: /spec/template/spec/containers/0/env/2, value: { name: AGENTMATIC_REGION, value: eu-west-1 } }
- op: add
  path: /spec/template/spec/affinity
  value:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms:
          - matchExpressions: [{ key: topology.kubernetes.io/region, operator: In, values: [eu-west-1] }]
