# Refuses NodeConfigs that would change all their nodes at once. It is optional: apply this file,
# or set the chart's value requireRollout. An older NodeConfig can still be labelled, suspended and deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-require-rollout
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodeconfigs]
        operations: [CREATE, UPDATE]
        scope: "*"
  validations:
    - expression: >-
        has(object.spec.rollout) || object.spec.?mode.orValue('') == 'Audit' || object.spec.?suspend.orValue(false)
        || oldObject != null && object.metadata.generation == oldObject.metadata.generation
      message: 'this cluster requires a rollout: add "rollout: {}" to the spec'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-require-rollout
spec:
  policyName: keel-require-rollout
  validationActions: [Deny]
