# A suspended NodeConfig: every node reports "suspended" until suspend is false or
# removed. It declares that a file is absent. Deleting the NodeConfig would not bring
# the file back.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: no-old-backup
spec:
  prune: true
  type: file
  params:
    path: /etc/cron.d/old-backup
    ensure: absent
  suspend: true
  rollout: {}
