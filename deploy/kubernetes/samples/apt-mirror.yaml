# A file with a password from a Secret. Only root can read the file. Keel shows neither
# its content nor the password.
apiVersion: v1
kind: Secret
metadata:
  name: apt-mirror
  namespace: keel-system
data:
  password: Y2hhbmdlLW1l # "change-me" in base64: printf %s PASSWORD | base64
---
apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: apt-mirror-login
spec:
  prune: true
  type: file
  params:
    path: /etc/apt/auth.conf.d/mirror.conf
    content: |
      machine mirror.example.com login node password {{ .Secrets.mirror.password }}
  secrets:
    - {namespace: keel-system, name: apt-mirror, as: mirror}
  rollout: {}
