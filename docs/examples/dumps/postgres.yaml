apiVersion: keel/v1
kind: Jail
metadata:
  name: postgres
spec:
  image: docker.io/library/postgres:15.7
  user: postgres
  env:
    - {name: POSTGRES_PASSWORD, value: change-me, sensitive: true}
  volumes:
    - name: postgres-data
      mountPath: /var/lib/postgresql/data
      backup:
        secret: backups
        every: 1h
        verifyEvery: 24h
        keep: {last: 48, daily: 14, monthly: 6}
        dump: {database: postgres}
  # TCP, because the server that initializes the volume has only a socket.
  readinessProbe:
    exec: {command: [pg_isready, --host, 127.0.0.1]}
    timeoutSeconds: 5
  stopGracePeriod: 1m
