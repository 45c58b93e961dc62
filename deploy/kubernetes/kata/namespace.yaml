apiVersion: v1
kind: Namespace
metadata:
  name: 5spot-system
  annotations:
    helm.sh/resource-policy: keep
  labels:
    # For the agent, which is root on its node. pod-policy.yaml rejects other pods with
    # such permissions.
    pod-security.kubernetes.io/enforce: privileged
    pod-security.kubernetes.io/audit: privileged
    pod-security.kubernetes.io/warn: privileged
