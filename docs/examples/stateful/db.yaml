apiVersion: keel/v1
kind: Service
metadata:
  name: db
spec:
  replicas: 1
  port: 5432
  minReadySeconds: 0
  template:
    image: docker.io/library/postgres:15.7
    user: postgres
    env:
      - {name: POSTGRES_PASSWORD, value: change-me, sensitive: true}
    volumes:
      - name: data
        mountPath: /var/lib/postgresql/data
        size: 1G
        backup:
          secret: backups
          every: 1h
          keep: {last: 48, daily: 14, monthly: 6}
    readinessProbe:
      exec: {command: [pg_isready, --host, 127.0.0.1]}
      timeoutSeconds: 5
    resources: {cpu: 1, memory: 512M}
    restartPolicy: Always
    stopGracePeriod: 1m
