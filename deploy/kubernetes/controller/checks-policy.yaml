# Lets the controller create the check Pod and no other Pod. The standard "restricted" alone would allow any image, and
# volumes that reach a node's disks. These policies apply to no other user.
#
# A policy sees the Pod after mutating admission. So it also allows harmless additions that many clusters make, such as
# a default priority class, proxy variables and pull Secrets.
#
# The controller creates Pods only in keel-system-checks, which enforces that standard, and has no Secrets and no roles.
# The two policies allow only keel check-pod there, from the repository of the node agent's image, for five minutes,
# without volumes or a critical priority.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-check-pod
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [CREATE]
        scope: "*"
  matchConditions:
    - name: controller
      expression: request.userInfo.username == 'system:serviceaccount:keel-system:keel-controlplane'
  variables:
    - name: metadata
      expression: dyn(object).metadata
    - name: spec
      expression: dyn(object).spec
  validations:
    # The label subjects the Pod to the NetworkPolicy. Annotations of network plugins could attach it to other networks.
    - expression: >-
        variables.metadata.?labels[?'app.kubernetes.io/name'].orValue('') == 'keel-check'
        && variables.metadata.?annotations.orValue({}).all(k, !k.contains('cni'))
      reason: Forbidden
      message: 'metadata: a check Pod has the label keel-check, and no annotations for a network plugin'
    - expression: >-
        variables.spec.all(f, f in ['activeDeadlineSeconds', 'affinity', 'automountServiceAccountToken', 'containers',
        'dnsConfig', 'dnsPolicy', 'enableServiceLinks', 'hostUsers', 'imagePullSecrets', 'nodeName', 'nodeSelector',
        'preemptionPolicy', 'priority', 'priorityClassName', 'restartPolicy', 'schedulerName', 'securityContext',
        'serviceAccount', 'serviceAccountName', 'terminationGracePeriodSeconds', 'tolerations'])
      reason: Forbidden
      message: 'spec: a check Pod has no volumes, init containers, runtime class or other additional fields'
    # The kubelet evicts other pods to make room for a critical one, and the scheduler does so for any higher priority.
    - expression: has(variables.spec.nodeName) && !variables.spec.?priorityClassName.orValue('').startsWith('system-')
      reason: Forbidden
      message: 'spec: a check Pod names its node, and has no critical priority class'
    - expression: variables.spec.?activeDeadlineSeconds.orValue(301) <= 300
      reason: Forbidden
      message: 'spec.activeDeadlineSeconds: a check Pod ends within five minutes'
    - expression: >-
        variables.spec.containers.all(c, c.name in ['listen', 'connect']
        && c.all(f, f in ['args', 'env', 'image', 'imagePullPolicy', 'name', 'resources', 'securityContext',
        'terminationMessagePath', 'terminationMessagePolicy'])
        && c.?args[?0].orValue('') == 'check-pod'
        && c.?env.orValue([]).all(e, !e.?valueFrom.?secretKeyRef.hasValue()))
      reason: Forbidden
      message: 'spec.containers: a check Pod runs only keel check-pod, without sidecars or Secrets'
    - expression: >-
        variables.spec.containers.all(c, ['cpu', 'memory'].all(r, c.resources.?requests[?r].orValue('') == '0')
        && c.resources.?limits.?cpu.orValue('') == '1' && c.resources.?limits.?memory.orValue('') == '128Mi'
        && c.resources.limits.all(r, r in ['cpu', 'memory', 'ephemeral-storage']))
      reason: Forbidden
      message: 'spec.containers: a check Pod reserves no resources, and has fixed limits'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-check-pod
spec:
  policyName: keel-check-pod
  validationActions: [Deny]
---
# Compares the check Pod's image with the node agent's. The tag may differ, because nodes run two versions during an upgrade.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-check-image
spec:
  failurePolicy: Fail
  paramKind:
    apiVersion: apps/v1
    kind: DaemonSet
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods]
        operations: [CREATE]
        scope: "*"
  matchConditions:
    - name: controller
      expression: request.userInfo.username == 'system:serviceaccount:keel-system:keel-controlplane'
  variables:
    # The pattern matches an image's name without its tag and digest.
    - name: repositories
      expression: params.spec.template.spec.containers.map(c, c.image.find('^([^@]*/)?[^:@/]+'))
  validations:
    - expression: object.spec.containers.all(c, c.image.find('^([^@]*/)?[^:@/]+') in variables.repositories)
      reason: Forbidden
      message: 'spec.containers: the image of a check Pod must come from the same repository as that of keel-node-agent'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-check-image
spec:
  policyName: keel-check-image
  paramRef:
    name: keel-node-agent
    namespace: keel-system
    # A cluster may run only the kata agent. The controller cannot delete the DaemonSet.
    parameterNotFoundAction: Allow
  validationActions: [Deny]
