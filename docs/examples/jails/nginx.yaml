apiVersion: keel/v1
kind: Jail
metadata:
  name: nginx
spec:
  image: docker.io/library/nginx:1.27
  files:
    - path: /usr/share/nginx/html/index.html
      content: |
        Hello from a jail
  ports:
    - {containerPort: 80, hostPort: 8080}
  readinessProbe:
    httpGet: {path: /, port: 80}
  resources: {cpu: 1, memory: 256M}
  restartPolicy: Always
