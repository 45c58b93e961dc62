services:
  web:
    image: docker.io/apps/nginx:1
    restart: always
    ports: ["8080:80"]
    depends_on: [app]
  app:
    image: docker.io/apps/wordpress:${VERSION:-1}
    restart: always
    environment: {DB_PASSWORD: hunter2}
    depends_on: {db: {condition: service_healthy}}
  db:
    image: docker.io/apps/mariadb:${DB_VERSION:-1}
    restart: always
    environment: {MARIADB_PASSWORD: hunter2}
    volumes: ["data:/var/lib/mysql"]
    healthcheck:
      test: mariadb -h 127.0.0.1 -u app -p$$MARIADB_PASSWORD -e "do 1"
      start_period: 2m
      start_interval: 1s
volumes:
  data:
