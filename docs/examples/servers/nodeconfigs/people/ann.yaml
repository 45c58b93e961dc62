apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: ann
spec:
  prune: true
  type: user
  params:
    name: ann
    shell: /bin/bash
    authorizedKeys: |
      ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAILijbQMdeiXM8oaO3xs5quFqAVl/MBl8hC6vl/oy1m6M ann@laptop
