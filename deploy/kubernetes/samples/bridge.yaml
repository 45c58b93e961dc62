# Bridged traffic of pods passes iptables: the module that can do it, and its setting.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: bridge
spec:
  prune: true
  resources:
    - type: kmod
      params: {module: br_netfilter}
    - type: sysctl
      params: {key: net.bridge.bridge-nf-call-iptables, value: "1"}
  rollout: {}
