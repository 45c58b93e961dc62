# The permissions of the controller.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: keel-controlplane
  namespace: keel-system
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keel-controlplane
rules:
  # For counts and conditions in the status of NodeConfigs. The verb "summarize" has its
  # meaning from ../node-agent-policy.yaml. Never add update, patch or create on
  # nodeconfigs: whoever may write them is root on every node.
  - apiGroups: [keel.tlspu.io]
    resources: [nodeconfigs, nodestates]
    verbs: [list, watch]
  - apiGroups: [keel.tlspu.io]
    resources: [nodeconfigs/status]
    verbs: [patch, summarize]
  # For the delivery of kata configurations. policy.yaml restricts each patch to the label,
  # annotations and finalizer that this needs.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch, patch]
  - apiGroups: [keel.tlspu.io]
    resources: [kataconfigs]
    verbs: [list, watch, patch]
  - apiGroups: [keel.tlspu.io]
    resources: [kataconfigs/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  - apiGroups: [5spot.finos.org]
    resources: [scheduledmachines]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: keel-controlplane
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: keel-controlplane
subjects:
  - kind: ServiceAccount
    name: keel-controlplane
    namespace: keel-system
---
# The Lease of the instance that leads. RBAC cannot restrict "create" to a name.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-controlplane
  namespace: keel-system
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [keel-controlplane]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-controlplane
  namespace: keel-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-controlplane
subjects:
  - kind: ServiceAccount
    name: keel-controlplane
    namespace: keel-system
---
# Events about cluster-scoped objects, such as KataConfigs, are in "default".
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-controlplane-events
  namespace: default
rules:
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: keel-controlplane-events
  namespace: default
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: keel-controlplane-events
subjects:
  - kind: ServiceAccount
    name: keel-controlplane
    namespace: keel-system
---
# What the controller needs in a namespace with ScheduledMachines: the kubeconfigs of their
# clusters, and Events. Nothing binds it here, because it allows to read every Secret there.
# docs/concepts/controller.md has the RoleBinding, and how to allow single Secrets.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keel-controlplane-machines
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
