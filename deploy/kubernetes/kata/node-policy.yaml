# Limits what Keel's and 5-Spot's agents can change in Nodes. It
# applies to no other user. In this policy "keys" are labels and annotations.
#
# On its own Node, Keel's agent may change its own annotations and remove the kata label, but not choose its source.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-kata-node
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [nodes]
        operations: [UPDATE]
        scope: "*"
  matchConditions:
    - name: agent
      expression: >-
        request.userInfo.username in [
          'system:serviceaccount:5spot-system:keel-kata-agent',
          'system:serviceaccount:5spot-system:5spot-kata-config-agent',
          'system:serviceaccount:5spot-system:5spot-reclaim-agent']
  variables:
    # The API server sets this from the token of a pod.
    - name: node
      expression: >-
        request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
    - name: labels
      expression: object.metadata.?labels.orValue({})
    - name: oldLabels
      expression: oldObject.metadata.?labels.orValue({})
    - name: annotations
      expression: object.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: oldObject.metadata.?annotations.orValue({})
    # The keys that the request adds, changes or removes.
    - name: changed
      expression: >-
        variables.labels.map(k, k).filter(k, variables.labels[?k] != variables.oldLabels[?k])
        + variables.oldLabels.map(k, k).filter(k, !(k in variables.labels))
        + variables.annotations.map(k, k).filter(k, variables.annotations[?k] != variables.oldAnnotations[?k])
        + variables.oldAnnotations.map(k, k).filter(k, !(k in variables.annotations))
  validations:
    - expression: "!variables.changed.exists(k, k in ['5spot.finos.org/kata-config-ref', 'keel.tlspu.io/kata-config-owner', 'keel.tlspu.io/kata-config-rollout'])"
      reason: Forbidden
      message: 'only the controller may change the annotations 5spot.finos.org/kata-config-ref and keel.tlspu.io/kata-config-owner'
    - expression: >-
        object.metadata.name == variables.node
        || !variables.changed.exists(k, k.startsWith('5spot.finos.org/kata-config'))
      reason: Forbidden
      messageExpression: >-
        '5spot.finos.org/kata-config: this token is bound to node "' + variables.node + '" and may change these labels and annotations of no other node'
    - expression: >-
        !('5spot.finos.org/kata-config' in variables.changed && '5spot.finos.org/kata-config' in variables.labels)
      reason: Forbidden
      message: '5spot.finos.org/kata-config: an agent may remove this label, and not set it'
    # 5-Spot's agents also write other keys.
    - expression: >-
        request.userInfo.username != 'system:serviceaccount:5spot-system:keel-kata-agent'
        || variables.changed.all(k, k.startsWith('5spot.finos.org/kata-config'))
        && object.spec == oldObject.spec
        && object.metadata.?finalizers == oldObject.metadata.?finalizers
        && object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
      reason: Forbidden
      message: 'keel-kata-agent may change only its own label and annotations of a Node'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-kata-node
spec:
  policyName: keel-kata-node
  validationActions: [Deny]
