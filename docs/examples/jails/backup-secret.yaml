apiVersion: keel/v1
kind: Secret
metadata:
  name: backups
stringData:
  RESTIC_REPOSITORY: s3:https://s3.example.org/backups/postgres
  RESTIC_PASSWORD: change-this-too
  AWS_ACCESS_KEY_ID: example-key
  AWS_SECRET_ACCESS_KEY: example-secret
