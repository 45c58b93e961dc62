node:
  name: web-2
  labels: {role: web}
vars:
  workers: "2"
