# A user for operators, who can read logs. Nobody can log in as this user until you add
# public keys, one a line.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: operator-account
spec:
  prune: true
  type: user
  params:
    name: keel-operator
    groups: systemd-journal
    authorizedKeys: ""
  rollout: {}
