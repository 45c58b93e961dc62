# shellcheck shell=sh
# Turns a booted services-root with the example catalog into the appliance under test.
printf '[Service]\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' |
	tee /usr/lib/systemd/system/nginx.service /usr/lib/systemd/system/queue.service >/usr/lib/systemd/system/worker.service
systemctl daemon-reload
systemctl enable --now ssh nginx
echo '127.0.1.1 debian' >>/etc/hosts
postconf -e defer_transports=smtp default_transport=smtp
ip link add guests type bridge

cd /usr/share/keel || exit
cat >overlays/queue.yaml <<'END'
{manifest_version: 1, kind: overlay, name: queue, title: Queue, summary: A queue.,
 hooks: {state: {path: /usr/lib/keel/overlays/queue/state}},
 processes: [{name: queue, unit: queue.service, restart: never, listen: [
   {port: 5000, protocol: tcp, expose: public}, {port: 5000, protocol: udp, expose: public}, {port: 5001, protocol: tcp, expose: mesh}]}],
 checks: [{name: a, type: command, command: [/bin/test, -d, /], on_failure: alert, every_cycles: 2},
   {name: b, type: tcp, address: mesh, port: 5001, on_failure: alert},
   {name: c, type: http, tls: true, address: loopback, port: 5000, path: "/up?x=1", expect: 204, on_failure: alert}]}
END
cat >overlays/worker.yaml <<'END'
{manifest_version: 1, kind: overlay, name: worker, title: Worker, summary: A worker., requires: [queue],
 processes: [{name: worker, unit: worker.service, restart: never}]}
END
for name in queue worker; do
	sed -i "/^overlays:/a\\  $name: {simple: disabled, cloud_simple: disabled, cloud_advanced: disabled}" appliances/web.yaml
done
mkdir -p /usr/lib/keel/overlays/queue /etc/keel
cat >/usr/lib/keel/overlays/queue/state <<'END'
#!/bin/sh
echo $1 $(systemctl is-active queue worker) >>/hook.log
END
chmod 755 /usr/lib/keel/overlays/queue/state

# A webhook receiver.
cat >/receive <<'END'
length=$(sed -un '/^\r$/q; s/^Content-Length: \([0-9]*\).*/\1/p')
printf '%s\n' "$(head -c "$length")" >>/alerts
printf 'HTTP/1.0 204 OK\r\n\r\n'
END
systemd-run -q socat TCP-LISTEN:8099,fork,reuseaddr 'EXEC:sh /receive'
(umask 077 && echo http://127.0.0.1:8099/ >/etc/keel/webhook)

printf '[Interface]\nAddress = fd00::1/64\n' >/etc/wireguard/wg0.conf
for name in one two; do ssh-keygen -q -N '' -C $name -t ed25519 -f /$name; done
cat >/etc/keel/instance.yaml <<END
version: 1
instance: {hostname: blog, fqdn: blog.example.org}
network: {overlay: {wireguard: {address: "fd00::1/64"}}}
users:
  ops: {shell: /bin/bash, groups: [adm], authorized_keys: [$(cat /one.pub), $(cat /two.pub)]}
locale: {timezone: Europe/Lisbon, lang: pt_PT}
security: {alerts: ops@example.org}
monitor:
  enabled: true
  checks:
    disk: {warn: 75.5}
    memory: {for_minutes: 1}
    swap: {for_minutes: 1}
    cpu: {warn: 99, for_minutes: 1}
    load_per_core: {for_minutes: 1}
    network: {lo: {link: true, max_mbit: 100, for_minutes: 1}}
  notify: {email: true, details: true, webhook: {url: {file: /etc/keel/webhook}}}
appliance: {name: web}
installation: {mode: cloud_advanced}
overlays: {wireguard: enabled, cache: disabled, worker: enabled, queue: enabled}
firewall: {enabled: true}
END
printf 'spec-apply: {stability-window: 100ms}\napply: {stability-window: 100ms}\n' >/etc/keel/keel.yaml
