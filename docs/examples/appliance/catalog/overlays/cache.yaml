manifest_version: 1
kind: overlay
name: cache
title: Cache
summary: Redis on the loopback interface.
provides: {engine: redis}
processes:
  - name: redis
    unit: redis-server.service
    listen: [{port: 6379, protocol: tcp, expose: loopback, address: 127.0.0.1}]
    restart: {attempts: 2, within_cycles: 10}
checks:
  - {name: redis, process: redis, type: protocol, protocol: redis, address: loopback, port: 6379, on_failure: restart}
data:
  - {path: /var/lib/redis, replication: native, backup: none}
