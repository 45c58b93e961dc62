# A symlink.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: timezone
spec:
  prune: true
  type: link
  params:
    path: /etc/localtime
    target: /usr/share/zoneinfo/Europe/Zurich
  rollout: {}
