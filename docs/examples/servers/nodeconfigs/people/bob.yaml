apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: bob
spec:
  prune: true
  type: user
  params:
    name: bob
    shell: /bin/bash
    authorizedKeys: |
      ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIPapvaelcFZlb/H8Lr7SjgOqfIb7ANr98zlofZY+pOvK bob@laptop
