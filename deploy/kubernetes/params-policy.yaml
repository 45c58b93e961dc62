# Rejects a parameter that is a number. YAML has changed it by then: 0644 is 420, and 1.10 is 1.1.
# The schema of a CRD cannot say "a string, a boolean or a list".
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: keel-nodeconfig-params
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [keel.tlspu.io]
        apiVersions: ["*"]
        resources: [nodeconfigs]
        operations: [CREATE, UPDATE]
        scope: "*"
  variables:
    - name: spec
      expression: dyn(object).spec
    # For each resource, the names of its invalid parameters.
    - name: invalid
      expression: >-
        ([variables.spec] + variables.spec.?resources.orValue([])).map(r, r.?params.orValue({})).map(p, p.filter(k,
        type(p[k]) == list ? p[k].exists(entry, type(entry) != string) : p[k] != null && type(p[k]) != string && type(p[k]) != bool))
        .filter(names, size(names) > 0)
  validations:
    - expression: size(variables.invalid) == 0
      messageExpression: >-
        'params.' + variables.invalid[0][0] + ': must be a string, a boolean or a list of strings: put a number in double quotes'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: keel-nodeconfig-params
spec:
  policyName: keel-nodeconfig-params
  validationActions: [Deny]
