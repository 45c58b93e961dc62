manifest_version: 1
kind: appliance
name: core
title: Core
summary: A Debian host with an SSH server.
base: none
overlays:
  wireguard: {simple: disabled, cloud_simple: enabled, cloud_advanced: enabled}
processes:
  - name: sshd
    unit: ssh.service
    listen: [{port: 22, protocol: tcp, expose: public}]
checks:
  - {name: sshd, process: sshd, type: protocol, protocol: ssh, address: loopback, port: 22, on_failure: restart}
secrets:
  - {name: root_password, description: Password for root, generate: allowed}
