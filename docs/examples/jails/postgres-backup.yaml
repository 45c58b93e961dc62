apiVersion: keel/v1
kind: Secret
metadata:
  name: backups
stringData:
  RESTIC_REPOSITORY: s3:https://s3.example.org/backups/postgres
  RESTIC_PASSWORD: change-this-too
  AWS_ACCESS_KEY_ID: example-key
  AWS_SECRET_ACCESS_KEY: example-secret
---
apiVersion: keel/v1
kind: Jail
metadata:
  name: postgres
spec:
  image: docker.io/library/postgres:15.7
  user: postgres
  env:
    - {name: POSTGRES_PASSWORD, value: change-me, sensitive: true}
  ports:
    - {containerPort: 5432, hostPort: 5432}
  volumes:
    - name: postgres-data
      mountPath: /var/lib/postgresql/data
      size: 1G
      backup:
        secret: backups
        every: 1h
        keep: {last: 2, daily: 7, monthly: 6}
  readinessProbe:
    exec: {command: [pg_isready, --host, 127.0.0.1]}
    timeoutSeconds: 5
  resources: {cpu: 1, memory: 512M}
  restartPolicy: Always
  stopGracePeriod: 1m
