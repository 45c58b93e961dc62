# A web server with one page, at http://localhost:8080.
services:
  web:
    image: docker.io/library/nginx:${TAG:-1.27}
    restart: always
    ports:
      - 8080:80
    configs:
      - {source: page, target: /usr/share/nginx/html/index.html}

configs:
  page:
    content: |
      Hello from Keel
