apiVersion: keel/v1
kind: Ingress
metadata:
  name: site
spec:
  host: example.com
  aliases: ["*.example.com"]
  backend: {service: web, port: 80}
  tls:
    email: ops@example.com
