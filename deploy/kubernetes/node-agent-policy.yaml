# A user who may write the status of NodeConfigs, but not update NodeConfigs, may change
# or remove only the entry of one node: the one that the token is bound to. The policy
# applies to every ServiceAccount without the verb "summarize", see the next policy.
#
# The policies in this file read the node's name from the pod's token, which needs Kubernetes 1.32, and deny a request
# that they cannot evaluate. An agent may not set an observedGeneration above the generation. Its NodeState may have no
# labels, annotations or finalizers, and it may not change the spec, which holds its slot.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-nodeconfig-status
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodeconfigs/status]
        operations: ["*"]
        scope: "*"
  matchConditions:
    - name: may-not-update-nodeconfigs
      expression: >-
        !authorizer.group('keel.tlspu.io').resource('nodeconfigs').name(request.name).check('update').allowed()
    - name: may-not-summarize
      expression: >-
        !authorizer.group('keel.tlspu.io').resource('nodeconfigs').subresource('status').name(request.name).check('summarize').allowed()
  variables:
    # The API server sets this from the token of a pod.
    - name: node
      expression: >-
        request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: status
      expression: dyn(object).?status.orValue({})
    - name: oldStatus
      expression: dyn(oldObject).?status.orValue({})
    - name: nodes
      expression: variables.status.?nodes.orValue({})
    - name: oldNodes
      expression: variables.oldStatus.?nodes.orValue({})
  validations:
    - expression: variables.node != ''
      reason: Forbidden
      message: >-
        this token is not bound to a node: use the token of a pod, which the kubelet renews
    - expression: >-
        variables.nodes.all(n, n == variables.node || n in variables.oldNodes && variables.nodes[n] == variables.oldNodes[n])
        && variables.oldNodes.all(n, n == variables.node || n in variables.nodes)
      reason: Forbidden
      messageExpression: >-
        'status.nodes: this token is bound to node "' + variables.node + '" and may write the entry of no other node'
    - expression: >-
        variables.status.all(f, f in ['nodes', 'observedGeneration'] || f in variables.oldStatus && variables.status[f] == variables.oldStatus[f])
        && variables.oldStatus.all(f, f in ['nodes', 'observedGeneration'] || f in variables.status)
      reason: Forbidden
      message: 'status: a node agent may write nodes and observedGeneration only'
    # It never decreases, so a wrong value ahead of the generation would stay. If one is
    # already there, as in a restored status, agents can still write their entries.
    - expression: >-
        variables.status.?observedGeneration.orValue(0) <= object.metadata.generation
        || variables.status.?observedGeneration.orValue(0) == variables.oldStatus.?observedGeneration.orValue(0)
      reason: Forbidden
      message: 'status.observedGeneration: is newer than the NodeConfig'
    # The server limits the field managers of patches to ten, but not those of
    # server-side apply.
    - expression: >-
        object.metadata.?managedFields.orValue([]).filter(m, m.operation == 'Apply').size()
        <= oldObject.metadata.?managedFields.orValue([]).filter(m, m.operation == 'Apply').size()
      reason: Forbidden
      message: 'a node agent writes its status by merge patch, not by server-side apply'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-nodeconfig-status
spec:
  policyName: keel-nodeconfig-status
  validationActions: [Deny]
---
# The controller summarizes the results of all nodes. It has the verb "summarize" on
# nodeconfigs/status, and may change counts and conditions and remove entries of nodes. It
# writes no entry, so it cannot forge a result.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-nodeconfig-summary
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodeconfigs/status]
        operations: ["*"]
        scope: "*"
  matchConditions:
    - name: may-not-update-nodeconfigs
      expression: >-
        !authorizer.group('keel.tlspu.io').resource('nodeconfigs').name(request.name).check('update').allowed()
    - name: may-summarize
      expression: >-
        authorizer.group('keel.tlspu.io').resource('nodeconfigs').subresource('status').name(request.name).check('summarize').allowed()
  variables:
    - name: status
      expression: dyn(object).?status.orValue({})
    - name: oldStatus
      expression: dyn(oldObject).?status.orValue({})
    - name: nodes
      expression: variables.status.?nodes.orValue({})
    - name: oldNodes
      expression: variables.oldStatus.?nodes.orValue({})
  validations:
    - expression: variables.nodes.all(n, n in variables.oldNodes && variables.nodes[n] == variables.oldNodes[n])
      reason: Forbidden
      message: 'status.nodes: the controller may remove entries; only the agent of a node writes one'
    - expression: >-
        variables.status.all(f, f in ['nodes', 'types', 'counts', 'conditions', 'observedGeneration'] || f in variables.oldStatus && variables.status[f] == variables.oldStatus[f])
        && variables.oldStatus.all(f, f in ['nodes', 'types', 'counts', 'conditions', 'observedGeneration'] || f in variables.status)
      reason: Forbidden
      message: 'status: the controller may write counts and conditions, and remove nodes'
    - expression: >-
        variables.status.?observedGeneration.orValue(0) in [object.metadata.generation, variables.oldStatus.?observedGeneration.orValue(0)]
      reason: Forbidden
      message: 'status.observedGeneration: must be the generation of the NodeConfig'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-nodeconfig-summary
