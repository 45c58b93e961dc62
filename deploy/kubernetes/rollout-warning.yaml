# Warns about a NodeConfig that would restart the kubelet or the container runtime on all
# nodes at once. It never rejects anything.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-rollout-warning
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
        has(object.spec.rollout) || object.spec.?mode.orValue('') == 'Audit' || !object.spec.?services.orValue([]).exists(unit,
        unit.matches('^(kubelet|containerd|crio|docker|cri-docker|k0sworker|k0scontroller|k3s|k3s-agent|rke2-agent|rke2-server)([.]service)?$'))
      message: >-
        this NodeConfig restarts the kubelet or the container runtime on all its nodes at once;
        add "rollout: {}" to its spec to update them in waves with automatic rollback
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-rollout-warning
spec:
  policyName: keel-rollout-warning
  validationActions: [Warn]
