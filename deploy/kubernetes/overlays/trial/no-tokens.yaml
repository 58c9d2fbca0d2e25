# Removes the tokens, so that the workers admit the processes that share their store.
apiVersion: apps/v1
kind: Deployment
metadata: { name: agentmatic-worker }
spec:
  template:
    spec:
      containers:
        - name: worker
          env: [{ name: AGENTMATIC_TOKENS, $patch: delete }]
          volumeMounts: [{ mountPath: /access, $patch: delete }]
      volumes: [{ name: access, $patch: delete }]
