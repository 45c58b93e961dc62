node:
  name: db-1
  labels: {role: db}
