# Parts of files that others manage too: names in /etc/hosts, and one line.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: database-hosts
spec:
  prune: true
  type: block
  params:
    path: /etc/hosts
    marker: "# {mark} databases"
    content: |
      10.0.0.11 db-1
      10.0.0.12 db-2
  rollout:
    healthChecks:
      - getent hosts localhost
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: default-editor
spec:
  prune: true
  type: line
  params:
    path: /etc/environment
    match: ^EDITOR=
    line: EDITOR=/usr/bin/vim
  rollout: {}
