version: 1
instance:
  hostname: blog
  fqdn: blog.example.org
locale:
  timezone: Europe/Lisbon
security:
  alerts: ops@example.org
monitor:
  enabled: true
  checks:
    disk: {warn: 75}
  notify:
    email: true
appliance:
  name: web
installation:
  mode: cloud_advanced
overlays:
  wireguard: disabled
  cache: disabled
firewall:
  enabled: true
