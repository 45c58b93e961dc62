# The message that people see when they log in. The name of the operating system is a
# fact; `keel node facts` shows it.
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: motd
spec:
  type: file
  params:
    path: /etc/motd
    content: |
      {{ .OS.PrettyName }}. Keel manages this file and reverts manual changes.
  interval: 5m
