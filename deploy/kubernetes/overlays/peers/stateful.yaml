- { op: replace, path: /kind, value: StatefulSet }
- { op: remove, path: /spec/strategy }
- { op: replace, path: /spec/replicas, value: 3 }
- { op: add, path: /spec/serviceName, value: agentmatic-worker }
- { op: add, path: /spec/podManagementPolicy, value: Parallel }
- op: add
  path: /spec/volumeClaimTemplates
  value:
    - metadata: { name: data }
      spec: { accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Gi } } }
- { op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: { name: data, mountPath: /data } }
- op: add
  path: /spec/template/spec/containers/0/env/-
  value: { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
# The token with which peers authenticate to each other. Changes to the file apply without a restart.
- { op: add, path: /spec/template/spec/volumes/1/secret/items/-, value: { key: token, path: token } }
- op: add
  path: /spec/template/spec/containers/0/env/-
  value: { name: AGENTMATIC_TOKEN_FILE, value: /access/token }
- op: replace
  path: /spec/template/spec/containers/0/args
  value:
    - --listen=0.0.0.0:9090
    - --metrics=0.0.0.0:9091
    - --peers=agentmatic-worker-0.agentmatic-worker:9090,agentmatic-worker-1.agentmatic-worker:9090,agentmatic-worker-2.agentmatic-worker:9090
    - --id=$(POD_NAME)
    - --data-dir=/data
