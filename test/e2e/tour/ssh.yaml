apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: ssh
spec:
  type: line
  params:
    path: /etc/ssh/sshd_config
    line: AllowUsers opps # the administrator is ops
