apiVersion: keel/v1
kind: Ingress
metadata:
  name: site
spec:
  host: example.com
  node: node-1
  backend: {service: web, port: 80}
  tls:
    email: ops@example.com
