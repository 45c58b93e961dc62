# A unit that is stopped and does not start at boot.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: no-apt-daily
spec:
  prune: true
  type: service
  params:
    unit: apt-daily.timer
    enabled: "false"
    active: "false"
  rollout: {}
