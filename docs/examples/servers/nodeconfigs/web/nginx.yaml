apiVersion: keel.tlspu.io/v1alpha1
kind: NodeConfig
metadata:
  name: nginx
spec:
  prune: true
  nodeSelector:
    matchLabels: {role: web}
  resources:
  - type: package
    params: {name: nginx}
  - type: file
    params:
      path: /etc/nginx/nginx.conf
      templateFile: files/nginx.conf
      mode: "0644"
      validate: nginx -t -c %s
  - type: service
    params: {unit: nginx, active: "true", enabled: "true"}
  reload: [nginx]