spec:
  policyName: keel-nodeconfig-summary
  validationActions: [Deny]
---
# A user who may write NodeStates, but not update NodeConfigs, may write only that of
# the node that the token is bound to, with that Node as its only owner. Permissions
# alone decide who may delete one: the garbage collector does.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-nodestate
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodestates, nodestates/status]
        operations: [CREATE, UPDATE]
        scope: "*"
  matchConditions:
    - name: may-not-update-nodeconfigs
      expression: >-
        !authorizer.group('keel.tlspu.io').resource('nodeconfigs').check('update').allowed()
    - name: may-not-assign
      expression: >-
        !authorizer.group('keel.tlspu.io').resource('nodestates').check('assign').allowed()
  variables:
    - name: node
      expression: >-
        request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: meta
      expression: dyn(object.metadata)
    - name: oldMeta
      expression: 'oldObject == null ? dyn({}) : dyn(oldObject.metadata)'
    - name: owners
      expression: variables.meta.?ownerReferences.orValue([])
  validations:
    - expression: variables.node != ''
      reason: Forbidden
      message: >-
        this token is not bound to a node: use the token of a pod, which the kubelet renews
    - expression: variables.meta.name == variables.node
      reason: Forbidden
      messageExpression: >-
        'this token is bound to node "' + variables.node + '" and may write the NodeState of no other node'
    - expression: >-
        ['slot', 'accepted', 'confirmedReboot', 'observation', 'checkPod', 'connectionRequest'].all(f,
        dyn(object).?spec[?f] == (oldObject == null ? optional.none() : dyn(oldObject).?spec[?f]))
      reason: Forbidden
      message: 'spec.slot: only the controller assigns a slot to a node'
    - expression: >-
        dyn(object).?status.?acceptedSlotID.orValue(0) in
        [dyn(object).?spec.?slot.?id.orValue(0), oldObject == null ? 0 : dyn(oldObject).?status.?acceptedSlotID.orValue(0)]
      reason: Forbidden
      message: 'status.acceptedSlotID: must be the ID of spec.slot'
    - expression: >-
        variables.owners == variables.oldMeta.?ownerReferences.orValue([])
        || variables.owners.size() <= 1
        && variables.owners.all(o, o.apiVersion == 'v1' && o.kind == 'Node' && o.name == variables.node && !o.?blockOwnerDeletion.orValue(false))
      reason: Forbidden
      messageExpression: >-
        'metadata.ownerReferences: a NodeState has one owner, the Node "' + variables.node + '", whose deletion it does not block'
    - expression: >-
        ['finalizers', 'labels', 'annotations'].all(f, variables.meta[?f].orValue([]) == variables.oldMeta[?f].orValue([]))
      reason: Forbidden
      message: 'metadata: a node agent leaves finalizers, labels and annotations alone'
    - expression: >-
        variables.meta.?managedFields.orValue([]).filter(m, m.operation == 'Apply').size()
        <= variables.oldMeta.?managedFields.orValue([]).filter(m, m.operation == 'Apply').size()
      reason: Forbidden
      message: 'a node agent writes its NodeState by merge patch, not by server-side apply'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-nodestate
spec:
  policyName: keel-nodestate
  validationActions: [Deny]
---
# The controller has the verb "assign" on nodestates, and may change only their spec.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-nodestate-slot
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodestates, nodestates/status]
        operations: [CREATE, UPDATE]
        scope: "*"
  matchConditions:
    - name: may-assign-but-not-update-nodeconfigs
      expression: >-
        authorizer.group('keel.tlspu.io').resource('nodestates').check('assign').allowed()
        && !authorizer.group('keel.tlspu.io').resource('nodeconfigs').check('update').allowed()
  validations:
    - expression: >-
        oldObject != null && dyn(object).?status == dyn(oldObject).?status
        && ['ownerReferences', 'finalizers', 'labels', 'annotations'].all(f, dyn(object.metadata)[?f] == dyn(oldObject.metadata)[?f])
      reason: Forbidden
      message: 'the controller may change only the spec of a NodeState'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-nodestate-slot
spec:
  policyName: keel-nodestate-slot
  validationActions: [Deny]
