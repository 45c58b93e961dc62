manifest_version: 1
kind: appliance
name: core
title: Core
summary: A host with SSH, mail and a database.
base: none
overlays:
  cache: {simple: disabled, cloud_simple: disabled, cloud_advanced: disabled}
processes:
  - name: sshd
    unit: ssh.service
    listen:
      - {port: 22, protocol: tcp, expose: public}
      # The services that not every test starts.
      - {port: 25, protocol: tcp, expose: public}
      - {port: 2812, protocol: tcp, expose: public}
      - {port: 3306, protocol: tcp, expose: public}
checks:
  - {name: sshd, process: sshd, type: protocol, protocol: ssh, address: loopback, port: 22, on_failure: restart}
