# Only on nodes with a label. A node cannot set labels with this prefix on itself. It
# can set most others, and could use them to select what is applied to it.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: database-memory
spec:
  prune: true
  type: file
  params:
    path: /etc/sysctl.d/60-database.conf
    mode: "0644"
    content: |
      vm.overcommit_memory = 2
      vm.swappiness = 1
  services: [systemd-sysctl.service]
  nodeSelector:
    matchLabels:
      node-restriction.kubernetes.io/pool: database
  rollout: {}
