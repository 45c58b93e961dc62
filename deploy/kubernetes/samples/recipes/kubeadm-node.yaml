# Prepares a host for kubeadm: no swap, bridged and forwarded traffic, and helper programs.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: kubeadm-node
spec:
  prune: true
  resources:
    - name: no-swap
      type: swap
      params: {ensure: absent}
    - name: no-swap-units # zram and GPT swap partitions are not in fstab
      type: service
      params: {unit: swap.target, masked: "true"}
    - name: overlay
      type: kmod
      params: {module: overlay}
    - name: br-netfilter
      type: kmod
      params: {module: br_netfilter}
    - name: networking # the net.bridge keys appear with the module
      type: sysctl
      params:
        values: |
          net.bridge.bridge-nf-call-iptables = 1
          net.bridge.bridge-nf-call-ip6tables = 1
          net.ipv4.ip_forward = 1
    - name: tools-debian
      type: package
      when: '{{ eq .OS.ID "debian" "ubuntu" }}'
      params: {names: conntrack socat}
    - name: tools-rhel
      type: package
      when: '{{ not (eq .OS.ID "debian" "ubuntu") }}'
      params: {names: conntrack-tools socat}
    - name: manifests
      type: directory
      params: {path: /etc/kubernetes/manifests}
  rollout: {}
