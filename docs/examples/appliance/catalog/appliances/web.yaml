manifest_version: 1
kind: appliance
name: web
title: Web
summary: A web server with an optional cache.
base: core
overlays:
  cache: {simple: disabled, cloud_simple: enabled, cloud_advanced: enabled}
processes:
  - name: nginx
    unit: nginx.service
    listen:
      - {port: 80, protocol: tcp, expose: public}
      - {port: 443, protocol: tcp, expose: public}
checks:
  - {name: home-page, process: nginx, type: http, address: loopback, port: 80, path: /, expect: 200, on_failure: alert}
options:
  - {name: theme, type: enum, values: [light, dark], default: light}
