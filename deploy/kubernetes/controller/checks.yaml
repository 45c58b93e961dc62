# The controller starts a check Pod on a node before and after each update. It may create Pods only here,
# where none can have privileges. Keep Secrets and roles out of this namespace.
apiVersion: v1
kind: Namespace
metadata:
  name: keel-system-checks
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-controlplane
  namespace: keel-system-checks
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [create, delete]
  # For the health check "pod exec".
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [create]
  # They say why a Pod does not start.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-controlplane
  namespace: keel-system-checks
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-controlplane
subjects:
  - kind: ServiceAccount
    name: keel-controlplane
    namespace: keel-system
---
# Many clusters put a policy that denies everything into each new namespace.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: keel-check
  namespace: keel-system-checks
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: keel-check
  policyTypes: [Ingress, Egress]
  ingress:
    - {}
  # Cluster DNS, and the usual ports behind the kubernetes Service.
  egress:
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
        - {port: 443, protocol: TCP}
        - {port: 6443, protocol: TCP}
        - {port: 8443, protocol: TCP}
        - {port: 16443, protocol: TCP}
