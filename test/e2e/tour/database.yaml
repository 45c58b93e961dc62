apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: database
spec:
  resources:
    - name: address
      type: line
      params: {path: /etc/hosts, line: 192.0.2.7 db}
    - name: port
      type: line
      params: {path: /etc/db.conf, line: port = 5433} # the host has no such file
  rollout: {}
