services:
  app:
    image: docker.io/apps/pushgateway:${VERSION:-1}
    restart: always
    ports: ["9091:9091"]
  db:
    image: docker.io/apps/prometheus:${DB_VERSION:-1}
    restart: always
    ports: ["8080:9090"]
    volumes: ["./prometheus.yml:/etc/prometheus/prometheus.yml:ro", "./data:/prometheus"]
    healthcheck: {test: "wget -qO- http://127.0.0.1:9090/-/ready", interval: 2s, retries: 10}
