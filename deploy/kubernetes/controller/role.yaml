---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: keel-controlplane
rules:
- apiGroups:
  - ""
  resources:
  - namespaces
  verbs:
  - get
- apiGroups:
  - ""
  resources:
  - nodes
  verbs:
  - get
  - list
  - patch
  - watch
- apiGroups:
  - ""
  resources:
  - pods
  verbs:
  - list
  - watch
- apiGroups:
  - ""
  resources:
  - pods/eviction
  verbs:
  - create
- apiGroups:
  - 5spot.finos.org
  resources:
  - scheduledmachines
  verbs:
  - list
  - watch
- apiGroups:
  - apiextensions.k8s.io
  resourceNames:
  - nodeconfigs.keel.tlspu.io
  resources:
  - customresourcedefinitions
  verbs:
  - get
- apiGroups:
  - apps
  resources:
  - daemonsets
  verbs:
  - get
- apiGroups:
  - coordination.k8s.io
  resourceNames:
  - kube-controller-manager
  - kube-scheduler
  resources:
  - leases
  verbs:
  - get
- apiGroups:
  - keel.tlspu.io
  resources:
  - kataconfigs
  verbs:
  - list
  - patch
  - watch
- apiGroups:
  - keel.tlspu.io
  resources:
  - kataconfigs/status
  verbs:
  - patch
- apiGroups:
  - keel.tlspu.io
  resources:
  - nodeconfigs
  verbs:
  - list
  - watch
- apiGroups:
  - keel.tlspu.io
  resources:
  - nodeconfigs/status
  verbs:
  - patch
  - summarize
- apiGroups:
  - keel.tlspu.io
  resources:
  - nodestates
  verbs:
  - assign
  - list
  - patch
  - watch
- apiGroups:
  - keel.tlspu.io
  resources:
  - rolloutpolicies
  verbs:
  - create
  - get
  - list
  - watch
- apiGroups:
  - keel.tlspu.io
  resources:
  - rolloutpolicies/status
  verbs:
  - update
- apiGroups:
  - networking.k8s.io
  resources:
  - networkpolicies
  verbs:
  - list
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-controlplane
  namespace: default
rules:
- apiGroups:
  - discovery.k8s.io
  resourceNames:
  - kubernetes
  resources:
  - endpointslices
  verbs:
  - get
- apiGroups:
  - events.k8s.io
  resources:
  - events
  verbs:
  - create
  - patch
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: keel-controlplane
  namespace: keel-system
rules:
- apiGroups:
  - ""
  resources:
  - events
  verbs:
  - create
  - patch
- apiGroups:
  - coordination.k8s.io
  resources:
  - leases
  verbs:
  - create
- apiGroups:
  - coordination.k8s.io
  resourceNames:
  - keel-controlplane
  resources:
  - leases
  verbs:
  - get
  - update
