# The permissions of the agent. RBAC cannot restrict it to its own Node; node-policy.yaml
# does so for what it writes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: keel-kata-agent
  namespace: 5spot-system
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keel-kata-agent
rules:
  - apiGroups: [""]
    resources: [nodes]
    # The agent lists after an outage to detect a restored etcd.
    verbs: [get, list, watch, patch]
  # The rest is used only for a KataConfig with spec.rollout. The admission policy
  # keel-nodestate restricts the agent to the NodeState of its own node.
  - apiGroups: [keel.tlspu.io]
    resources: [kataconfigs]
    verbs: [get]
  - apiGroups: [keel.tlspu.io]
    resources: [nodestates]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [keel.tlspu.io]
    resources: [nodestates/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: keel-kata-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: keel-kata-agent
subjects:
  - kind: ServiceAccount
    name: keel-kata-agent
    namespace: 5spot-system
---
# The source: one key of a ConfigMap or Secret. The controller checks that it
# exists. To deliver from another namespace, create this Role and its RoleBinding there.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-kata-agent
  namespace: 5spot-system
rules:
  - apiGroups: [""]
    resources: [configmaps, secrets]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-kata-agent
  namespace: 5spot-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-kata-agent
subjects:
  - kind: ServiceAccount
    name: keel-kata-agent
    namespace: 5spot-system
  - kind: ServiceAccount
    name: keel-controlplane
    namespace: keel-system
---
# Events about Nodes are in "default".
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-kata-agent-events
  namespace: default
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-kata-agent-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-kata-agent-events
subjects:
  - kind: ServiceAccount
    name: keel-kata-agent
    namespace: 5spot-system
---
# During an update, the agent checks that the kubelet renews its Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-kata-agent-leases
  namespace: kube-node-lease
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-kata-agent-leases
  namespace: kube-node-lease
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-kata-agent-leases
subjects:
  - kind: ServiceAccount
    name: keel-kata-agent
    namespace: 5spot-system
