apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: workers
spec:
  type: file
  params:
    path: /etc/shop.conf
    content: |
      workers = 8
