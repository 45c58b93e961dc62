apiVersion: keel/v1
kind: Jail
metadata:
  name: postgres
spec:
  image: docker.io/library/postgres:15.8
  user: postgres
  env:
    - {name: POSTGRES_PASSWORD, value: change-me, sensitive: true}
  ports:
    - {containerPort: 5432, hostPort: 5432}
  volumes:
    - {name: postgres-data, mountPath: /var/lib/postgresql/data, size: 1G}
  readinessProbe:
    exec: {command: [pg_isready, --host, 127.0.0.1]}
    timeoutSeconds: 5
  updateTrial:
    progressDeadlineSeconds: 120
  resources: {cpu: 1, memory: 512M}
  restartPolicy: Always
  stopGracePeriod: 1m
