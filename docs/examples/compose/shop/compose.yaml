services:
  web:
    image: ${IMAGE:-shop}
    restart: always
    healthcheck:
      test: wget -qO /dev/null 127.0.0.1
    x-keel:
      ingress: {host: example.com, port: 80, tls: {email: ops@example.com}}
  worker:
    image: ${IMAGE:-shop}
    command: /app/work
    restart: always
  migrate:
    image: ${IMAGE:-shop}
    command: /app/migrate
    profiles: [jobs]
    restart: "no"
    volumes: [./data:/data]
