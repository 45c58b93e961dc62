# A file on every node, the command that checks it, and the service to restart after a
# change.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: sshd-keys-only
spec:
  prune: true
  type: file
  params:
    path: /etc/ssh/sshd_config.d/05-keys-only.conf
    mode: "0600"
    validate: sshd -t -f %s
    content: |
      PasswordAuthentication no
      PermitRootLogin prohibit-password
  services: [ssh.service]
  interval: 5m
  rollout:
    healthChecks:
      - sshd -t
