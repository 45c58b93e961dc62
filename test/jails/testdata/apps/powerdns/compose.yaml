services:
  app:
    image: docker.io/apps/powerdns:${VERSION:-1}
    restart: always
    init: true
    environment: {PGPASSWORD: hunter2}
    ports: ["8080:8081", "53:53/udp"]
    depends_on: {migrate: {condition: service_completed_successfully}}
  migrate:
    image: docker.io/apps/powerdns:${VERSION:-1}
    command: migrate
    environment: {PGPASSWORD: hunter2}
    depends_on: {db: {condition: service_healthy}}
  db:
    image: docker.io/apps/postgres:${DB_VERSION:-1}
    restart: always
    environment: {POSTGRES_PASSWORD: hunter2}
    volumes: ["./data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -U postgres, interval: 10s, retries: 5}
