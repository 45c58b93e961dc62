apiVersion: keel/v1
kind: Jail
metadata:
  name: mariadb
spec:
  image: docker.io/library/mariadb:10.11
  env:
    - {name: MARIADB_DATABASE, value: app}
    - {name: MARIADB_USER, value: app}
    - {name: MARIADB_PASSWORD, value: change-me, sensitive: true}
    - {name: MARIADB_RANDOM_ROOT_PASSWORD, value: "1"}
  volumes:
    - name: mariadb-data
      mountPath: /var/lib/mysql
      backup:
        secret: backups
        every: 1h
        verifyEvery: 24h
        keep: {last: 48, daily: 14, monthly: 6}
        dump: {database: mariadb}
  # TCP, because the server that initializes the volume has only a socket.
  readinessProbe:
    exec: {command: [sh, -c, MYSQL_PWD=$MARIADB_PASSWORD exec mariadb -h 127.0.0.1 -u app -e 'do 1']}
    timeoutSeconds: 5
  stopGracePeriod: 1m
