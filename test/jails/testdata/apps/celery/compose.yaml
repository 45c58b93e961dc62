x-python: &python
  image: docker.io/apps/celery:${VERSION:-1}
  restart: always
  init: true
  volumes: ["./notes.py:/app/notes.py:ro"]
  depends_on: {db: {condition: service_healthy}}
services:
  app:
    <<: *python
    command: notes.py
    ports: ["8080:80"]
  worker:
    <<: *python
    command: -m celery -A notes worker --pool solo --without-mingle
  db:
    image: docker.io/apps/redis:${DB_VERSION:-1}
    restart: always
    volumes: ["data:/data"]
    healthcheck: {test: redis-cli ping, interval: 2s}
volumes:
  data:
