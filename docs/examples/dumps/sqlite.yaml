apiVersion: keel/v1
kind: Jail
metadata:
  name: sqlite
spec:
  # Your application, with the sqlite3 program.
  image: docker.io/example/notes:1
  volumes:
    - name: sqlite-data
      mountPath: /data
      backup:
        secret: backups
        every: 1h
        verifyEvery: 24h
        keep: {last: 48, daily: 14, monthly: 6}
        dump:
          # sqlite3 exits with 0 after a damaged table, but its last line then is no COMMIT.
          command:
            - sh
            - -c
            - |
              sqlite3 -readonly /data/app.db '.timeout 60000' \
                "select 'PRAGMA user_version=' || user_version || ';' from pragma_user_version" .dump |
                awk '{ print; last = $0 } END { exit last != "COMMIT;" }'
          # The application has already created its tables, so they are replaced as a whole.
          restore:
            - sh
            - -ec
            - |
              sqlite3 -bail /data/restored.db
              sqlite3 -bail /data/app.db '.timeout 60000' '.restore /data/restored.db'
              rm /data/restored.db
  readinessProbe:
    exec: {command: [sqlite3, -readonly, /data/app.db, select count(*) from sqlite_master]}
    timeoutSeconds: 5
