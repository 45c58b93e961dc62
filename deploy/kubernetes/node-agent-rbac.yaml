# The permissions of a node agent. RBAC cannot restrict an agent to its own node;
# node-agent-policy.yaml does so for what it writes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: keel-node-agent
  namespace: keel-system
# The agents' pods request their token. Other pods get none by default.
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keel-node-agent
rules:
  - apiGroups: [keel.tlspu.io]
    resources: [nodeconfigs]
    verbs: [get, list, watch]
  - apiGroups: [keel.tlspu.io]
    resources: [nodeconfigs/status]
    verbs: [patch]
  # For rollouts and --status=node. The agent never deletes a NodeState: the Node owns it.
  - apiGroups: [keel.tlspu.io]
    resources: [nodestates]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [keel.tlspu.io]
    resources: [nodestates/status]
    verbs: [patch]
  # For .Node and the labels that nodeSelector matches.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # For .Cluster.ID and .Cluster.Name.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: keel-node-agent
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: keel-node-agent
subjects:
  - kind: ServiceAccount
    name: keel-node-agent
    namespace: keel-system
---
# Template data: every ConfigMap and Secret of this namespace. To allow single
# ones, name them: the agent requests each by name.
#   resourceNames: [site, registry-password]
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-node-agent-data
  namespace: keel-system
rules:
  - apiGroups: [""]
    resources: [configmaps, secrets]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-node-agent-data
  namespace: keel-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-node-agent-data
subjects:
  - kind: ServiceAccount
    name: keel-node-agent
    namespace: keel-system
---
# Events about cluster-scoped objects, such as NodeConfigs, are in "default".
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-node-agent-events
  namespace: default
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-node-agent-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-node-agent-events
subjects:
  - kind: ServiceAccount
    name: keel-node-agent
    namespace: keel-system
---
# During an update, the agent checks that the kubelet renews its Lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-node-agent-leases
  namespace: kube-node-lease
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-node-agent-leases
  namespace: kube-node-lease
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-node-agent-leases
subjects:
  - kind: ServiceAccount
    name: keel-node-agent
    namespace: keel-system
