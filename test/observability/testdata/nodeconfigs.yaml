apiVersion: v1
kind: Namespace
metadata: {name: keel-system}
---
apiVersion: v1
kind: Secret
metadata: {name: backup, namespace: keel-system}
stringData: {password: hunter2}
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: motd}
spec:
  type: file
  params: {path: /etc/motd, content: Welcome}
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: ssh-hardening}
spec:
  type: file
  params: {path: /etc/ssh/sshd_config.d/keel.conf, content: PermitRootLogin no}
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: backup}
spec:
  type: file
  nodeSelector: {matchLabels: {pool: db}}
  secrets: [{namespace: keel-system, name: backup, as: s}]
  params: {path: /etc/backup.conf, content: "{{ .Secrets.s.password }} hunter2"}
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata: {name: registry-ca}
spec:
  type: file
  nodeSelector: {matchLabels: {pool: web}}
  rollout: {paused: true}
  params: {path: /etc/registry.crt, content: renewed}
