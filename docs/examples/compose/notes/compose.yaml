# A worker writes a row to PostgreSQL every second, and renders a page that the web server serves.
x-client: &client
  image: docker.io/library/postgres:15.8
  environment:
    PGHOST: db
    PGUSER: postgres
    PGPASSWORD: ${DB_PASSWORD:?choose a password}

services:
  db:
    image: docker.io/library/postgres:15.8
    restart: always
    user: postgres
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?choose a password}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: PGPASSWORD=$$POSTGRES_PASSWORD psql -h 127.0.0.1 -c select
      interval: 2s
      timeout: 5s
      start_period: 2m
      start_interval: 1s

  migrate:
    <<: *client
    entrypoint: [psql, -c, create table if not exists notes (id serial)]
    depends_on:
      db:
        condition: service_healthy

  worker:
    <<: *client
    restart: always
    init: true
    entrypoint:
      - sh
      - -ec
      - |
        while sleep 1; do
          psql -qAt -c "insert into notes default values returning 'note ' || id" >/pages/next
          mv /pages/next /pages/index.html
        done
    volumes:
      - pages:/pages
    depends_on:
      migrate:
        condition: service_completed_successfully

  web:
    image: docker.io/library/nginx:1.27
    restart: always
    ports:
      - 8080:80
    volumes:
      - pages:/usr/share/nginx/html:ro
    depends_on:
      - worker

volumes:
  data:
  pages:
