# Restricts host access in 5spot-system to Keel's and 5-Spot's agents, and each of them
# to what it needs. This replaces 5-Spot's policy
# 5spot-agent-pod-security, which rejects the pods of keel-kata-agent.
#
# It also denies ephemeral containers in the agent's pod. It does not restrict images.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-kata-pod
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      # An update cannot change these fields, except to add ephemeral containers.
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [CREATE]
        scope: "*"
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods/ephemeralcontainers]
        operations: [UPDATE]
        scope: "*"
  variables:
    - name: spec
      expression: dyn(object.spec)
    - name: kata
      expression: variables.spec.?serviceAccountName.orValue('') in ['keel-kata-agent', '5spot-kata-config-agent']
    - name: reclaim
      expression: variables.spec.?serviceAccountName.orValue('') == '5spot-reclaim-agent'
    - name: agent
      expression: variables.kata || variables.reclaim
    - name: ephemeral
      expression: variables.spec.?ephemeralContainers.orValue([])
    # The securityContext of each container.
    - name: contexts
      expression: >-
        (variables.spec.containers + variables.spec.?initContainers.orValue([]) + variables.ephemeral).map(c, c.?securityContext.orValue({}))
  validations:
    - expression: "!variables.spec.?hostIPC.orValue(false)"
      reason: Forbidden
      message: 'hostIPC: not allowed in this namespace'
    - expression: variables.spec.?serviceAccountName.orValue('') == 'keel-kata-agent' || !variables.spec.?hostNetwork.orValue(false)
      reason: Forbidden
      message: 'hostNetwork: only keel-kata-agent may use it'
    - expression: variables.agent || !variables.spec.?hostPID.orValue(false)
      reason: Forbidden
      message: 'hostPID: only the agents may use it'
    - expression: variables.contexts.all(c, !c.?privileged.orValue(false) || variables.kata && c.?readOnlyRootFilesystem.orValue(false))
      reason: Forbidden
      message: 'privileged: only the kata agents may use it, with readOnlyRootFilesystem'
    - expression: >-
        variables.spec.?volumes.orValue([]).all(v, !has(v.hostPath)
        || variables.kata && v.hostPath.path == '/etc/k0s'
        || variables.reclaim && v.hostPath.path in ['/proc', '/etc/machine-id'])
      reason: Forbidden
      message: 'hostPath: the kata agents may mount /etc/k0s, 5spot-reclaim-agent /proc and /etc/machine-id, and others nothing'
    - expression: >-
        variables.contexts.all(c, c.?capabilities.?add.orValue([]).all(a, variables.reclaim && a == 'NET_ADMIN'))
      reason: Forbidden
      message: 'capabilities.add: only 5spot-reclaim-agent may add one, NET_ADMIN'
    - expression: >-
        variables.agent || (variables.contexts + [variables.spec.?securityContext.orValue({})]).all(c, c.?runAsUser.orValue(1) != 0)
      reason: Forbidden
      message: 'runAsUser: only the agents may be root'
    - expression: >-
        !variables.agent || variables.spec.?securityContext.?seccompProfile.?type.orValue('') == 'RuntimeDefault'
        && variables.contexts.all(c, c.?seccompProfile.?type.orValue('RuntimeDefault') == 'RuntimeDefault')
      reason: Forbidden
      message: 'seccompProfile: an agent needs RuntimeDefault'
    # They could use the mounts and the processes of the host.
    - expression: "!variables.agent || variables.ephemeral.size() == 0"
      reason: Forbidden
      message: 'ephemeralContainers: not allowed in agent pods'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-kata-pod
spec:
  policyName: keel-kata-pod
  validationActions: [Deny]
  matchResources:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: 5spot-system
