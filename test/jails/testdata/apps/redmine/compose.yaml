services:
  app:
    image: docker.io/apps/redmine:${VERSION:-1}
    restart: always
    environment: {PGPASSWORD: hunter2}
    ports: ["8080:3000"]
    depends_on: {db: {condition: service_healthy}}
    healthcheck: {test: "netstat -ltn | grep :3000", start_period: 3m, start_interval: 1s}
  db:
    image: docker.io/apps/postgres:${DB_VERSION:-1}
    restart: always
    environment: {POSTGRES_PASSWORD: hunter2}
    volumes: ["./data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -U postgres, interval: 10s, retries: 5}
