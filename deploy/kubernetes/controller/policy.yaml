# Limits the controller's writes to Nodes and KataConfigs. RBAC cannot restrict it to single
# labels. It applies to no other user. "Keys" are labels and annotations.
#
# The controller may change only the kata label, its own annotations, cordons and finalizer, and the two annotations for
# autoscalers. It may remove the startup taint, but not add it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-controlplane
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [nodes]
        operations: [UPDATE]
        scope: "*"
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [kataconfigs]
        operations: [UPDATE]
        scope: "*"
  matchConditions:
    - name: controller
      expression: request.userInfo.username == 'system:serviceaccount:keel-system:keel-controlplane'
  variables:
    - name: new
      expression: dyn(object)
    - name: old
      expression: dyn(oldObject)
    - name: labels
      expression: variables.new.metadata.?labels.orValue({})
    - name: oldLabels
      expression: variables.old.metadata.?labels.orValue({})
    - name: annotations
      expression: variables.new.metadata.?annotations.orValue({})
    - name: oldAnnotations
      expression: variables.old.metadata.?annotations.orValue({})
    # The keys that the request adds, changes or removes.
    - name: changed
      expression: >-
        variables.labels.map(k, k).filter(k, variables.labels[?k] != variables.oldLabels[?k])
        + variables.oldLabels.map(k, k).filter(k, !(k in variables.labels))
        + variables.annotations.map(k, k).filter(k, variables.annotations[?k] != variables.oldAnnotations[?k])
        + variables.oldAnnotations.map(k, k).filter(k, !(k in variables.annotations))
    - name: keys
      expression: >-
        request.resource.resource == 'nodes'
        ? ['5spot.finos.org/kata-config', '5spot.finos.org/kata-config-ref', 'keel.tlspu.io/kata-config-owner',
        'keel.tlspu.io/kata-config-rollout', 'keel.tlspu.io/cordoned-for', 'keel.tlspu.io/protected-by',
        'cluster-autoscaler.kubernetes.io/scale-down-disabled', 'karpenter.sh/do-not-disrupt'] : []
    - name: own
      expression: "request.resource.resource == 'kataconfigs' ? ['keel.tlspu.io/kata-config'] : []"
    - name: finalizers
      expression: variables.new.metadata.?finalizers.orValue([]).filter(f, !(f in variables.own))
    - name: oldFinalizers
      expression: variables.old.metadata.?finalizers.orValue([]).filter(f, !(f in variables.own))
  validations:
    - expression: variables.changed.all(k, k in variables.keys)
      reason: Forbidden
      message: 'keel-controlplane may change only its own label and annotations of a Node'
    - expression: >-
        (variables.new.spec.map(f, f) + variables.old.spec.map(f, f)).all(f,
        f in ['unschedulable', 'taints'] || variables.new.spec[?f] == variables.old.spec[?f])
        && variables.new.spec.?taints.orValue([]) in [dyn(variables.old.spec.?taints.orValue([])),
        dyn(variables.old.spec.?taints.orValue([]).filter(t, t.key != 'keel.tlspu.io/not-ready'))]
      reason: Forbidden
      message: 'spec: keel-controlplane may only cordon a Node and remove its startup taint'
    - expression: >-
        variables.old.spec.?unschedulable.orValue(false) && !('keel.tlspu.io/cordoned-for' in variables.oldAnnotations)
        ? variables.new.spec.?unschedulable.orValue(false) && !('keel.tlspu.io/cordoned-for' in variables.annotations)
        : !variables.new.spec.?unschedulable.orValue(false) || 'keel.tlspu.io/cordoned-for' in variables.annotations
      reason: Forbidden
      message: 'spec.unschedulable: keel-controlplane must annotate its cordons, and may lift no others'
    - expression: >-
        variables.finalizers == variables.oldFinalizers
        && variables.new.metadata.?ownerReferences == variables.old.metadata.?ownerReferences
      reason: Forbidden
      message: 'metadata: keel-controlplane may change only its own finalizer of a KataConfig'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-controlplane
spec:
  policyName: keel-controlplane
  validationActions: [Deny]
