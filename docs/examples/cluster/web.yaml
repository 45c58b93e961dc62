apiVersion: keel/v1
kind: Service
metadata:
  name: web
spec:
  replicas: 3
  port: 80
  updateStrategy: RollingUpdate
  minReadySeconds: 10
  template:
    image: docker.io/library/nginx:1.27
    files:
      - path: /etc/nginx/nginx.conf
        content: |
          events {}
          http { server { return 200 "version-1 $hostname $remote_addr\n"; } }
    readinessProbe:
      httpGet: {path: /, port: 80}
      periodSeconds: 1
    resources: {cpu: 0.25, memory: 128M}
    restartPolicy: Always
