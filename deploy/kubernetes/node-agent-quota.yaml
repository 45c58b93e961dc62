# Some clusters, such as GKE, accept pods of the critical priority classes outside of
# kube-system only where a ResourceQuota allows them. The value is effectively unlimited.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: keel-node-agent
  namespace: keel-system
  labels:
    app.kubernetes.io/name: keel-node-agent
spec:
  hard:
    pods: 1G
  scopeSelector:
    matchExpressions:
      - scopeName: PriorityClass
        operator: In
        values: [system-node-critical, system-cluster-critical]
