#!/bin/sh
# Declares two Services, and an Ingress that the memory driver cannot serve.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 5 -subj /CN=shop \
	-addext subjectAltName=DNS:shop.example.com -keyout shop.key -out shop.crt
keel apply -f - <<EOF
apiVersion: keel/v1
kind: Service
metadata: {name: web}
spec:
  replicas: 3
  port: 80
  template: {image: base/web, command: [/bin/web, hunter2], resources: {cpu: 0.25, memory: 512M}, restartPolicy: Always}
---
apiVersion: keel/v1
kind: Service
metadata: {name: db}
spec:
  replicas: 1
  port: 5432
  template:
    image: base/web
    command: [/bin/db]
    files: [{path: /etc/password, content: hunter2}]
    volumes: [{name: data, mountPath: /data, size: 8G}]
    resources: {cpu: 0.5, memory: 1G}
    restartPolicy: Always
---
apiVersion: keel/v1
kind: Ingress
metadata: {name: shop}
spec:
  host: shop.example.com
  node: host-1
  backend: {service: web, port: 80}
  tls:
    certificate: |
$(sed 's/^/      /' shop.crt)
    key: |
$(sed 's/^/      /' shop.key)
EOF
