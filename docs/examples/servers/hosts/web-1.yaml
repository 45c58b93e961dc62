node:
  name: web-1
  labels: {role: web}
