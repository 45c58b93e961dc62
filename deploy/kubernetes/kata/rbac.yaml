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
